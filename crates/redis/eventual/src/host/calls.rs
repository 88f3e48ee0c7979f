//! The calls about eventual keys, and their handlers. The machine's loop takes the calls for the machine, and root's the others.

use std::sync::Arc;

use quorate_core::{Input, RequestId};
use quorate_duties::calls;
use quorate_eventual::{Error as MachineError, Request, Response, Space, Stats};
use quorate_hosting::{CallTable, Step};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Level;
use quorate_raft::Membership;
use quorate_root::{Root, levels};

use crate::prefixes::with_active;
use crate::{
    Directory, EventualHost, EventualPrefix, PrefixChangeError, PrefixDirectory, PrefixState,
};

calls! {
    /// Gives the machine a request. A time in the request is the node's steady time.
    AskMachine(Request) -> Response;
    /// Waits for a directory with another version than this. After a start, root first applies all that its log has committed.
    AwaitDirectory(Option<u64>) -> Arc<Directory>;
    /// Tells the machine whether the disk or the quota is used up. The reply is none while the node has no machine.
    GetMachineStats(Space) -> Option<Stats>;
}
calls!(impl DeclarationStep -> ());

/// A step of a declaration. An active prefix is named by its id.
///
/// As a call, it proposes the step. A step that is invalid fails as one that was overtaken, so the caller checks it first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeclarationStep {
    /// Adds a pending prefix.
    Declare(EventualPrefix),
    /// Says whether a pending prefix was empty after all Redis shards had begun to refuse its keys.
    Decide(EventualPrefix, bool),
    /// Drops a withdrawn prefix, after all Redis shards were told.
    Drop(EventualPrefix),
    /// Says that all Redis shards of a directory with this last raised token were told.
    Confirm(u64),
    /// Lets the keys of an active prefix expire.
    AllowExpiry(u32),
    /// Begins to undeclare an active prefix.
    Close(u32),
    /// Lets a closed prefix take values again.
    Reopen(u32),
    /// Says that no member had a key of a closed prefix in this version of the catalog.
    Withdraw(u32, u64),
}

impl DeclarationStep {
    /// The next directory. None if this directory has the step already, or the step is out of date.
    pub(crate) fn apply(
        &self,
        directory: &Directory,
        members: &Membership,
        level: Level,
    ) -> Result<Option<Directory>, PrefixChangeError> {
        // The fence is in the same directory, so no step can pass it and be missing from the last point of a switch.
        if directory.catalog().write_fence().is_some() {
            return Err(quorate_root::error::Error::Fenced.into());
        }
        if level < levels::EVENTUAL {
            return Err(PrefixChangeError::BeforeUpgrade);
        }
        let is_newer = match self {
            DeclarationStep::Declare(prefix) => prefix.allows_expiry,
            step => matches!(step, DeclarationStep::AllowExpiry(_) | DeclarationStep::Close(_)),
        };
        if is_newer && level < levels::EVENTUAL_LIFETIMES {
            return Err(PrefixChangeError::BeforeLifetimes);
        }
        Ok(match self {
            DeclarationStep::Declare(prefix) => {
                match directory.declare_eventual(prefix, members)? {
                    Some(next) if level >= levels::RING_ZONES => {
                        Some(next.with_ring_zones(members))
                    }
                    next => next,
                }
            }
            DeclarationStep::Decide(prefix, is_empty) => {
                directory.decide_eventual(prefix, *is_empty)
            }
            DeclarationStep::Drop(prefix) => directory.drop_eventual(prefix),
            DeclarationStep::Confirm(token) => directory.confirm_eventual(*token),
            DeclarationStep::AllowExpiry(id) => {
                with_active(directory, *id, &|it| it.allows_expiry = true)
            }
            DeclarationStep::Close(id) => with_active(directory, *id, &|it| it.is_closed = true),
            DeclarationStep::Reopen(id) => with_active(directory, *id, &|it| it.is_closed = false),
            DeclarationStep::Withdraw(id, version) => with_active(directory, *id, &|it| {
                if it.is_closed && directory.eventual().is_some_and(|keys| keys.version == *version)
                {
                    it.is_closed = false;
                    it.set_state(PrefixState::Withdrawn);
                }
            }),
        })
    }
}

/// Adds the handlers of the calls.
pub(super) fn register(calls: &mut CallTable) {
    let mut calls = calls.of::<EventualHost>();
    calls.on(|it, AskMachine(mut request), Step { id, cx, .. }| {
        if let Request::Key { now, .. } = &mut request {
            cx.host.note_time(*now);
            *now = cx.host.cluster_time().unwrap_or(*now);
        }
        let is_taken = it.step(Input::Ask { id: *id, request }, cx);
        (!is_taken).then_some(Err(MachineError::NoPrefix))
    });
    calls.on(|it, AwaitDirectory(known), step| {
        it.watchers.push((step.id, known));
        None
    });
    calls.on(|it, GetMachineStats(space), _| {
        Some(it.machine.as_mut().map(|machine| {
            machine.set_space(space);
            machine.stats()
        }))
    });
    calls.on(|_, change: DeclarationStep, step| {
        let directory = step.cx.host.directory().clone();
        let root = step.need_root()?;
        match change.apply(&directory, root.raft().committed_membership(), root.store().level()) {
            Ok(None) => Some(()),
            Ok(Some(next)) => step.submit(|root| root.plan(Ok(next))),
            Err(_) => step.submit(|root| root.refuse(StoreError::DirectoryChanged.into())),
        }
    });
}

impl EventualHost {
    /// Answers the calls of [`AwaitDirectory`] that know another version.
    pub(super) fn tell_watchers(&mut self, step: &mut Step<'_>) {
        let directory = step.cx.host.directory();
        let is_due = |(_, known): &(RequestId, Option<u64>)| *known != Some(directory.version);
        // Clients are admitted without a majority from here on, by the users that root has. So it must have all that it had.
        let has_caught_up =
            |root: &Root| root.why_unusable().is_none() && root.applied() >= root.raft().commit();
        if self.watchers.iter().any(is_due) && step.root().is_some_and(has_caught_up) {
            for (id, _) in self.watchers.extract_if(.., |it| is_due(it)) {
                step.answers.give::<AwaitDirectory>(id, directory.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::NodeId;
    use quorate_root::error::Error;

    use super::*;

    #[test]
    fn no_step_follows_a_directory_with_a_fence() {
        let (mut directory, members) = (Directory::default(), Membership::of_voters([NodeId(1)]));
        let confirm =
            |it: &Directory| DeclarationStep::Confirm(1).apply(it, &members, levels::EVENTUAL);
        assert!(confirm(&directory).is_ok());
        directory.catalog_mut().archive.get_or_insert_default().fence = Some(Default::default());
        assert!(matches!(confirm(&directory), Err(PrefixChangeError::Node(Error::Fenced))));
    }
}
