//! Turns the commands that a source sends to its replicas into those for the cluster.
//!
//! Each command is applied, or counted as skipped for a reason that the operator is told, or it ends the run with an error.

use std::fmt;
use std::time::Instant;

use bytes::Bytes;
use quorate_rdb::read::{Key, Payload};
use quorate_redis::command::VALUE_BYTES_MAX;
use quorate_redis::database::Database;
use quorate_redis::number::parse_integer;

use crate::deadlines::Held;
use crate::error::MigrateError;
use crate::link::Words;
use crate::snapshot::{Choice, Loader, STRING_BYTES_MAX, load_library};
use crate::target::{Target, refused};

/// Applies the commands of a source.
pub(crate) struct Changes<'a> {
    pub(crate) target: Target,
    pub(crate) held: Held,
    choice: &'a Choice,
    began: Instant,
    /// The database that the source has selected.
    selected: u64,
    /// The commands after a `MULTI`, until its `EXEC` has arrived.
    transaction: Option<Vec<Words>>,
    pub(crate) counts: Counts,
}

/// What became of the commands that change something.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) applied: u64,
    other_databases: u64,
    messages: u64,
    scripts: u64,
}

impl<'a> Changes<'a> {
    pub(crate) fn new(target: Target, choice: &'a Choice, began: Instant, selected: u64) -> Self {
        let (held, counts) = (Held::default(), Counts::default());
        Changes { target, held, choice, began, selected, transaction: None, counts }
    }

    /// Whether a transaction has arrived only in part.
    pub(crate) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Takes the next command, which has a name. What it writes may wait in the target.
    pub(crate) fn take(&mut self, command: Words) -> Result<(), MigrateError> {
        match (&command[0].to_ascii_lowercase()[..], &mut self.transaction) {
            (b"multi", None) => self.transaction = Some(Vec::new()),
            (b"exec", Some(_)) => {
                let commands = self.transaction.take().unwrap_or_default();
                return commands.into_iter().try_for_each(|command| self.apply(command));
            }
            (_, Some(commands)) => commands.push(command),
            (_, None) => return self.apply(command),
        }
        Ok(())
    }

    fn apply(&mut self, command: Words) -> Result<(), MigrateError> {
        let name = String::from_utf8_lossy(&command[0]).to_ascii_lowercase();
        let names_database = |word: &Bytes| word.eq_ignore_ascii_case(b"db");
        let spans_databases = matches!(name.as_str(), "move" | "swapdb")
            || name == "copy" && command.iter().skip(3).any(names_database);
        match name.as_str() {
            "ping" | "replconf" => {}
            "select" => self.selected = number_at(&command, 1)?,
            "publish" | "spublish" => self.counts.messages += 1,
            "script" => self.counts.scripts += 1,
            "function" if self.choice.skip_functions => self.counts.scripts += 1,
            _ if spans_databases && self.choice.db.is_some() => {
                return Err(refused(&command, "with --db, only one database is copied"));
            }
            _ => {
                let database = match name.as_str() {
                    "function" | "flushall" | "swapdb" => Some(Database::FIRST),
                    _ => self.choice.destination(self.selected)?,
                };
                let Some(database) = database else {
                    self.counts.other_databases += 1;
                    return Ok(());
                };
                self.target.database = database;
                self.change(&name, command)?;
                self.counts.applied += 1;
            }
        }
        Ok(())
    }

