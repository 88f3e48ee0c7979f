//! Blocked clients below feature level 9, and those of nodes that have not learned of it yet. `blocking.rs` has all others.
//!
//! The leader of the shard keeps them, and answers as many as there are elements, the longest waiting first. The answer is only a
//! hint: the client's node then tries to take the element by a command of the log, and waits again if another was faster. So a
//! leader need not prove that it still leads. After a short time a request is answered in any case, and its sender asks again: so
//! nothing is lost when the shard gets another leader.
//!
//! Reading a stream takes nothing away, so an entry answers all plain readers, and one consumer of each group.

use bytes::Bytes;
use quorate_core::{GroupId, RequestId, SortedMap, SortedSet};
use quorate_multiraft::Context;
use quorate_redis::collection::Collection;
use quorate_redis::command::UnixMillis;
use quorate_redis::database::Database;
use quorate_redis::stream::Stream;
use quorate_redis::{Command, Reply, Store};

use crate::Slots;

/// For how many ticks a request is kept. That must be less than the time after which its sender takes it for late.
const TICKS_MAX: u32 = 1;

/// What a leader has for those that wait.
#[derive(Default)]
pub(crate) struct Waits {
    /// By the time since which the client waits.
    open: SortedMap<(u64, RequestId), Wait>,
    /// Keys that commands have written since the last answers.
    written: SortedSet<Bytes>,
}

struct Wait {
    command: Command,
    ticks: u32,
}

impl Waits {
    /// Whether no write concerns a wait.
    pub(crate) fn is_idle(&self) -> bool {
        self.written.is_empty()
    }

    /// Notes what a command of the log writes, if anybody waits.
    pub(crate) fn note(&mut self, command: &Command) {
        if !self.open.is_empty() && !command.is_read() {
            command.for_each_key(&mut |key| {
                self.written.insert(key.clone());
            });
        }
    }
}

/// What there is for a request.
enum Look {
    Nothing,
    /// So many elements are under a key.
    Element {
        key: Bytes,
        length: i64,
    },
    /// A reply that every such request gets: a stream has an entry, or the slot has moved.
    ForAll(Reply),
}

/// Since when the client of a request waits, and in which consumer group. None if it is no request that waits.
pub(crate) fn waiter(command: &Command) -> Option<(u64, Option<&Bytes>)> {
    let (_, command) = command.unwrapped();
    match (command, Stream::of(command)) {
        (Command::Collection(Collection::Await { since, .. }), _) => Some((*since, None)),
        (_, Some(Stream::Await { since, group, .. })) => Some((*since, group.as_ref())),
        _ => None,
    }
}

fn look(store: &Store, now: UnixMillis, command: &Command) -> Look {
    match store.read(now, command) {
        Ok(Reply::List(found)) => match &found[..] {
            [Reply::Value(key), Reply::Integer(length)] => {
                Look::Element { key: key.clone(), length: *length }
            }
            _ => Look::Nothing,
        },
        Ok(Reply::Missing) | Err(_) => Look::Nothing,
        Ok(reply) => Look::ForAll(reply),
    }
}

impl Slots {
    /// Has a request wait, if it is of that kind.
    pub(crate) fn wait(
        &mut self,
        group: GroupId,
        id: RequestId,
        command: &Command,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some((since, _)) = waiter(command) else { return false };
        let now = self.now;
        if let Some(replica) = self.shards.get_mut(group) {
            let reply = match look(&replica.state.store, now, command) {
                Look::Nothing => None,
                Look::Element { .. } => Some(Reply::Done),
                Look::ForAll(reply) => Some(reply),
            };
            match reply {
                Some(reply) => replica.answers().push((id, Ok(reply))),
                None => {
                    let wait = Wait { command: command.clone(), ticks: 0 };
                    replica.state.waits.open.insert((since, id), wait);
                    self.shards.wake(group);
                }
            }
            self.take_answers(group, cx);
        }
        true
    }

    /// Answers those for which there is an element now.
    pub(crate) fn answer_waits(&mut self, group: GroupId) {
        let now = self.now;
        let Some(replica) = self.shards.get_mut(group).filter(|it| !it.state.waits.is_idle())
        else {
            return;
        };
        let written = std::mem::take(&mut replica.state.waits.written);
        let mut given = SortedMap::<(Database, Bytes, Option<&Bytes>), i64>::new();
        let mut answered = Vec::new();
        for (place, wait) in &replica.state.waits.open {
            let mut is_due = false;
            wait.command.for_each_key(&mut |key| is_due |= written.contains(key));
            if !is_due {
                continue;
            }
            let reply = match look(&replica.state.store, now, &wait.command) {
                Look::Nothing => None,
                Look::Element { key, length } => {
                    let consumers = waiter(&wait.command).and_then(|(_, group)| group);
                    let given =
                        given.entry((wait.command.unwrapped().0, key, consumers)).or_default();
                    *given += 1;
                    (*given <= length).then_some(Reply::Done)
                }
                Look::ForAll(reply) => Some(reply),
            };
            answered.extend(reply.map(|reply| (*place, reply)));
        }
        for (place, reply) in answered {
            replica.state.waits.open.remove(&place);
            replica.answers().push((place.1, Ok(reply)));
        }
    }

    /// Answers those that have waited for long, or all if this node does not lead any more. Returns whether there are others.
    pub(crate) fn age_waits(&mut self, group: GroupId) -> bool {
        let Some(replica) = self.shards.get_mut(group) else { return false };
        let leads = replica.raft().is_leader();
        let (_, state, answered) = replica.parts();
        let open = &mut state.waits.open;
        open.retain(|(_, id), wait| {
            wait.ticks += 1;
            let stays = leads && wait.ticks <= TICKS_MAX;
            if !stays {
                answered.push((*id, Ok(Reply::Missing)));
            }
            stays
        });
        !open.is_empty()
    }
}
