//! Divides a long write into short ones, from feature level 21 on.
//!
//! Every replica applies a command on its event loop, in one piece. So an entry refuses a [divisible](is_divisible) write of more
//! than a million elements as slow. It comes again in a transaction, whose fork logs short commands with the same effect. The
//! replicas apply those in steps, while the keys stay locked.
//!
//! | command | steps |
//! |---|---|
//! | one that makes a whole value, such as `SUNIONSTORE` or `RENAME` | the parts of the value that the fork has computed |
//! | the removal of a range of a sorted set; in a script also of one with many bytes | removals by rank |
//! | the deletion of many keys | deletions of fewer keys |

use bytes::Bytes;
use quorate_engine::EngineError;

use super::Fork;
use crate::collection::{Collection, ELEMENTS_MAX, End, SortedAction, Span};
use crate::command::{Command, Kind};
use crate::cross_shard::CrossShard;
use crate::database::Database;
use crate::dump::Dump;
use crate::export::{COPY_TO, Export, RENAME_TO, destination, renamed_from};
use crate::extended::Extended;
use crate::reply::{Refusal, Reply};
use crate::store::elements::{Outcome, told};
use crate::store::{Store, stored_event};

/// How many members one step removes from a sorted set.
const REMOVED_PER_STEP: u64 = 5_000;
/// The same if the members have more than [`HEAVY_BYTES`] together.
const REMOVED_PER_HEAVY_STEP: u64 = 50;
const HEAVY_BYTES: usize = 16 << 20;
/// How many keys one step deletes. Their longest records together are within the limit of work.
const DELETED_PER_STEP: usize = 100;

/// Whether a fork can divide the command if it visits many elements.
pub(in crate::store) fn is_divisible(command: &Command) -> bool {
    let command = command.unwrapped().1;
    removed_span(command).is_some() || made_key(command).is_some()
}

/// Whether it deletes so many keys that a fork divides it in any case.
pub(in crate::store) fn is_long_deletion(command: &Command) -> bool {
    matches!(command.unwrapped().1, Command::Delete { keys } if keys.len() > DELETED_PER_STEP)
}

impl Fork {
    /// Evaluates a long write, and keeps its steps for the log. Nothing of it is written yet.
    pub(super) fn in_steps(&mut self, request: &Command) -> Result<Reply, EngineError> {
        let (database, command) = request.unwrapped();
        told(if let Command::Delete { keys } = command {
            let steps = keys.chunks(DELETED_PER_STEP).map(|it| Command::Delete { keys: it.into() });
            self.take_steps(database, steps.collect()).map(Reply::Integer)
        } else if let Some((key, span)) = removed_span(command) {
            self.remove_in_steps(database, key, span, REMOVED_PER_STEP)
        } else {
            self.install_in_steps(request)
        })
    }

    /// Removes a range of a sorted set in steps if that is part of a script, and its members have many bytes. None otherwise.
    pub(super) fn remove_if_heavy(
        &mut self,
        request: &Command,
    ) -> Result<Option<Reply>, EngineError> {
        let (database, command) = request.unwrapped();
        let Some((key, span @ (Span::Ranks { .. } | Span::Scores { .. }))) = removed_span(command)
        else {
            return Ok(None);
        };
        if !self.has_memory() || self.store.refuse(request).is_some() {
            return Ok(None);
        }
        match self.store.read_in(self.store.id_of(database), |store| store.is_heavy(key, span)) {
            Ok(true) => {
                told(self.remove_in_steps(database, key, span, REMOVED_PER_HEAVY_STEP)).map(Some)
            }
            // The command itself meets a refusal again.
            outcome => told(outcome.map(|_| Reply::Done)).map(|_| None),
        }
    }

    /// Returns the sum of the steps' replies.
    fn take_steps(&mut self, database: Database, steps: Vec<Command>) -> Outcome<i64> {
        let mut sum = 0;
        for step in steps {
            match self.in_one_piece(&step.in_database(database))? {
                Reply::Integer(count) => sum += count,
                Reply::Refused(refusal) if refusal.is_limit() => return Err(refusal.into()),
                // The earlier steps must not be committed alone, so this refusal has to be a limit too.
                Reply::Refused(_) | Reply::Moved(_) => return Err(Refusal::Slow.into()),
                _ => {}
            }
        }
        Ok(sum)
    }

