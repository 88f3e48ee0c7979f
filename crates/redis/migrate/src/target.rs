//! Has the cluster carry out commands exactly once and, within each slot, in order.
//!
//! The commands of a slot are numbered, and are sent within `IMPORT`. The slot counts those that it has carried out, and skips
//! them when they come again. So a request can be repeated after any failure, also if it may have happened.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_api_redis::{is_about_size, slot_of_imported};
use quorate_core::SortedMap;
use quorate_quoting as quoting;
use quorate_redis::Slot;
use quorate_redis::command::KEY_BYTES_MAX;
use quorate_redis::database::Database;
use quorate_redis::extended::BEFORE_UPGRADE;
use quorate_redis::large::{LARGE_TOTAL_BYTES_MAX, LARGE_VALUE_BYTES_MAX};
use quorate_resp_client::{RespConnection, RespValue, Words, number, words};

use crate::error::MigrateError;
use crate::guard::DeadlineGuard;
use crate::server::Server;
use crate::shown_command;

/// For how long requests are repeated while none of them succeeds, and how long the pause is.
const RETRY_FOR: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How much is collected before it is sent. Sizes are those of [`size`].
const WINDOW_BYTES: usize = 4 << 20;
const WINDOW_COMMANDS: usize = 8192;
/// How much one request holds, unless its first command has more.
const REQUEST_BYTES: usize = 2 * WINDOW_BYTES;
/// The lowest limit that a node can have for a value.
const ALONE_BYTES: usize = 1 << 20;
/// What a node takes in a request, less the words of `IMPORT` itself.
const COMMAND_BYTES_MAX: usize = LARGE_TOTAL_BYTES_MAX - 1024;
const COMMAND_WORDS_MAX: usize = (1 << 20) - 8;
/// How the errors begin for a request that writes too much, and for a long key below feature level 21.
const WRITES_TOO_MUCH: &str = "ERR the request would write";
const KEY_TOO_LONG: &str = "ERR a key has at most";

/// The cluster that is written to.
pub struct Target {
    /// The first one is used.
    servers: VecDeque<Server>,
    link: Option<RespConnection>,
    /// The time of a node when the import began, in microseconds. It is the number of the import.
    run: u64,
    /// How many commands each slot has carried out.
    counts: SortedMap<Slot, u64>,
    /// The commands that follow those.
    queues: SortedMap<Slot, VecDeque<(Database, Words)>>,
    /// The database of the commands and requests that are given next.
    pub(crate) database: Database,
    queued_bytes: usize,
    queued_commands: usize,
    /// How many requests were sent again.
    pub(crate) repeated: u64,
    /// How many databases [`Target::sizes`] has found.
    pub(crate) databases: usize,
    /// The longest key, field or member, as far as [`Target::learn_name_limit`] has found.
    pub(crate) name_bytes_max: usize,
    /// It is told each slot before the first write to that slot.
    pub(crate) guard: Option<DeadlineGuard>,
}

/// A command that the cluster has refused for the size of a value.
pub(crate) struct Oversized {
    pub(crate) why: String,
    /// That command, and those of its slot that waited behind it. None of them has happened.
    pub(crate) commands: VecDeque<(Database, Words)>,
}

impl Target {
    /// Connects to the first server that answers.
    pub fn connect(servers: VecDeque<Server>) -> Result<Target, MigrateError> {
        let mut faults = Vec::new();
        for (place, server) in servers.iter().enumerate() {
            match begin(server) {
                Ok((link, run)) => {
                    let mut servers = servers.clone();
                    servers.rotate_left(place);
                    return Ok(Target {
                        servers,
                        link: Some(link),
                        run,
                        counts: SortedMap::new(),
                        queues: SortedMap::new(),
                        database: Database::FIRST,
                        queued_bytes: 0,
                        queued_commands: 0,
                        repeated: 0,
                        databases: 0,
                        name_bytes_max: LARGE_VALUE_BYTES_MAX,
                        guard: None,
                    });
                }
                Err(error) => faults.push(format!("{}: {error}", server.address)),
            }
        }
        let advice = "Nothing was written. --to names the Redis port of a node of Quorate.";
        Err(MigrateError::NotDone(format!("{}\n{advice}", faults.join("\n"))))
    }

