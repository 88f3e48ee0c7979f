//! Has the shards carry out the commands of a pipeline.
//!
//! All commands that have arrived together are under way together: each shard gets its part as one batch, in the order of the
//! pipeline. So two commands on one key take effect in their order, and commands on different shards do not wait for each other.
//!
//! The client is told of a command as soon as it and all before it are done. Replies that can't be told yet are limited: while
//! they are long, only the shards that the client waits for are asked.
//!
//! A command without a key, such as `PUBLISH`, goes to the shard of the first slot.
//!
//! A command whose slot has moved did not happen, and is sent again by the new routes. Nothing else is repeated but `WATCH`.
//! If a split has separated keys that must share a log entry, the command ends with [`Refusal::OtherShard`], as a script does
//! that meets a key of another shard. Nothing of it has happened then.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_redis::{Command, Refusal, Reply, Slot};
use tokio::time::{Instant, sleep};

use crate::answer::{self, Form};
use crate::keyspace::{Keyspace, Topology, Unavailable};
use crate::operation::Keyed;
use crate::port::Port;
use crate::resp::value::Value;
use crate::transaction_size;

/// For how long a command follows a slot that moves.
const MOVED_FOR: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(5);
/// The most commands and bytes of one batch, so that it fits into an entry of the log with its longest command.
const BATCH_COMMANDS: usize = 1024;
const BATCH_BYTES: usize = 8 << 20;
/// How many shards are asked together before it is known how long their replies are.
const SHARDS_AT_FIRST: usize = 16;
/// After so many bytes of replies, no more shards are asked until the client was told.
const REPLIES_BYTES: usize = 32 << 20;

/// A command of the pipeline, or what one shard does of it.
struct Part {
    /// The place of its command in the pipeline.
    place: usize,
    /// Which of the command's keys it has, if it is one of several.
    keys: Option<Vec<usize>>,
    command: Command,
    is_split: bool,
}

/// What is known of the reply to a command.
enum Outcome {
    Reply(Reply),
    Failed(Unavailable),
}

/// Commands that have arrived together.
pub(crate) struct Pipeline {
    /// For each command that the client was not told of yet, how it is told, and what is known of it.
    commands: VecDeque<(Form, Option<Outcome>)>,
    /// How many the client was told of.
    told: usize,
    /// What is still to be done, in order.
    parts: Vec<Part>,
    /// The most commands of one batch.
    batch_max: usize,
    began: Instant,
}

impl Pipeline {
    pub(crate) fn new(commands: Vec<Keyed>) -> Self {
        let part = |(place, Keyed { command, is_split, .. })| Part {
            place,
            keys: None,
            command,
            is_split,
        };
        Pipeline {
            commands: commands.iter().map(|keyed| (keyed.form, empty(keyed))).collect(),
            parts: commands.into_iter().enumerate().map(part).collect(),
            told: 0,
            batch_max: BATCH_COMMANDS,
            began: Instant::now(),
        }
    }

    /// What the client is told of the next command.
    pub(crate) async fn next(&mut self, keyspace: &dyn Keyspace) -> Value {
        let (form, outcome) = self.next_outcome(keyspace).await;
        told(outcome, form)
    }

    async fn next_outcome(&mut self, keyspace: &dyn Keyspace) -> (Form, Option<Outcome>) {
        while self.parts.first().is_some_and(|part| part.place == self.told) {
            self.advance(keyspace).await;
        }
        self.told += 1;
        self.commands.pop_front().unwrap_or_default()
    }

    fn outcome(&mut self, place: usize) -> &mut Option<Outcome> {
        &mut self.commands[place - self.told].1
    }
}

/// A key with the version of its value.
pub(crate) type Watched = (Bytes, Option<Bytes>);