    fn remove_in_steps(
        &mut self,
        database: Database,
        key: &Bytes,
        span: &Span,
        per_step: u64,
    ) -> Outcome {
        let row = self.store.read_in(self.store.id_of(database), |store| {
            let set = store.look(store.now(), Kind::SortedSet, key)?.ok_or(Refusal::NoSuchKey)?;
            store.row_of(&set, span, false)
        })?;
        let start = row.first as i64;
        let end = |count: u64| start + count as i64 - 1;
        let whole_steps = row.count.saturating_sub(1) / per_step;
        let step = CrossShard::RemoveRanks { key: key.clone(), start, end: end(per_step) };
        let mut steps = vec![Command::from(step); whole_steps as usize];
        // The last step has the notification of the command.
        let span = match span {
            Span::Ranks { .. } => {
                Span::Ranks { start, end: end(row.count - whole_steps * per_step) }
            }
            _ => span.clone(),
        };
        let action = SortedAction::Remove { span };
        steps.push(Command::Collection(Collection::Sorted { key: key.clone(), action }));
        self.take_steps(database, steps).map(Reply::Integer)
    }

    fn install_in_steps(&mut self, request: &Command) -> Outcome {
        let (database, command) = request.unwrapped();
        let mut value = Export::of(made_key(command).ok_or(Refusal::Slow)?.clone());
        let target =
            if let Command::CopyTo { database, .. } = command { *database } else { database };
        let (before, (written, _)) = (self.store.savepoint(), self.store.pending.budget.charges());
        self.store.pending.budget.renew_work();
        let reply = self.store.execute_whole(request)?;
        if let Reply::Refused(refusal) = reply {
            self.store.roll_back_to(before);
            return Err(refusal.into());
        }
        while let Some(read) = value.read() {
            let part = self.single(&read.in_database(target))?;
            value.add(part).map_err(|_| Refusal::AnswerTooLong)?;
        }
        // Later commands must see the numbers that the replicas will draw.
        self.store.roll_back_to(before);
        self.store.pending.budget.restore_written(written);
        let event = match command {
            Command::Rename { from, .. } => {
                self.take_steps(database, vec![renamed_from(from)])?;
                RENAME_TO.into()
            }
            Command::Copy { .. } | Command::CopyTo { .. } => COPY_TO.into(),
            _ if restored_key(command).is_some() => "grestore".into(),
            _ => stored_event(command),
        };
        self.take_steps(target, value.installs(&event))?;
        Ok(reply)
    }
}