    /// Takes over the slots of an import that has ended. With that import's `run`, it overtakes no import that began later.
    pub(crate) fn take_over(&mut self, run: Option<u64>, slots: &[Slot]) {
        self.run = run.map_or(self.run, |run| run.saturating_add(1));
        self.counts.extend(slots.iter().map(|slot| (*slot, 0)));
    }

    /// The password with which it has logged in.
    pub(crate) fn password(&self) -> Option<&str> {
        Some(self.servers[0].user.as_ref()?.password.as_str())
    }

    /// When the import began by the clock of a node, in milliseconds.
    pub(crate) fn began_ms(&self) -> u64 {
        self.run / 1000
    }

    /// The slot of a command, or none if it needs several. The error says why the cluster would refuse it, whatever its data.
    pub(crate) fn slot_of(&self, command: &[Bytes]) -> Result<Option<Slot>, String> {
        if size(command) > COMMAND_BYTES_MAX
            || command.len() > COMMAND_WORDS_MAX
            || command.iter().any(|word| word.len() > LARGE_VALUE_BYTES_MAX)
        {
            return Err("it is longer than a request may be".into());
        }
        slot_of_imported(&qualified(self.database, command))
    }

    /// Adds a command of one slot to those that wait.
    pub(crate) fn push(&mut self, command: Words) -> Result<(), MigrateError> {
        let slot =
            self.slot_of(&command).and_then(|slot| slot.ok_or("it needs several slots".into()));
        let slot = slot.map_err(|why| refused(&command, &why))?;
        self.push_to(slot, command);
        Ok(())
    }

    /// The same for a command whose [slot](Target::slot_of) is known.
    pub(crate) fn push_to(&mut self, slot: Slot, command: Words) {
        self.queued_bytes += size(&command);
        self.queues.entry(slot).or_default().push_back((self.database, command));
        self.queued_commands += 1;
    }

    /// Whether enough commands wait.
    pub(crate) fn is_full(&self) -> bool {
        self.queued_bytes >= WINDOW_BYTES || self.queued_commands >= WINDOW_COMMANDS
    }

    /// Adds a command, and sends all if they are enough.
    pub(crate) fn write(&mut self, command: Words) -> Result<(), MigrateError> {
        self.push(command)?;
        if self.is_full() { self.flush() } else { Ok(()) }
    }

    /// Returns when all commands were carried out.
    pub(crate) fn flush(&mut self) -> Result<(), MigrateError> {
        match self.flush_what_fits()?.first() {
            Some(Oversized { why, commands }) => Err(refused(&commands[0].1, why)),
            None => Ok(()),
        }
    }

    /// As [`Target::flush`], but a slot stops at a command that is refused for a size, and the others go on.
    pub(crate) fn flush_what_fits(&mut self) -> Result<Vec<Oversized>, MigrateError> {
        let mut oversized = Vec::new();
        while !self.queues.is_empty() {
            let slots: Vec<Slot> = self.queues.keys().copied().collect();
            let requests = slots.iter().map(|slot| self.request(*slot)).collect();
            for (slot, reply) in slots.into_iter().zip(self.ask_in(Database::FIRST, requests)?) {
                oversized.extend(self.take_count(slot, &reply)?);
            }
        }
        if oversized.is_empty() {
            self.forget_queued();
        } else {
            self.abandon();
        }
        Ok(oversized)
    }

    /// Gives up the commands that wait. Their numbers may be used up, so what follows is another import.
    pub(crate) fn abandon(&mut self) {
        self.forget_queued();
        self.run += 1;
        self.counts.values_mut().for_each(|count| *count = 0);
    }

    fn forget_queued(&mut self) {
        self.queues.clear();
        (self.queued_bytes, self.queued_commands) = (0, 0);
    }

