//! Turns the commands that a source sends to its replicas into those for the cluster.
//!
//! Each command is applied, or counted as skipped for a reason that the operator is told, or it ends the run with an error.

use std::fmt;
use std::time::Instant;

use bytes::Bytes;
use quorate_quoting::printable;
use quorate_rdb::read::{Key, Payload};
use quorate_redis::command::VALUE_BYTES_MAX;
use quorate_redis::database::Database;
use quorate_redis::number::parse_integer;
use quorate_resp_client::{RespValue, Words, words};
use quorate_terminal::print;

use crate::deadlines::Held;
use crate::error::MigrateError;
use crate::keys::{self, KeyFinder, UsedKey};
use crate::server::Server;
use crate::skipped::{ADVICE, Line, Skipped};
use crate::snapshot::{
    Choice, Contents, Loader, STRING_BYTES_MAX, check_name, load_library, obstacle,
};
use crate::target::{Oversized, Target, refused};
use crate::{rewrite, shown};

/// Applies the commands of a source.
pub(crate) struct Changes<'a> {
    pub(crate) target: Target,
    pub(crate) held: Held,
    pub(crate) skipped: Skipped,
    finder: KeyFinder<'a>,
    choice: &'a Choice,
    began: Instant,
    /// The database that the source has selected.
    selected: u64,
    /// The commands after a `MULTI`, until its `EXEC` has arrived.
    transaction: Option<Vec<Words>>,
    /// Whether a command waits in the target that may be refused for a size. Then `skipped` may lack keys.
    is_unsettled: bool,
    pub(crate) counts: Counts,
}

/// What became of the commands that change something.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) applied: u64,
    other_databases: u64,
    messages: u64,
    scripts: u64,
    /// Those on keys that are skipped, and those without a meaning here.
    unsupported: u64,
    /// Those of `applied` that were skipped after all, when the cluster had refused them or an earlier one.
    taken_back: u64,
}

impl<'a> Changes<'a> {
    /// Goes on from a snapshot with these contents.
    pub(crate) fn new(
        source: &'a Server,
        target: Target,
        choice: &'a Choice,
        began: Instant,
        contents: Contents,
    ) -> Self {
        let (held, counts, finder) = (Held::default(), Counts::default(), KeyFinder::new(source));
        let (skipped, selected) = (contents.skipped, contents.selected);
        Changes {
            target,
            held,
            skipped,
            finder,
            choice,
            began,
            selected,
            transaction: None,
            is_unsettled: false,
            counts,
        }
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

    /// Returns when all commands that wait were applied or skipped.
    pub(crate) fn flush(&mut self) -> Result<(), MigrateError> {
        let selected = self.target.database;
        loop {
            let oversized = self.target.flush_what_fits()?;
            if oversized.is_empty() {
                (self.target.database, self.is_unsettled) = (selected, false);
                return Ok(());
            }
            oversized.into_iter().try_for_each(|oversized| self.skip_oversized(oversized))?;
        }
    }

    /// Skips a command that was refused when it ran, and the later ones of its slot that depend on it. The others wait again.
    fn skip_oversized(
        &mut self,
        Oversized { why, commands }: Oversized,
    ) -> Result<(), MigrateError> {
        // The list of the run is ahead of these commands, so they must neither read it nor take keys off it.
        let (mut lost, mut first) = (Skipped::default(), Some(why));
        for (database, command) in commands {
            let name = String::from_utf8_lossy(&command[0]).to_ascii_lowercase();
            // A deletion is refused only for the length of its key, so there is no such key. It must not be sent again.
            if name == "del" && first.take().is_some() {
                continue;
            }
            let keys = keys::known(&name, &command, database).unwrap_or_default();
            self.target.database = database;
            if let Some(key) = replaced_key(&name, &command) {
                lost.forget(database, key);
            }
            let Some(why) =
                first.take().or_else(|| obstacle_in(&lost, &name, &command, &keys, &self.target))
            else {
                self.target.push(command)?;
                continue;
            };
            let refusal = refused(&command, &why);
            if !self.choice.skip_unsupported_keys {
                return Err(MigrateError::NotDone(format!("{refusal}\n{ADVICE}")));
            }
            if !keys.iter().any(|key| key.is_written) {
                return Err(refusal);
            }
            for UsedKey { database, name, .. } in keys.iter().filter(|key| key.is_written) {
                lost.add(&Line { database: *database, key: name, why: &refusal.to_string() })?;
                self.target.database = *database;
                self.delete(name)?;
            }
            self.counts.taken_back += 1;
        }
        lost.lines().try_for_each(|line| self.list(&line).map(drop))
    }

    /// Completes the list of skipped keys, ahead of a command that does not wait in the queue of a slot.
    fn settle(&mut self) -> Result<(), MigrateError> {
        if self.is_unsettled && self.choice.skip_unsupported_keys { self.flush() } else { Ok(()) }
    }

    /// Adds a key to the list, and returns whether it is new.
    fn list(&mut self, line: &Line) -> Result<bool, MigrateError> {
        let is_new = self.skipped.add(line)?;
        if is_new {
            // A reader of the output that has gone is no reason to give the copy up.
            let _ = print(&format!("skipped: {line}\n"));
        }
        Ok(is_new)
    }

    fn apply(&mut self, command: Words) -> Result<(), MigrateError> {
        let name = String::from_utf8_lossy(&command[0]).to_ascii_lowercase();
        let names_database = |word: &Bytes| word.eq_ignore_ascii_case(b"db");
        let spans_databases = matches!(name.as_str(), "move" | "swapdb")
            || name == "copy" && command.iter().skip(3).any(names_database);
        match name.as_str() {
            "ping" | "replconf" => {}
            // They change only how the source keeps a HyperLogLog.
            "pfcount" | "pfdebug" => {}
            "select" => self.selected = number_at(&command, 1)?,
            "publish" | "spublish" => self.counts.messages += 1,
            // They concern the ids by which Redis finds repeated entries, which are dropped.
            "xcfgset" | "xidmprecord" => self.counts.unsupported += 1,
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
                let unsupported = self.counts.unsupported;
                self.change(&name, command)?;
                self.counts.applied += u64::from(self.counts.unsupported == unsupported);
            }
        }
        Ok(())
    }