impl Store {
    /// Whether the removal of a span would handle more than [`HEAVY_BYTES`] of members one by one.
    fn is_heavy(&self, key: &Bytes, span: &Span) -> Outcome<bool> {
        let Some(set) = self.look(self.now(), Kind::SortedSet, key)? else { return Ok(false) };
        let row = self.row_of(&set, span, false)?;
        if row.count <= REMOVED_PER_HEAVY_STEP || row.count == set.length {
            return Ok(false);
        }
        let mut bytes = 0;
        // A removal of more members is divided in any case.
        for member in self.members_in(&set, row, End::First)?.take(ELEMENTS_MAX as usize) {
            let (name, _) = member?;
            bytes += name.as_ref().len() + self.long_name_bytes(&set, &name)?;
            if bytes > HEAVY_BYTES {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn removed_span(command: &Command) -> Option<(&Bytes, &Span)> {
    match command {
        Command::Collection(Collection::Sorted { key, action: SortedAction::Remove { span } }) => {
            Some((key, span))
        }
        _ => None,
    }
}

/// The key to which a command gives a whole new value.
fn made_key(command: &Command) -> Option<&Bytes> {
    match command {
        Command::Rename { to, .. } | Command::Copy { to, .. } | Command::CopyTo { to, .. } => {
            Some(to)
        }
        _ => restored_key(command).or_else(|| Some(destination(command)?.0)),
    }
}

fn restored_key(command: &Command) -> Option<&Bytes> {
    let Command::Extended(extended) = command else { return None };
    if let Extended::Dump(Dump::Restore { key, .. }) = &**extended { Some(key) } else { None }
}

#[cfg(test)]
mod tests {
    use quorate_core::NodeId;

    use super::*;
    use crate::collection::{Aggregate, Combine, Edge, How, Range, Then};
    use crate::command::{ExpireCondition, Expiry, UnixMillis};
    use crate::dump::{Existing, PART_ELEMENTS};
    use crate::message::{Audience, Delivery, Listen, Message, Topic, TopicKind};
    use crate::notification::{Classes, Setting};
    use crate::score::Score;
    use crate::slot::Slot;
    use crate::wire::{decode_command, encode_command};

    const NOW: UnixMillis = UnixMillis(1);
    const MEMBERS: u32 = PART_ELEMENTS as u32 + 10;

    fn sorted(key: &'static str, action: SortedAction) -> Command {
        Command::Collection(Collection::Sorted { key: key.into(), action })
    }

    fn score(number: u32) -> Score {
        Score::new(number.into()).unwrap()
    }

    /// The members and the deadline of both keys, in two databases.
    fn contents(fork: &Fork, databases: [Database; 2]) -> Vec<Reply> {
        let span = Span::Ranks { start: 0, end: -1 };
        let all = SortedAction::Range(Range { span, reversed: false, offset: 0, limit: u64::MAX });
        let reads =
            |key: &'static str| [sorted(key, all.clone()), Command::ExpiryTime { key: key.into() }];
        let reads = [reads("from"), reads("to")].concat();
        let reads = reads.iter().flat_map(|read| databases.map(|it| read.clone().in_database(it)));
        reads.map(|read| fork.read(&read).unwrap()).collect()
    }

    #[test]
    fn the_steps_of_a_write_have_its_reply_and_its_effect() {
        let databases @ [own, other] = [1, 2].map(|number| Database::new(number).unwrap());
        let (from, to) = (Bytes::from("from"), Bytes::from("to"));
        let members = (0..MEMBERS).map(|it| (score(it), it.to_string().into())).collect();
        let add =
            SortedAction::Add { members, condition: Default::default(), counts_changed: false };
        let (expiry, condition) = (Expiry::In(99), ExpireCondition::default());
        let mut store = Store::in_memory();
        for command in
            [sorted("from", add), Command::Expire { key: from.clone(), expiry, condition }]
        {
            store.apply(NOW, command.in_database(own)).unwrap();
        }
        let dump = Command::from(Dump::Whole { key: from.clone() }).in_database(own);
        let Ok(Reply::Value(payload)) = store.read(NOW, &dump) else { panic!("it has a value") };
        let edge = |at| Edge { at: score(at), is_excluded: false };
        let remove = |span| sorted("from", SortedAction::Remove { span });
        let union = Combine {
            kind: Kind::SortedSet,
            how: How::Union,
            keys: vec![from.clone(); 2],
            weights: Vec::new(),
            aggregate: Aggregate::Sum,
            then: Then::Keep { to: from.clone() },
        };
        let keys = (0..150).map(|it| it.to_string().into()).chain([from.clone(), from.clone()]);
        for command in [
            remove(Span::Scores { min: edge(7), max: edge(5_010) }),
            remove(Span::Ranks { start: 3, end: -11_000 }),
            Command::Collection(Collection::Combine(union)),
            Command::Rename { from: from.clone(), to: to.clone(), only_if_missing: false },
            Command::CopyTo { from: from.clone(), to: to.clone(), database: other, replace: true },
            Dump::Restore { key: to.clone(), payload, expiry, existing: Existing::Replace }.into(),
            Command::Delete { keys: keys.collect() },
        ] {
            let command = command.in_database(own);
            let (mut whole, mut divided) = (store.fork(NOW, false), store.fork(NOW, false));
            assert_eq!(divided.in_steps(&command), whole.compute(&command));
            assert!(divided.writes() > 1);
            assert!(contents(&divided, databases) == contents(&whole, databases));
        }
    }

    #[test]
    fn a_removal_in_steps_has_one_notification() {
        let mut store = Store::in_memory();
        let members = (0..11_000).map(|it| (score(it), it.to_string().into())).collect();
        let add =
            SortedAction::Add { members, condition: Default::default(), counts_changed: false };
        let offer = Some(Setting { version: 1, classes: Classes::parse(b"Kz").unwrap() });
        let audience = Audience::of(&[(NodeId(1), false)].into());
        for command in [
            sorted("from", add),
            Message::Notify { slot: Slot::FIRST, offer }.into(),
            Message::Enroll { audience }.into(),
        ] {
            store.apply(NOW, command).unwrap();
        }
        let edge = |at| Edge { at: score(at), is_excluded: false };
        let span = Span::Scores { min: edge(1), max: edge(20_000) };
        let mut fork = store.fork(NOW, false);
        fork.in_steps(&sorted("from", SortedAction::Remove { span })).unwrap();
        assert_eq!(fork.writes(), 3);
        for (index, step) in (1..).zip(fork.write_set(0).writes) {
            store.feed_mut().begin_entry(index);
            store.apply(NOW, decode_command(encode_command(&step)).unwrap()).unwrap();
        }
        let topics = vec![(Topic { kind: TopicKind::Pattern, name: "*".into() }, 1)];
        let request = Listen { topics, ..Listen::new(1, Slot::FIRST, Some(0)) };
        let Some(Reply::Value(delivery)) = store.listen(&request) else { panic!("it is due") };
        let events = Delivery::decode(delivery).unwrap().events;
        let names: Vec<_> = events.iter().map(|it| &it.publication().unwrap().payload).collect();
        assert_eq!(names, ["zremrangebyscore"]);
    }
}