    /// The reply to a request that may be repeated, unless it is an error.
    pub(crate) fn ask(&mut self, request: Words) -> Result<RespValue, MigrateError> {
        match self.ask_all(vec![request.clone()])?.remove(0) {
            RespValue::Error(why) => Err(refused(&request, &why)),
            frame => Ok(frame),
        }
    }

    /// The replies to requests that may be repeated in any order. Each is repeated until it has an answer.
    pub(crate) fn ask_all(&mut self, requests: Vec<Words>) -> Result<Vec<RespValue>, MigrateError> {
        self.ask_in(self.database, requests)
    }

    /// The number of keys in each database that has some.
    pub(crate) fn sizes(&mut self) -> Result<SortedMap<Database, i64>, MigrateError> {
        let (mut sizes, request) = (SortedMap::new(), words(&["DBSIZE"]));
        for database in Database::all() {
            match self.ask_in(database, vec![request.clone()])?.remove(0) {
                RespValue::Integer(keys) => sizes.extend((keys > 0).then_some((database, keys))),
                RespValue::Error(why) if is_without_databases(&why) => break,
                RespValue::Error(why) => return Err(refused(&request, &why)),
                _ => return Err(unexpected()),
            }
            self.databases = usize::from(database.number()) + 1;
        }
        Ok(sizes)
    }

    /// Finds out whether the cluster refuses long names, as it does below feature level 21.
    pub(crate) fn learn_name_limit(&mut self) -> Result<(), MigrateError> {
        // This changes nothing. Unlike a read, it waits until its shard follows the cluster's level.
        let key = Bytes::from(vec![b'k'; KEY_BYTES_MAX + 1]);
        let request = vec!["RENAMENX".into(), key.clone(), key];
        let reply = self.ask_in(Database::FIRST, vec![request])?.remove(0);
        if matches!(&reply, RespValue::Error(why) if why.starts_with(KEY_TOO_LONG)) {
            self.name_bytes_max = KEY_BYTES_MAX;
        }
        Ok(())
    }

    /// Sends a request that must not happen twice, after all commands that wait. It fails if the outcome stays unknown.
    /// Returns the error if the request is refused for a size.
    pub(crate) fn ask_once(
        &mut self,
        request: &Words,
        keys: &[Bytes],
    ) -> Result<Option<String>, MigrateError> {
        self.flush()?;
        for key in keys {
            self.enter(Slot::of(key));
        }
        let probe =
            if keys.is_empty() { words(&["DBSIZE"]) } else { [&["EXISTS".into()], keys].concat() };
        let began = Instant::now();
        loop {
            // This waits for the shards to have leaders, and replaces a connection that has failed unnoticed.
            self.ask(probe.clone())?;
            match self.try_once(self.database, std::slice::from_ref(request)).as_deref() {
                Ok([RespValue::Error(why)])
                    if is_passing(why)
                        && why.ends_with("did not happen")
                        && !is_without_databases(why) =>
                {
                    self.prepare_retry(began, why)?;
                    self.repeated += 1;
                }
                Ok([RespValue::Error(why)]) if is_about_size(why) => return Ok(Some(why.clone())),
                Ok([RespValue::Error(why)]) => return Err(refused(request, why)),
                Ok(_) => return Ok(None),
                Err(error) => {
                    self.link = None;
                    return Err(refused(request, &format!("{error}; it may have happened")));
                }
            }
        }
    }

    fn ask_in(
        &mut self,
        database: Database,
        mut requests: Vec<Words>,
    ) -> Result<Vec<RespValue>, MigrateError> {
        let mut replies = vec![RespValue::Null; requests.len()];
        let mut places: Vec<usize> = (0..requests.len()).collect();
        let mut last_success = Instant::now();
        while !requests.is_empty() {
            let told = self.try_once(database, &requests).unwrap_or_else(|error| {
                let address = &self.servers[0].address;
                vec![RespValue::Error(format!("TRYAGAIN {address}: {error}")); requests.len()]
            });
            let mut fault = None;
            let asked = std::mem::take(&mut places).into_iter().zip(std::mem::take(&mut requests));
            for ((place, request), reply) in asked.zip(told) {
                match reply {
                    RespValue::Error(why) if is_passing(&why) && !is_without_databases(&why) => {
                        fault = Some(why);
                        places.push(place);
                        requests.push(request);
                    }
                    reply => (replies[place], last_success) = (reply, Instant::now()),
                }
            }
            if let Some(why) = fault {
                self.prepare_retry(last_success, &why)?;
                self.repeated += requests.len() as u64;
            }
        }
        Ok(replies)
    }

