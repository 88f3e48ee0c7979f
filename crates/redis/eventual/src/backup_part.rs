//! Adds the eventual keys to a backup: a view of each member that answers. They merge when they are restored.
//!
//! The views are of different moments. Each write that was acknowledged before the backup began is on W members. A member that
//! is being filled again may have been one of them, so it cannot make up for one that is silent.

use quorate_core::NodeId;
use quorate_engine::EngineError;
use quorate_node::directory::Kind;
use quorate_node::eventual::{count_keys, holding_of};
use quorate_node::exports::{ChunkStream, StateInfo};
use quorate_node::health::{Holding, RingGaps};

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
    let has_prefix = directory.eventual().is_some_and(|it| it.active().next().is_some());
    let Some(manifest) = taken.manifest.as_mut().filter(|_| has_prefix) else { return Ok(taken) };
    let (session, found) = Session::of_eventual(views, taken.root.compact_revision()).await?;
    let given = Vec::from_iter(found.iter().map(|it| (it.node(), it.info)));
    if manifest.note_eventual_gaps(&given) && !takes_what_is_left {
        let gaps = manifest.notes.join("; ");
        return Err(format!("{gaps}; try again, or save what is left with --salvage"));
    }
    manifest.states.extend(found.iter().map(|it| it.info));
    taken.views.extend(found);
    taken.session = Some(session.with(taken.session));
    Ok(taken)
}

impl Manifest {
    /// The places of the members' eventual keys among the states.
    pub(crate) fn eventual_states(&self) -> impl Iterator<Item = usize> {
        (0..self.states.len()).filter(|it| self.states[*it].kind == u32::from(Kind::EVENTUAL.0))
    }

    /// How many eventual keys a restore gives. It reads their states, which `chunks` gives by their places.
    ///
    /// # Errors
    /// If one cannot be read, or is damaged.
    pub fn count_eventual_keys<'a>(
        &self,
        chunks: impl Fn(usize) -> ChunkStream<'a>,
    ) -> Result<u64, EngineError> {
        let states = self.eventual_states().map(chunks);
        self.directory.eventual().map_or(Ok(0), |keys| count_keys(keys, states))
    }

    /// Warns of what may be missing if only these members gave their keys. Returns whether all homes of a key may be silent or
    /// refilling.
    pub(crate) fn note_eventual_gaps(&mut self, given: &[(NodeId, StateInfo)]) -> bool {
        let Some(keys) = self.directory.eventual() else { return false };
        let state_of = |node: NodeId| given.iter().find(|it| it.0 == node).map(|it| &it.1);
        let draining = self.directory.placement().map_or(&[][..], |it| &it.draining);
        if keys.off_ring().any(|node| draining.contains(&node.0) && state_of(node).is_none()) {
            let note = "a draining member gave no eventual keys: those that it has not handed over may be missing";
            self.notes.push(note.into());
        }
        let holding = |node| state_of(node).map_or(Holding::Silent, |it| holding_of(it, keys));
        let RingGaps { members, silent, unsure, refilling } = RingGaps::of(keys, holding);
        // With all members, it has all that the cluster has.
        if silent == 0 {
            return false;
        }
        let mut cause = format!("{silent} of {members} members gave no eventual keys");
        if unsure > 0 {
            cause += &format!(", and {unsure} more may not have received all of theirs yet");
        }
        let mut lacks_keys = false;
        for prefix in keys.active() {
            let homes = members.min(prefix.n as usize);
            if silent + unsure >= homes.min(prefix.w as usize) {
                let what = if silent + unsure >= homes { "some keys" } else { "the last writes" };
                let name = prefix.prefix.escape_ascii();
                self.notes.push(format!("{cause}: {what} under \"{name}\" may be missing"));
            }
            lacks_keys |= silent + refilling >= homes;
        }
        lacks_keys
    }
}
