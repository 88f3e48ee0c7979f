//! Keeps a shard's groups and transactions within its leader's memory budget.
//!
//! Budgets differ between nodes, so the leader decides before it proposes.
//! The errors are those of the fixed [limits](crate::limits).

use prost::Message;

use crate::store::Store;
use crate::{Command, Refusal, Request};

/// Refuses a request that could grow the state beyond `bytes_max`. New groups, members and ids leave the last quarter to the
/// rebalances and transactions of the present ones.
pub(crate) fn refusal(store: &Store, request: &Request, bytes_max: usize) -> Option<Refusal> {
    let is_new_group = || !store.groups.contains_key(&request.group);
    let (is_new, more, refusal) = match &request.command {
        Command::Join(join) => {
            let is_back = join
                .who
                .instance
                .as_ref()
                .is_some_and(|it| store.group(&request.group).holder_of(it).is_some());
            (join.is_new && !is_back, join.encoded_len(), Refusal::GROUP_MAX_SIZE_REACHED)
        }
        Command::Beat(beat) if beat.version.is_some() => {
            let (group, who) = (store.group(&request.group), &beat.membership.who);
            let is_back = group.members.contains_key(&who.member)
                || who.instance.as_ref().is_some_and(|it| group.holder_of(it).is_some());
            (!is_back, beat.bytes(), Refusal::GROUP_MAX_SIZE_REACHED)
        }
        Command::Sync(sync) => (false, sync.encoded_len(), Refusal::MESSAGE_TOO_LARGE),
        Command::Commit(_) | Command::Stage(_) if is_new_group() => {
            (true, 0, Refusal::INVALID_COMMIT_OFFSET_SIZE)
        }
        Command::Init(_) if !store.ids.has(&request.group) => (true, 0, Refusal::POLICY_VIOLATION),
        Command::Enlist(enlist) => (false, enlist.encoded_len(), Refusal::POLICY_VIOLATION),
        _ => return None,
    };
    let (of_newcomers, participants) = (bytes_max / 4 * 3, store.ids.participants_bytes);
    let lasting = store.bytes + store.ids.bytes;
    let fits = match &request.command {
        _ if is_new => lasting + more <= of_newcomers,
        Command::Enlist(_) => lasting.min(of_newcomers) + participants + more <= bytes_max,
        // The state may be from a leader with a larger budget. A group must still be able to repeat its last rebalance.
        _ => {
            lasting + more <= bytes_max || more <= store.group(&request.group).bytes(&request.group)
        }
    };
    (!fits).then_some(refusal)
}
