//! A write of a whole shard, while that shard always has the fence of a blocked client or the lock of a transaction.

use std::time::Duration;

use bytes::Bytes;
use quorate_node::DEFAULT_GROUP;
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_redis::blocking::{Block, Poll, WaiterId};
use quorate_redis::collection::{Collection, End, ListAction};
use quorate_redis::command::Kind;
use quorate_redis::cross_shard::{self, TransactionId};
use quorate_redis::footprint::Footprint;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_duties::SlotCommand;

use super::script::{Stage, Step};
use super::{choose_leader, create_shard, now};

/// Enough for a command of the rivals to be applied before the next.
const POLLS_PER_COMMAND: u64 = 40;
const COMMANDS_PER_ROUND: u64 = 5;

pub(super) const WHOLE_SHARD_WRITE: &[Step] = &[
    ("a Redis shard has a leader", create_shard),
    ("five seconds pass", |it| it.clients.now().since_start() > Duration::from_secs(5)),
    ("the leader is known", choose_leader),
    ("fences and locks take turns", |it| {
        run_rivals(it);
        it.notes.count > 2 * COMMANDS_PER_ROUND * POLLS_PER_COMMAND
    }),
    ("a write of the whole shard is executed", |it| {
        run_rivals(it);
        let command = Command::Clear { from: Position::START, upto: Slot::LAST, limit: 1 };
        it.ask(it.notes.victim, SlotCommand { slot: Slot::FIRST, command, at: now(it) }.into());
        let reply = it.notes.answer.as_ref().and_then(NodeResponse::reply::<SlotCommand>);
        matches!(reply, Some(Ok(Reply::Counted { .. })))
    }),
];

/// Each round raises a fence, replaces the lock of the round before, and opens the fence.
fn run_rivals(stage: &mut Stage<'_, '_>) {
    stage.notes.count += 1;
    if !stage.notes.count.is_multiple_of(POLLS_PER_COMMAND) {
        return;
    }
    let number = stage.notes.count / POLLS_PER_COMMAND;
    let round = number / COMMANDS_PER_ROUND + 1;
    let (id, key) = (WaiterId(round), Bytes::from(format!("queue{round}")));
    let (slot, slots) = (Slot::FIRST, SlotRange::ALL);
    let command = match number % COMMANDS_PER_ROUND {
        0 => {
            let pop =
                Collection::Pop { kind: Kind::List, keys: vec![key], from: End::First, count: 1 };
            Block::Poll(Poll { id, ticket: None, slots, attempt: Command::Collection(pop) }).into()
        }
        1 => {
            let values = vec!["job".into()];
            let action = ListAction::Push { values, to: End::Last, only_if_exists: false };
            Command::Collection(Collection::List { key, action })
        }
        2 => cross_shard::Step::Release.to(slot, TransactionId(round - 1)),
        3 => {
            let footprint = Footprint::of(&Command::Exists { keys: vec!["locked".into()] });
            let (waits, is_open, has_offer) = (true, false, false);
            let lock = cross_shard::Step::Lock { slots, footprint, waits, is_open, has_offer };
            lock.to(slot, TransactionId(round))
        }
        _ => Block::Leave(id).into(),
    };
    let body = SlotCommand { slot, command, at: now(stage) }.into();
    stage.clients.ask(stage.notes.victim, NodeRequest::new(DEFAULT_GROUP, body));
}