    /// Applies a command. One that treats each of its keys alone is split, since they may be in several slots.
    fn change(&mut self, name: &str, command: Words) -> Result<(), MigrateError> {
        if matches!(name, "restore" | "restore-asking" | "flushall" | "flushdb" | "swapdb") {
            self.settle()?;
        }
        match name {
            "del" | "unlink" => command[1..].iter().try_for_each(|key| {
                self.skipped.forget(self.target.database, key);
                self.delete(key)
            }),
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
            "flushdb" => {
                self.skipped.forget_all(self.target.database);
                self.delete_keys(self.target.database)
            }
            "flushall" => {
                self.skipped = Skipped::default();
                self.target.flush()?;
                let mut databases =
                    self.target.sizes()?.into_keys().filter(|it| self.choice.writes_to(*it));
                databases.try_for_each(|database| self.delete_keys(database))
            }
            "swapdb" => {
                if let Some(why) = self.target.ask_once(&command, &[])? {
                    return Err(refused(&command, &why));
                }
                let database = |place: usize| keys::database_named(command.get(place)?);
                let (one, other) =
                    database(1).zip(database(2)).ok_or_else(|| malformed(&command))?;
                self.skipped.swap(one, other);
                Ok(())
            }
            "function" => self.function(command),
            // A script may write keys that it does not name, so it can't be skipped either.
            "eval" | "evalsha" => Err(refused(
                &command,
                "only the effects of scripts are followed; Redis 7 sends no others",
            )),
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
        rewrite::for_client(name, &mut command);
        self.held.command(name, &mut command, now_ms);
        let database = self.target.database;
        if let Some(key) = replaced_key(name, &command) {
            self.skipped.forget(database, key);
        }
        let keys = keys::known(name, &command, database).unwrap_or_default();
        let slot = self.target.slot_of(&command);
        if slot == Ok(None) {
            self.settle()?;
        }
        let why = match obstacle_in(&self.skipped, name, &command, &keys, &self.target)
            .map_or(slot, Err)
        {
            Ok(Some(slot)) => {
                self.is_unsettled = true;
                self.target.push_to(slot, command);
                return Ok(());
            }
            Ok(None) => {
                let names: Words = keys.iter().map(|key| key.name.clone()).collect();
                self.target.ask_once(&command, &names)?
            }
            Err(why) => Some(why),
        };
        why.map_or(Ok(()), |why| self.skip(&command, keys, &why))
    }

    /// Gives up the keys that a refused command writes. They are deleted, since they would differ from those of the source.
    fn skip(
        &mut self,
        command: &Words,
        mut keys: Vec<UsedKey>,
        why: &str,
    ) -> Result<(), MigrateError> {
        let refusal = refused(command, why);
        if !self.choice.skip_unsupported_keys {
            return Err(MigrateError::NotDone(format!("{refusal}\n{ADVICE}")));
        }
        let selected = self.target.database;
        if keys.is_empty() {
            keys = self.finder.find(command, selected).map_err(|why| {
                MigrateError::NotDone(format!(
                    "{refusal}\nThe source does not name its keys: {}",
                    printable(&why)
                ))
            })?;
        }
        if !keys.iter().any(|key| key.is_written) {
            return Err(refusal);
        }
        let why = refusal.to_string();
        for UsedKey { database, name, .. } in keys.iter().filter(|key| key.is_written) {
            let line = Line { database: *database, key: name, why: &why };
            if self.list(&line)? {
                self.target.database = *database;
                self.delete(name)?;
            }
        }
        self.target.database = selected;
        self.counts.unsupported += 1;
        Ok(())
    }

    fn delete(&mut self, key: &Bytes) -> Result<(), MigrateError> {
        // The cluster has no key with too long a name.
        check_name(key, self.target.name_bytes_max)
            .map_or(Ok(()), |()| self.target.push(vec!["DEL".into(), key.clone()]))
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
        let database = self.target.database;
        self.skipped.forget(database, name);
        let payload = match usable(name, payload, self.target.name_bytes_max) {
            Ok(payload) => payload,
            Err(why) => {
                let key = UsedKey { database, name: name.clone(), is_written: true };
                return self.skip(command, vec![key], &why);
            }
        };
        let key =
            Key { database: self.selected, name: name.clone(), kind: payload.kind(), deadline };
        let mut loader = Loader::new(&mut self.target, Some(&mut self.held));
        loader.value(&key, &mut |visit| payload.elements(STRING_BYTES_MAX, visit))
    }

    /// Libraries belong to no slot, so each command is sent in a form whose repetition changes nothing.
    fn function(&mut self, command: Words) -> Result<(), MigrateError> {
        let subcommand = command.get(1).map(|word| word.to_ascii_lowercase()).unwrap_or_default();
        let flushes = subcommand == b"flush"
            || command.get(3).is_some_and(|it| it.eq_ignore_ascii_case(b"flush"));
        match (&subcommand[..], command.get(2..).unwrap_or_default()) {
            (b"load", [.., code]) => load_library(&mut self.target, code.clone()),
            _ if flushes && self.choice.replace => {
                Err(refused(&command, "with --replace, it would affect libraries of other origins"))
            }
            (b"flush", _) => self.target.ask(command.clone()).map(drop),
            (b"restore", [payload, ..]) => {
                let policy = if flushes { "FLUSH" } else { "REPLACE" };
                let request =
                    [words(&["FUNCTION", "RESTORE"]), vec![payload.clone(), policy.into()]];
                self.target.ask(request.concat()).map(drop)
            }
            (b"delete", _) => match self.target.ask_all(vec![command.clone()])?.remove(0) {
                RespValue::Error(why) if why != "ERR Library not found" => {
                    Err(refused(&command, &why))
                }
                _ => Ok(()),
            },
            _ => Err(refused(&command, "it is not known; --skip-functions skips all")),
        }
    }

    /// The time by the clock of the cluster.
    fn now_ms(&self) -> u64 {
        self.target.began_ms() + self.began.elapsed().as_millis() as u64
    }
}

/// The key whose earlier value does not matter after a command that waits in the target.
fn replaced_key<'a>(name: &str, command: &'a Words) -> Option<&'a Bytes> {
    let keeps_deadline = |option: &Bytes| option.eq_ignore_ascii_case(b"keepttl");
    match (name, &command[..]) {
        ("del", [_, key]) => Some(key),
        ("set", [_, key, _, options @ ..]) if !options.iter().any(keeps_deadline) => Some(key),
        _ => None,
    }
}

