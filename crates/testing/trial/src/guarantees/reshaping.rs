//! A client counts without a pause while its key changes shards. Random runs rarely write in the moment of the change.

use quorate_core::NodeId;
use quorate_duties::root_calls::ChangePlacement;
use quorate_node::DEFAULT_GROUP;
use quorate_node::directory::PlacementChange;
use quorate_node::service::NodeRequest;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_duties::{SlotCommand, SplitSlots};
use quorate_sim::Workload;

use super::script::{Stage, Step};
use super::{SHARD, ask_shard, create_shard, now};
use crate::member_checks::MemberChecks;

/// In the upper half of the slots.
const KEY: &str = "a";
/// The group that the shard has after five moves.
const MOVED_GROUP: u32 = SHARD.0 + 5;

pub(super) const MERGE: &[Step] = &[
    ("a Redis shard has a leader", create_shard),
    ("the duty of merges runs", |it| {
        let checks = MemberChecks::starting(it.notes.mutants, |member, _| {
            quorate_redis_duties::merges::start(&member.node);
        });
        it.notes.checks.insert(checks).start(it.clients);
        true
    }),
    ("the shard splits", |it| {
        it.ask_leader(SplitSlots { group: SHARD, at: Slot::new(8192) }.into());
        it.directory().shards().len() == 2
    }),
    ("the halves merge", |it| {
        let upper = it.directory().shards().get(1).map(|shard| shard.group());
        count_until_done(upper.map(PlacementChange::Merge), it)
    }),
    ("no increment is lost", has_all_increments),
];

pub(super) const LOOP_MOVES: &[Step] = &[
    ("a Redis shard has a leader", create_shard),
    ("it changes its loop five times", |it| {
        let group = Some(it.directory().shards()[0].group()).filter(|it| it.0 < MOVED_GROUP);
        count_until_done(group.map(|group| PlacementChange::MoveToLoop(group, group.0 % 2)), it)
    }),
    ("no increment is lost", has_all_increments),
];

/// Sends one increment after the other, and now and then asks for a change. Returns whether neither is left to do.
fn count_until_done(change: Option<PlacementChange>, stage: &mut Stage<'_, '_>) -> bool {
    if let Some(answer) = stage.notes.answer.take() {
        stage.notes.count +=
            u64::from(matches!(answer.reply::<SlotCommand>(), Some(Ok(Reply::Integer(_)))));
        let Some(change) = change else { return true };
        if stage.notes.count.is_multiple_of(20) {
            let request = NodeRequest::new(DEFAULT_GROUP, ChangePlacement(change).into());
            stage.clients.ask(NodeId(1), request);
        }
    }
    let (slot, at) = (Slot::of(KEY.as_bytes()), now(stage));
    stage.ask_now(NodeId(1), SlotCommand { slot, command: increment(), at }.into());
    false
}

fn has_all_increments(stage: &mut Stage<'_, '_>) -> bool {
    let reply = ask_shard(NodeId(1), increment(), 0, stage);
    matches!(reply, Some(Reply::Integer(count)) if count.unsigned_abs() > stage.notes.count)
}

fn increment() -> Command {
    Command::Increment { key: KEY.into(), by: 1 }
}