/// Carries out commands of one shard with nothing between them, and returns what the client is told of each. If a value has not
/// the version any more that was watched, nothing happens.
pub(crate) async fn run_whole(
    port: Port,
    keyspace: &dyn Keyspace,
    versions: Vec<Watched>,
    transaction: Vec<Keyed>,
) -> Value {
    let (commands, forms): (Vec<_>, Vec<_>) =
        transaction.into_iter().map(|keyed| (keyed.command, keyed.form)).unzip();
    let is_watch = versions.is_empty()
        && commands.iter().all(|command| matches!(command.unwrapped().1, Command::Watch { .. }));
    let command = match (versions.is_empty(), commands.is_empty()) {
        (true, true) => return Value::Array(Vec::new()),
        (true, false) if is_watch => Command::Transaction(commands),
        (true, false) => unwatched(commands),
        (false, _) => Command::Guarded { versions, commands },
    };
    if let Err(error) =
        port.check_together(keyspace, &command).and_then(|()| transaction_size::check(&command))
    {
        return Value::Error(error);
    }
    let run = |command| async move {
        Pipeline::new(vec![Keyed::plain(command)]).next_outcome(keyspace).await.1
    };
    // A watch is a log entry, but it is as safe to repeat as a read.
    let repeatable = is_watch.then(|| command.clone());
    let outcome = match (run(command).await, repeatable) {
        (Some(Outcome::Failed(Unavailable::Unknown(_))), Some(command)) => run(command).await,
        (outcome, _) => outcome,
    };
    match outcome {
        Some(Outcome::Reply(Reply::Refused(refusal))) if refusal.is_limit() && !is_watch => {
            answer::aborted(refusal)
        }
        Some(Outcome::Reply(Reply::Missing)) => Value::NullArray,
        Some(Outcome::Reply(Reply::List(replies))) => {
            let replies = replies.into_iter().zip(forms);
            Value::Array(replies.map(|(reply, form)| answer::value(reply, form)).collect())
        }
        outcome => told(outcome, Form::Plain),
    }
}

/// A transaction without watched keys, in a form that no split can cut in two.
fn unwatched(commands: Vec<Command>) -> Command {
    let transaction = Command::Transaction(commands);
    let is_in_one_slot = transaction.is_in_one_slot();
    match transaction {
        Command::Transaction(commands) if !is_in_one_slot => {
            Command::Guarded { versions: Vec::new(), commands }
        }
        transaction => transaction,
    }
}

fn told(outcome: Option<Outcome>, form: Form) -> Value {
    match outcome {
        Some(Outcome::Reply(reply)) => answer::value(reply, form),
        Some(Outcome::Failed(error)) => answer::unavailable(&error),
        None => Value::error("ERR the command has no reply"),
    }
}

/// The outcome of a command to which its parts add; none for a command that is carried out whole.
fn empty(keyed: &Keyed) -> Option<Outcome> {
    let reply = match keyed.command.unwrapped().1 {
        _ if !keyed.is_split => return None,
        Command::GetMany { keys } => Reply::List(vec![Reply::Missing; keys.len()]),
        Command::SetMany { .. } | Command::SetExpiring { .. } => Reply::Done,
        _ => Reply::Integer(0),
    };
    Some(Outcome::Reply(reply))
}

impl Pipeline {
    /// Has the shards carry out some of the parts, and takes the replies in.
    async fn advance(&mut self, keyspace: &dyn Keyspace) {
        let topology = keyspace.topology();
        let parts = std::mem::take(&mut self.parts);
        let moved = match lone_slot(&parts, &topology) {
            // Most clients send one command at a time. There is nothing to sort or to join then.
            Some(slot) => {
                let reply = keyspace.ask(slot, batch(&parts)).await;
                self.take(parts, reply)
            }
            // Boxed here and below, because a future is as large as its largest branch, and is copied for every command.
            None => Box::pin(self.ask_shards(parts, &topology, keyspace)).await,
        };
        if let Some(slot) = moved {
            Box::pin(self.follow(slot, &keyspace.topology())).await;
        }
    }

