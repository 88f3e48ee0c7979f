//! A client counts without a pause while its key changes shards. Random runs rarely write in the moment of the change.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_duties::root_calls::ChangePlacement;
use quorate_node::DEFAULT_GROUP;
use quorate_node::directory::PlacementChange;
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_redis::merge::MergeStep;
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
/// Far less than a request's timeout.
const THAWED_WITHIN: Duration = Duration::from_secs(2);

pub(super) const MERGE: &[Step] = &[
    ("a Redis shard has a leader", create_shard),
    ("the duty of merges runs", start_duty),
    ("the shard splits", split),
    ("the halves merge", |it| {
        let upper = it.directory().shards().get(1).map(|shard| shard.group());
        count_until_done(upper.map(PlacementChange::Merge), it)
    }),
    ("no increment is lost", has_all_increments),
];

/// The duty finds the shard as a leader has left it that stopped after the freeze.
pub(super) const ABANDONED_MERGE: &[Step] = &[
    ("a Redis shard has a leader", create_shard),
    ("the shard splits", split),
    ("a merge is planned", |it| {
        let directory = it.directory();
        it.ask_leader(
            ChangePlacement(PlacementChange::Merge(directory.shards()[1].group())).into(),
        );
        directory.merges().next().is_some()
    }),
    ("the upper shard is frozen", |it| {
        let id = it.directory().merges().next().map_or(0, |(plan, ..)| plan.id);
        let (slot, at) = (Slot::of(KEY.as_bytes()), now(it));
        it.ask(NodeId(1), SlotCommand { slot, command: MergeStep::Freeze.of(id), at }.into());
        let answer = it.notes.answer.as_ref().and_then(NodeResponse::reply::<SlotCommand>);
        matches!(answer, Some(Ok(Reply::Done)))
    }),
    ("the duty of merges runs", start_duty),
    ("the upper shard serves again soon", |it| {
        let is_soon = it.clients.now().since_start() < it.notes.step_began + THAWED_WITHIN;
        is_soon && has_all_increments(it)
    }),
];

pub(super) const LOOP_MOVES: &[Step] = &[
    ("a Redis shard has a leader", create_shard),
    ("it changes its loop five times", |it| {
        let group = Some(it.directory().shards()[0].group()).filter(|it| it.0 < MOVED_GROUP);
        count_until_done(group.map(|group| PlacementChange::MoveToLoop(group, group.0 % 2)), it)
    }),
    ("no increment is lost", has_all_increments),
];

fn start_duty(stage: &mut Stage<'_, '_>) -> bool {
    let checks = MemberChecks::starting(stage.notes.mutants, |member, _| {
        quorate_redis_duties::merges::start(&member.node);
    });
    stage.notes.checks.insert(checks).start(stage.clients);
    true
}

fn split(stage: &mut Stage<'_, '_>) -> bool {
    stage.ask_leader(SplitSlots { group: SHARD, at: Slot::new(8192) }.into());
    stage.directory().shards().len() == 2
}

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