    /// Applies a command. One that treats each of its keys alone is split, since they may be in several slots.
    fn change(&mut self, name: &str, command: Words) -> Result<(), MigrateError> {
        match name {
            "del" | "unlink" => command[1..]
                .iter()
                .try_for_each(|key| self.target.push(vec!["DEL".into(), key.clone()])),
            // The source sends a command with a condition only if that held.
            "mset" | "msetnx" => self.set_each(&command[1..], &[]),
            "msetex" => {
                let words = number_at(&command, 1)?.saturating_mul(2) as usize;
                let parts = command[2..].split_at_checked(words);
                let (pairs, options) = parts.ok_or_else(|| malformed(&command))?;
                let is_kept = |it: &&Bytes| !matches!(&it.to_ascii_lowercase()[..], b"nx" | b"xx");
                self.set_each(pairs, &options.iter().filter(is_kept).cloned().collect::<Words>())
            }
            "restore" | "restore-asking" => self.restore(&command),
            "flushall" | "flushdb" | "swapdb" if self.choice.replace => {
                Err(refused(&command, "with --replace, it would affect keys of other origins"))
            }
            "flushdb" => self.delete_keys(self.target.database),
            "flushall" => {
                self.target.flush()?;
                let mut databases =
                    self.target.sizes()?.into_keys().filter(|it| self.choice.writes_to(*it));
                databases.try_for_each(|database| self.delete_keys(database))
            }
            "swapdb" => self.target.ask_once(&command),
            "function" => self.function(command),
            _ => self.push(name, command),
        }
    }

    /// A flush can't be repeated safely: a late copy would delete what was written after it.
    fn delete_keys(&mut self, database: Database) -> Result<(), MigrateError> {
        self.target.database = database;
        self.target.walk(&[], &mut |target, keys| {
            keys.into_iter().try_for_each(|key| target.write(vec!["DEL".into(), key]))
        })
    }

    fn push(&mut self, name: &str, mut command: Words) -> Result<(), MigrateError> {
        let now_ms = self.now_ms();
        self.held.command(name, &mut command, now_ms);
        self.target.push(command)
    }

    fn set_each(&mut self, pairs: &[Bytes], options: &[Bytes]) -> Result<(), MigrateError> {
        let set = |pair: &[Bytes]| [&["SET".into()], pair, options].concat();
        pairs.chunks(2).try_for_each(|pair| self.push("set", set(pair)))
    }

    /// A payload may be large and have deadlines, so it is treated as a value of the snapshot.
    fn restore(&mut self, command: &Words) -> Result<(), MigrateError> {
        let [_, name, _, payload, options @ ..] = &command[..] else {
            return Err(malformed(command));
        };
        let is_time = options.iter().any(|option| option.eq_ignore_ascii_case(b"absttl"));
        let (time, since) = (number_at(command, 2)?, if is_time { 0 } else { self.now_ms() });
        let deadline = (time > 0).then(|| time.saturating_add(since));
        let payload = Payload::open(payload).map_err(|why| refused(command, &why.to_string()))?;
        let payload = payload.with_spans_above(VALUE_BYTES_MAX);
        let key =
            Key { database: self.selected, name: name.clone(), kind: payload.kind(), deadline };
        let mut loader = Loader::new(&mut self.target, Some(&mut self.held));
        loader.value(&key, &mut |visit| payload.elements(STRING_BYTES_MAX, visit))
    }

    /// Libraries belong to no slot, so only commands are applied whose repetition changes nothing.
    fn function(&mut self, command: Words) -> Result<(), MigrateError> {
        match (command.get(1).map(|word| word.to_ascii_lowercase()).as_deref(), command.last()) {
            (Some(b"load"), Some(code)) => load_library(&mut self.target, code.clone()),
            _ => Err(refused(&command, "only LOAD is followed; --skip-functions skips all")),
        }
    }

    /// The time by the clock of the cluster.
    fn now_ms(&self) -> u64 {
        self.target.began_ms() + self.began.elapsed().as_millis() as u64
    }
}

fn number_at(command: &Words, place: usize) -> Result<u64, MigrateError> {
    let number = command.get(place).and_then(|word| u64::try_from(parse_integer(word)?).ok());
    number.ok_or_else(|| malformed(command))
}

fn malformed(command: &Words) -> MigrateError {
    refused(command, "it is not well formed")
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { applied, other_databases, messages, scripts } = self;
        write!(
            f,
            "{applied} commands were applied; skipped: {other_databases} in other databases, "
        )?;
        write!(f, "{messages} messages, {scripts} on scripts and functions")
    }
}