    /// Calls `visit` with pages of the keys in the slots that this import has written to. `options` are those of `SCAN`.
    pub(crate) fn walk(
        &mut self,
        options: &[&str],
        visit: &mut dyn FnMut(&mut Target, Words) -> Result<(), MigrateError>,
    ) -> Result<(), MigrateError> {
        self.flush()?;
        let mut cursor = Some(number(0));
        while let Some(from) = cursor {
            let request = [vec!["SCAN".into(), from], words(&["COUNT", "1000"]), words(options)];
            let mut keys;
            (cursor, keys) = page(self.ask(request.concat())?)?;
            keys.retain(|key| self.counts.contains_key(&Slot::of(key)));
            visit(self, keys)?;
        }
        self.flush()
    }

    fn try_once(
        &mut self,
        database: Database,
        requests: &[Words],
    ) -> std::io::Result<Vec<RespValue>> {
        let link = match self.link.take() {
            Some(link) => link,
            None => self.servers[0].connect()?,
        };
        let link = self.link.insert(link);
        if database == Database::FIRST {
            return link.ask_all(requests);
        }
        let replies = match link.ask_all(&[vec!["SELECT".into(), number(database)]])?.remove(0) {
            refusal @ RespValue::Error(_) => vec![refusal; requests.len()],
            _ => link.ask_all(requests)?,
        };
        link.ask(&["SELECT", "0"])?;
        Ok(replies)
    }

    /// Turns to the next server, or gives up.
    fn prepare_retry(&mut self, last_success: Instant, why: &str) -> Result<(), MigrateError> {
        self.link = None;
        if last_success.elapsed() > RETRY_FOR {
            let seconds = RETRY_FOR.as_secs();
            return Err(MigrateError::NotDone(format!(
                "the cluster has failed for {seconds} s: {why}"
            )));
        }
        self.servers.rotate_left(1);
        std::thread::sleep(RETRY_PAUSE);
        Ok(())
    }

    /// Notes that a slot is written to. Returns how many commands it has executed.
    fn enter(&mut self, slot: Slot) -> u64 {
        let count = *self.counts.entry(slot).or_default();
        if let (0, Some(guard)) = (count, &mut self.guard) {
            guard.tell(self.run, slot);
        }
        count
    }

    /// The request with the next commands of a slot.
    fn request(&mut self, slot: Slot) -> Words {
        let before = self.enter(slot);
        let mut request = vec!["IMPORT".into(), number(self.run), number(before)];
        let mut bytes = 0;
        for (place, (database, command)) in self.queues[&slot].iter().enumerate() {
            let command = qualified(*database, command);
            bytes += size(&command);
            // A node may refuse a whole request for one long value, so such a command goes alone.
            let is_long = size(&command) > ALONE_BYTES;
            if place > 0 && (is_long || bytes > REQUEST_BYTES) {
                break;
            }
            request.push(number(command.len()));
            request.extend(command);
            if is_long {
                break;
            }
        }
        request
    }