    /// Sends each shard as many of its parts as fit into one batch. The others are left. Returns a slot that has moved.
    async fn ask_shards(
        &mut self,
        parts: Vec<Part>,
        topology: &Topology,
        keyspace: &dyn Keyspace,
    ) -> Option<Slot> {
        let mut by_shard = BTreeMap::<usize, (Slot, Vec<Part>)>::new();
        let mut moved = None;
        let mut assign = |part: Part| {
            let slot = part.command.slot().unwrap_or(Slot::FIRST);
            match topology.place_of(slot) {
                Some(shard) => by_shard.entry(shard).or_insert((slot, Vec::new())).1.push(part),
                None => {
                    moved = Some(slot);
                    self.parts.push(part);
                }
            }
        };
        for part in parts {
            match part.is_split {
                true => split(part, topology).into_iter().for_each(&mut assign),
                false => assign(part),
            }
        }
        // The client waits for the first part first.
        let mut shards: Vec<(Slot, Vec<Part>)> = by_shard.into_values().collect();
        shards.sort_by_key(|(_, parts)| parts[0].place);
        let mut shards = shards.into_iter();
        let (mut together, mut bytes) = (SHARDS_AT_FIRST, 0);
        while bytes < REPLIES_BYTES && shards.len() > 0 {
            let asked = shards.by_ref().take(together).map(|(slot, mut parts)| {
                self.parts.extend(parts.split_off(batch_length(&parts, self.batch_max)));
                async move { (keyspace.ask(slot, batch(&parts)).await, parts) }
            });
            let asked: Vec<_> = asked.collect();
            for (reply, parts) in join_all(asked).await {
                bytes += reply.as_ref().map_or(0, Reply::bytes);
                moved = self.take(parts, reply).or(moved);
            }
            together *= 4;
        }
        self.parts.extend(shards.flat_map(|(_, parts)| parts));
        self.parts.sort_by_key(|part| part.place);
        moved
    }

    /// Refuses the commands whose keys a split has separated. Then waits a moment for a slot that moves, or gives up the rest.
    async fn follow(&mut self, slot: Slot, topology: &Topology) {
        let is_separated = |part: &mut Part| !part.is_split && topology.spans_shards(&part.command);
        for part in self.parts.extract_if(.., is_separated).collect::<Vec<_>>() {
            *self.outcome(part.place) = Some(Outcome::Reply(Reply::Refused(Refusal::OtherShard)));
        }
        if self.began.elapsed() < MOVED_FOR {
            return sleep(PAUSE).await;
        }
        let error = Unavailable::NotDone(format!("no shard takes slot {slot}"));
        for part in std::mem::take(&mut self.parts) {
            *self.outcome(part.place) = Some(Outcome::Failed(error.clone()));
        }
    }

    /// Takes the reply to a batch in. What has no reply did not happen, and is left. Returns a slot that has moved.
    fn take(&mut self, parts: Vec<Part>, reply: Result<Reply, Unavailable>) -> Option<Slot> {
        let (only, several) = match reply {
            // One command that is too new for the cluster must not fail the others.
            Err(error) if error.is_before_upgrade() && parts.len() > 1 => {
                self.batch_max = 1;
                (None, Vec::new())
            }
            Err(error) => {
                for part in parts {
                    *self.outcome(part.place) = Some(Outcome::Failed(error.clone()));
                }
                return None;
            }
            Ok(Reply::List(replies)) if parts.len() > 1 => (None, replies),
            Ok(reply) => (Some(reply), Vec::new()),
        };
        let mut replies = only.into_iter().chain(several);
        let mut moved = None;
        for part in parts {
            match replies.next() {
                None => self.parts.push(part),
                Some(reply) => match slot_moved(&reply, &part.command) {
                    Some(slot) => {
                        moved = Some(slot);
                        self.parts.push(part);
                    }
                    None => add(self.outcome(part.place), part, reply),
                },
            }
        }
        moved
    }
}

