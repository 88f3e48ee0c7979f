//! The judge of writes and watches: every watch is held to the properties of [`watch`].
//!
//! The truth is the list of changes that a client has read from the store at the end, without a watch. Looked for:
//! - `lost`: an acknowledged write that is not in that list at its revision;
//! - `watch-ordered`, `watch-unique` and so on: a watch breaks that property.

use std::collections::HashSet;

use crate::judge::{Bar, Findings, Op, Picture};
use crate::kv_model::Revision;
use crate::watch::{self, Asked, Change, Past, Property, Response};

/// What came of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchAnswer {
    /// These keys got these values at this revision.
    Written(Revision, Vec<(Vec<u8>, Vec<u8>)>),
    /// A watch of all keys from this revision on, with previous values, got these responses.
    Watched(Revision, Vec<Response>),
    /// These are all changes, in order.
    Changes(Vec<Change>),
    /// Nothing that is checked.
    Other,
}

/// One request.
pub type WatchOp = Op<(), WatchAnswer>;

/// What is wrong with the history.
pub fn judge(ops: &[WatchOp]) -> Findings {
    let mut found = Findings::default();
    let Some((read_at, changes)) = ops.iter().rev().find_map(|op| match op.answer() {
        Some(WatchAnswer::Changes(changes)) => Some((op.invoked, changes)),
        _ => None,
    }) else {
        found.undecided = Some("the list of all changes was not read".into());
        return found;
    };
    let mut past = Past::default();
    changes.iter().for_each(|change| past.add(change.clone()));
    let stored: HashSet<_> =
        changes.iter().map(|it| (it.revision.0, &it.key, it.value.as_ref())).collect();
    for op in ops {
        // The list may lack what was written or watched after its read began.
        let is_late = op.answered_at() > Some(read_at);
        let mut note = |anomaly, what, bar| match is_late {
            true => {
                found.undecided = Some("the list of all changes was not read at the end".into())
            }
            false => found.shown(anomaly, what, Picture::of([bar])),
        };
        match op.answer() {
            Some(WatchAnswer::Written(revision, pairs)) => {
                for (key, value) in pairs {
                    if !stored.contains(&(revision.0, key, Some(value))) {
                        let write = format!("{} at revision {}", key.escape_ascii(), revision.0);
                        let what =
                            format!("{} and wrote {write}, which the store lacks", op.place());
                        note("lost", what, Bar::of(op, format!("put {write}")));
                    }
                }
            }
            Some(WatchAnswer::Watched(start, responses)) => {
                let (from, start) = (Vec::new(), *start);
                let asked =
                    Asked { from, to: None, start, puts: true, deletions: true, previous: true };
                if let Err(broken) = watch::check(&past, &asked, responses, None) {
                    let text = format!("watch from revision {}: {}", start.0, broken.message);
                    let what = format!("{} for a {text}", op.place());
                    let is_beyond = |response: &Response| {
                        matches!(response,
                        Response::Changes(told) if told.iter().any(|it| it.change.revision > past.newest()))
                    };
                    match responses.iter().any(is_beyond) {
                        true => note(name(broken.property), what, Bar::of(op, text)),
                        false => found.shown(
                            name(broken.property),
                            what,
                            Picture::of([Bar::of(op, text)]),
                        ),
                    }
                }
            }
            _ => {}
        }
    }
    found
}

fn name(property: Property) -> &'static str {
    match property {
        Property::Ordered => "watch-ordered",
        Property::Unique => "watch-unique",
        Property::Atomic => "watch-atomic",
        Property::Reliable => "watch-reliable",
        Property::Resumable => "watch-resumable",
        Property::Bookmarkable => "watch-bookmarkable",
        Property::PreviousValue => "watch-previous-value",
        Property::CreationFlag => "watch-creation-flag",
        Property::Filtered => "watch-filtered",
    }
}