    /// Takes the commands off a slot's queue that its reply counts.
    fn take_count(
        &mut self,
        slot: Slot,
        reply: &RespValue,
    ) -> Result<Option<Oversized>, MigrateError> {
        let (count, refusal) = match reply {
            RespValue::Integer(count) => (*count, None),
            RespValue::Array(told) => match &told[..] {
                [RespValue::Integer(count), RespValue::Error(why)] => (*count, Some(why)),
                _ => return Err(unexpected()),
            },
            // The node has a lower limit, and has skipped the request. Any command of it may have passed the limit on writes.
            RespValue::Error(why) if is_about_size(why) && !why.starts_with(WRITES_TOO_MUCH) => {
                (self.counts[&slot] as i64, Some(why))
            }
            RespValue::Error(why) => return Err(refused(&self.queues[&slot][0].1, why)),
            _ => return Err(unexpected()),
        };
        let (queue, known) =
            (self.queues.entry(slot).or_default(), self.counts.entry(slot).or_default());
        let done = u64::try_from(count).ok().and_then(|count| count.checked_sub(*known));
        let done =
            done.filter(|done| *done <= queue.len() as u64 && (*done > 0 || refusal.is_some()));
        let done = done.ok_or_else(|| {
            MigrateError::NotDone(format!(
                "slot {slot} counts {count} commands, and had {known} before"
            ))
        })?;
        queue.drain(..done as usize);
        *known += done;
        match (queue.front(), refusal) {
            (Some(_), Some(why)) if is_about_size(why) => {
                let commands = self.queues.remove(&slot);
                return Ok(commands.map(|commands| Oversized { why: why.clone(), commands }));
            }
            (Some((_, command)), Some(why)) => return Err(refused(command, why)),
            (Some(_), None) => {}
            (None, _) => drop(self.queues.remove(&slot)),
        }
        Ok(None)
    }
}

/// Connects to a node, and returns its time in microseconds.
fn begin(server: &Server) -> std::io::Result<(RespConnection, u64)> {
    let mut link = server.connect()?;
    let known = link.ask(&["COMMAND", "INFO", "import"])?;
    if known == RespValue::Array(vec![RespValue::Null]) {
        return Err(std::io::Error::other("it is no node of Quorate, or one of an older version"));
    }
    let RespValue::Array(time) = link.ask(&["TIME"])? else {
        return Err(quorate_resp_client::no_resp());
    };
    let part = |place: usize| u64::try_from(time.get(place)?.integer()?).ok();
    let run = part(0).and_then(|seconds| seconds.checked_mul(1_000_000)?.checked_add(part(1)?));
    Ok((link, run.ok_or_else(quorate_resp_client::no_resp)?))
}

/// The reply to `SCAN` or `HSCAN`: where to go on, and what was found.
pub(crate) fn page(reply: RespValue) -> Result<(Option<Bytes>, Words), MigrateError> {
    let RespValue::Array(mut parts) = reply else { return Err(unexpected()) };
    match (parts.pop().and_then(RespValue::texts), parts.pop()) {
        (Some(found), Some(RespValue::Text(cursor))) => {
            Ok(((cursor != "0").then_some(cursor), found))
        }
        _ => Err(unexpected()),
    }
}

/// A command as `IMPORT` takes it.
fn qualified(database: Database, command: &[Bytes]) -> Words {
    match database {
        Database::FIRST => command.to_vec(),
        _ => [&["DB".into(), number(database)], command].concat(),
    }
}

/// Whether an error says that the cluster has only database 0, as before feature level 9.
fn is_without_databases(error: &str) -> bool {
    error.contains("DB index is out of range") || error.contains(BEFORE_UPGRADE)
}

/// About how many bytes a command takes in a request.
fn size(command: &[Bytes]) -> usize {
    command.iter().map(|word| word.len() + 16).sum()
}

/// Whether an error is about the state of the cluster, and not about the request.
fn is_passing(error: &str) -> bool {
    error.starts_with("CLUSTERDOWN")
        || error.starts_with("TRYAGAIN")
        || error.ends_with("may have happened")
        || error.ends_with("try again later")
}

pub(crate) fn refused(command: &[Bytes], why: &str) -> MigrateError {
    let advice = match why.split(' ').next() {
        Some("MOVED") => "\nThis is the port for cluster clients. --to needs the one before it.",
        _ => "",
    };
    // The reason may repeat a word of the command.
    let why = quoting::printable(why);
    MigrateError::NotDone(format!("`{}` is refused: {why}{advice}", shown_command(command)))
}

pub(crate) fn unexpected() -> MigrateError {
    MigrateError::NotDone("the cluster sent a reply of an unexpected form".into())
}