/// The slot to ask, if there is only one part, and one shard does all of it.
fn lone_slot(parts: &[Part], topology: &Topology) -> Option<Slot> {
    let [Part { command, is_split: false, .. }] = parts else { return None };
    Some(command.slot().unwrap_or(Slot::FIRST)).filter(|slot| topology.place_of(*slot).is_some())
}

/// How many of a shard's parts go into its next batch. A transaction is sent by itself.
fn batch_length(parts: &[Part], commands_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |part: &&Part| {
        bytes += part.command.bytes();
        let is_whole = matches!(part.command, Command::Transaction(_) | Command::Guarded { .. });
        bytes <= BATCH_BYTES && !is_whole
    };
    parts.iter().take(commands_max).take_while(fits).count().max(1)
}

fn batch(parts: &[Part]) -> Command {
    match parts {
        [part] => part.command.clone(),
        parts => Command::Batch(parts.iter().map(|part| part.command.clone()).collect()),
    }
}

/// The slot that has moved, if the command did not happen for that reason.
fn slot_moved(reply: &Reply, command: &Command) -> Option<Slot> {
    match (reply, command) {
        (Reply::Moved(slot), _) => Some(*slot),
        // It has one slot, so all of its commands have moved; or it only reads versions for `WATCH`.
        (Reply::List(replies), Command::Transaction(_)) => {
            replies.iter().find_map(|reply| match reply {
                Reply::Moved(slot) => Some(*slot),
                _ => None,
            })
        }
        _ => None,
    }
}

/// Adds a part's reply to that of its command. An error stays.
fn add(outcome: &mut Option<Outcome>, part: Part, reply: Reply) {
    match (outcome, reply) {
        (Some(Outcome::Failed(_) | Outcome::Reply(Reply::Refused(_))), _) => {}
        (Some(Outcome::Reply(Reply::List(all))), Reply::List(some)) if part.is_split => {
            let places = part.keys.unwrap_or_else(|| (0..some.len()).collect());
            for (place, reply) in places.into_iter().zip(some) {
                all[place] = reply;
            }
        }
        (Some(Outcome::Reply(Reply::Integer(sum))), Reply::Integer(more)) => *sum += more,
        (outcome, reply) => *outcome = Some(Outcome::Reply(reply)),
    }
}

/// The parts of a command, one for each shard that has keys of it.
fn split(part: Part, topology: &Topology) -> Vec<Part> {
    let mut shards = BTreeMap::<Option<usize>, Vec<usize>>::new();
    let mut place = 0;
    part.command.for_each_key(&mut |key| {
        shards.entry(topology.place_of(Slot::of(key))).or_default().push(place);
        place += 1;
    });
    if shards.len() < 2 {
        return vec![part];
    }
    let piece = |places: Vec<usize>| {
        let some = |keys: &[Bytes]| places.iter().map(|place| keys[*place].clone()).collect();
        let (database, command) = part.command.unwrapped();
        let command = match command {
            Command::GetMany { keys } => Command::GetMany { keys: some(keys) },
            Command::Delete { keys } => Command::Delete { keys: some(keys) },
            Command::Exists { keys } => Command::Exists { keys: some(keys) },
            Command::SetMany { pairs, only_if_none_exists } => Command::SetMany {
                pairs: places.iter().map(|place| pairs[*place].clone()).collect(),
                only_if_none_exists: *only_if_none_exists,
            },
            Command::SetExpiring { pairs, expiry, condition } => Command::SetExpiring {
                pairs: places.iter().map(|place| pairs[*place].clone()).collect(),
                expiry: *expiry,
                condition: *condition,
            },
            other => other.clone(),
        };
        // Places are those of the whole command, also when a part is split once more.
        let whole = |place: &usize| part.keys.as_ref().map_or(*place, |keys| keys[*place]);
        let keys = Some(places.iter().map(whole).collect());
        Part { place: part.place, keys, command: command.in_database(database), is_split: true }
    };
    shards.into_values().map(piece).collect()
}