/// Why a command can't be applied because of its keys, or of those that the patterns of `SORT` may name.
fn obstacle_in(
    skipped: &Skipped,
    name: &str,
    command: &Words,
    keys: &[UsedKey],
    target: &Target,
) -> Option<String> {
    let of_key = |key: &UsedKey| match skipped.has(key.database, &key.name) {
        true => Some(format!("it uses the skipped key `{}`", shown(&key.name))),
        false => check_name(&key.name, target.name_bytes_max).err().map(|error| error.to_string()),
    };
    keys.iter().find_map(of_key).or_else(|| {
        let patterns = command.get(2..).filter(|_| name == "sort")?.iter();
        let mut prefixes =
            patterns.filter_map(|it| Some(&it[..it.iter().position(|byte| *byte == b'*')?]));
        let is_skipped = prefixes.any(|prefix| skipped.has_prefix(target.database, prefix));
        is_skipped.then(|| "a pattern may name a skipped key".into())
    })
}

/// The value in a payload, or why the cluster can't take it.
fn usable<'a>(
    key: &Bytes,
    payload: &'a [u8],
    name_bytes_max: usize,
) -> Result<Payload<'a>, String> {
    let payload =
        Payload::open(payload).map_err(|why| why.to_string())?.with_spans_above(VALUE_BYTES_MAX);
    let found = obstacle(key, name_bytes_max, |visit| payload.elements(STRING_BYTES_MAX, visit));
    found.map_err(|why| why.to_string())?.map_or(Ok(payload), Err)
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
        let Counts { applied, other_databases, messages, scripts, unsupported, taken_back } = self;
        let (applied, unsupported) =
            (applied.saturating_sub(*taken_back), unsupported + taken_back);
        write!(
            f,
            "{applied} commands were applied; skipped: {other_databases} in other databases, "
        )?;
        write!(
            f,
            "{messages} messages, {scripts} on scripts and functions, {unsupported} unsupported"
        )
    }
}
