//! Adds the eventual keys to a backup: a view of each member that answers. They merge when they are restored.
//!
//! The views are of different moments. Each write that was acknowledged before the backup began is on W members.

use quorate_core::NodeId;

use super::session::Session;
use super::views::Views;
use super::{Manifest, Taken, directory_of};

/// Fails if some key may be on none of the members that answer, unless `takes_what_is_left`.
pub(super) async fn add(
    views: &Views,
    mut taken: Taken,
    takes_what_is_left: bool,
) -> Result<Taken, String> {
    let directory = directory_of(&taken.root)?;
    let (Some(keys), Some(manifest)) =
        (directory.eventual().filter(|it| it.active().next().is_some()), &mut taken.manifest)
    else {
        return Ok(taken);
    };
    let session = Session::open(views, taken.root.compact_revision()).await?;
    let (mut found, mut exports) = (Vec::new(), session.export_eventual());
    while let Some(more) = exports.next().await {
        found.extend(more);
    }
    let on_ring = keys.members().filter(|node| found.iter().any(|it| it.node() == *node)).count();
    if manifest.note_eventual_gaps(on_ring) && !takes_what_is_left {
        let gaps = manifest.notes.join("; ");
        return Err(format!("{gaps}; try again, or save what is left with --salvage"));
    }
    let draining = directory.placement().map_or(&[][..], |it| &it.draining);
    let is_silent = |node: &NodeId| found.iter().all(|it| it.node() != *node);
    if keys.off_ring().any(|node| draining.contains(&node.0) && is_silent(&node)) {
        let note = "a draining member gave no eventual keys: those that it has not handed over may be missing";
        manifest.notes.push(note.into());
    }
    manifest.states.extend(found.iter().map(|it| it.info));
    taken.views.extend(found);
    taken.session = Some(session.with(taken.session));
    Ok(taken)
}

impl Manifest {
    /// Warns of what is missing if only so many members of the ring gave their keys. Returns whether whole keys may be.
    pub(crate) fn note_eventual_gaps(&mut self, given: usize) -> bool {
        let Some(keys) = self.directory.eventual() else { return false };
        let members = keys.members().count();
        let (silent, mut lacks_keys) = (members.saturating_sub(given), false);
        for prefix in keys.active() {
            let is_lost = silent >= members.min(prefix.n as usize);
            if is_lost || silent >= prefix.w as usize {
                let (name, what) = (
                    prefix.prefix.escape_ascii(),
                    if is_lost { "some keys" } else { "the last writes" },
                );
                let cause = format!("{silent} of {members} members gave no eventual keys");
                self.notes.push(format!("{cause}: {what} under \"{name}\" may be missing"));
            }
            lacks_keys |= is_lost;
        }
        lacks_keys
    }
}
