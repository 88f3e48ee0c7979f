//! `redis.call` and `redis.pcall`: a script's commands take the same way as a client's, from their words to their reply in RESP.

use bytes::Bytes;
use mlua::Lua;
use quorate_redis::large::LARGE_TOTAL_BYTES_MAX;
use quorate_redis::message::{Message, Topic, TopicKind};
use quorate_redis::script::{Call, Data, Scope};
use quorate_redis::{Command, Refusal, Reply, Slot, StoreLevel};

use super::errors::coded;
use super::heap::make_room;
use super::meter::{Abort, Meter};
use super::permissions::Permissions;
use super::{parts, values};
use crate::answer::{self, Form};
use crate::commands::selection::Selection;
use crate::commands::spec::{Flag, Spec};
use crate::commands::{describe, table};
use crate::operation::{Keyed, Local, Operation};
use crate::parse::limits::{is_limit, limit_length};
use crate::parse::message::{self, Query};
use crate::parse::sort;
use crate::resp::value::{ErrorText, Resp, Value};
use crate::scripting::reads::Reads;
use crate::scripting::trace::Trace;
use crate::settings::dialect;
use crate::{info_text, walk};

/// The most bytes of one command: its words may all be one long string of Lua.
pub(super) const COMMAND_BYTES_MAX: usize = 24 << 20;

/// The way of a running script to its shard.
pub(super) struct Commands<'a> {
    call: &'a Call,
    data: &'a mut dyn Data,
    meter: &'a Meter,
    /// The version in which it gets replies.
    resp: Resp,
    selection: Selection,
    permissions: Option<Permissions>,
    reads: Reads,
    trace: Trace,
}

impl<'a> Commands<'a> {
    pub(super) fn new(call: &'a Call, data: &'a mut dyn Data, meter: &'a Meter) -> Self {
        Commands {
            call,
            data,
            meter,
            resp: Resp::V2,
            selection: Selection::new(call.database, call.scope),
            permissions: Permissions::of(call),
            reads: Reads::default(),
            trace: Trace::default(),
        }
    }

    /// The script has ended.
    pub(super) fn finish(&mut self) {
        if let Some(permissions) =
            self.permissions.as_mut().filter(|_| self.meter.aborted().is_none())
        {
            permissions.log();
        }
    }

    /// The script's reply, with the commands and the keys that the call is to report.
    pub(super) fn with_reports(self, reply: Bytes) -> Bytes {
        self.trace.before(self.selection.database(), self.reads.before(&self.call.keys, reply))
    }

    pub(super) fn resp(&self) -> Resp {
        self.resp
    }

    pub(super) fn set_resp(&mut self, arguments: &[f64]) -> mlua::Result<()> {
        self.resp = match arguments {
            [2.0] => Resp::V2,
            [3.0] => Resp::V3,
            [_] => return Err(coded("ERR RESP version must be 2 or 3.")),
            _ => return Err(coded("ERR server.setresp() requires one argument.")),
        };
        Ok(())
    }

    /// Carries out a command. An error is raised, or else returned as a table.
    pub(super) fn call(
        &mut self,
        lua: &Lua,
        words: impl Iterator<Item = mlua::Result<mlua::Value>>,
        raises: bool,
    ) -> mlua::Result<mlua::Value> {
        self.meter.check()?;
        let value = match self.words(words)? {
            Some(mut request) => {
                let is_translated = dialect::translate(&mut request).is_some();
                self.carry_out(&request, is_translated)?
            }
            None => Value::error("ERR Command arguments must be strings or integers"),
        };
        if let (Value::Error(error), true) = (&value, raises) {
            return Err(coded(error.clone()));
        }
        make_room(lua, self.meter, value.encoded_bytes_max())?;
        values::from_reply(lua, value, self.resp, self.meter)
    }

    /// None if one is neither a string nor a number.
    fn words(
        &self,
        words: impl Iterator<Item = mlua::Result<mlua::Value>>,
    ) -> mlua::Result<Option<Vec<Bytes>>> {
        let (mut request, mut bytes) = (Vec::with_capacity(words.size_hint().0), 0);
        let bytes_max = COMMAND_BYTES_MAX.max(self.meter.total_bytes_max());
        for word in words {
            let word = match word? {
                mlua::Value::String(text) => Bytes::copy_from_slice(&text.as_bytes()),
                mlua::Value::Integer(number) => number.to_string().into(),
                mlua::Value::Number(number) => values::number_text(number).into(),
                _ => return Ok(None),
            };
            bytes += word.len();
            if bytes > bytes_max || word.len() > self.meter.string_bytes_max() {
                return Err(self.meter.abort(Abort::Arguments));
            }
            request.push(word);
        }
        Ok(Some(request))
    }

    fn carry_out(&mut self, request: &[Bytes], is_translated: bool) -> mlua::Result<Value> {
        let spec = match self.check(request, is_translated) {
            Ok(spec) => spec,
            Err(error) => {
                self.selection.note_refused(request);
                return Ok(Value::Error(error));
            }
        };
        if spec.level > self.data.level() {
            return Err(self.meter.abort(Abort::BeforeUpgrade));
        }
        if self.call.reports_reads && spec.is(Flag::ReadOnly) {
            spec.keys_in(request).into_iter().for_each(|key| self.reads.add(key, &self.call.keys));
        }
        let reply = self.dispatch(spec, request);
        // After the command, so that a `SELECT` is shown with the database that it has selected.
        if self.call.reports_commands
            && !spec.is(Flag::NoScript)
            && !spec.resolve(request).is(Flag::Admin)
        {
            self.trace.add(self.selection.database(), request);
        }
        reply
    }

    fn dispatch(&mut self, spec: &'static Spec, request: &[Bytes]) -> mlua::Result<Value> {
        let parsed = limit_length(spec.parse(request), self.call.length_max);
        let parsed = parsed.and_then(|operation| self.selection.bind(operation));
        match parsed.map(Operation::without_waiting) {
            Ok(Operation::Keyed(keyed)) => self.execute(keyed),
            Ok(Operation::Reply(value)) if !spec.is(Flag::NoScript) => Ok(value),
            Ok(Operation::Walk(walk)) => {
                match walk::in_one_step(walk, self.selection.database(), self.call.scope) {
                    Ok(keyed) => self.execute(keyed),
                    Err(_) => Ok(Value::Error(NOT_ALLOWED)),
                }
            }
            Ok(Operation::Local(local)) => self.execute_local(local, request),
            Ok(_) => Ok(Value::Error(NOT_ALLOWED)),
            Err(error) if is_limit(&error) => Err(self.meter.abort(Abort::Words(error))),
            Err(error) => Ok(Value::Error(error)),
        }
    }

    /// Executes a command without a key. The script runs at the shard's leader, so it has no connection.
    fn execute_local(&mut self, local: Local, request: &[Bytes]) -> mlua::Result<Value> {
        Ok(match (local, &request[1..]) {
            (Local::Cluster, [which, key]) if which.eq_ignore_ascii_case(b"keyslot") => {
                Value::Integer(Slot::of(key).number().into())
            }
            (Local::Command, _) => describe::respond(request),
            (Local::Info, _) => {
                let figures = |section: &str| match section {
                    "Replication" => "connected_slaves:0\r\n".into(),
                    _ => String::new(),
                };
                info_text::render(self.call.scope == Scope::Slot, false, figures, request)
            }
            (Local::PubSub, _) => match message::query(request) {
                Ok(query) => self.pubsub(query)?,
                Err(error) => Value::Error(error),
            },
            (Local::Select, [database]) => {
                let reply = self.selection.select(database);
                self.permissions.iter().for_each(|it| it.select(self.selection.database()));
                reply
            }
            // A script may run on another node than the one that has saved.
            (Local::LastSave, _) => Value::Integer(0),
            (Local::Time, _) => answer::time(self.data.now()),
            // No replica has the script's writes yet.
            (Local::Wait(wait), _) => wait.reply(0),
            _ => Value::Error(NOT_ALLOWED),
        })
    }

    /// Every shard knows all channels and patterns, but only its own sharded channels.
    fn pubsub(&mut self, query: Query) -> mlua::Result<Value> {
        match query {
            Query::Count(kind, names) => {
                let mut counts = Vec::new();
                for name in names {
                    let count = Message::Count { topic: Topic { kind, name: name.clone() } };
                    counts.extend([
                        Value::Bulk(name.clone()),
                        self.execute(Keyed::plain(count.into()))?,
                    ]);
                }
                Ok(Value::Array(counts))
            }
            Query::List(kind, pattern) => {
                let is_sharded = kind == TopicKind::ShardChannel;
                let from = self
                    .call
                    .home()
                    .filter(|_| !is_sharded)
                    .map_or(Slot::FIRST, |key| Slot::of(key));
                match self.ask(Message::List { from, kind, pattern: pattern.cloned() }.into())? {
                    Reply::Keys { next: Some(_), .. } if is_sharded => {
                        Err(self.meter.abort(Abort::OtherShard))
                    }
                    Reply::Keys { keys, .. } => {
                        Ok(message::listed(kind, keys.into_iter().map(Value::Bulk).collect()))
                    }
                    refused => Ok(answer::value(refused, Form::Plain)),
                }
            }
        }
    }

    fn execute(&mut self, Keyed { mut command, form, .. }: Keyed) -> mlua::Result<Value> {
        command.adapt_to(self.data.level());
        // The table has the level of a command. That of a database or an option of Redis 8 may be higher.
        let level = command.level();
        if (level > self.data.level() && (command.names_database() || level >= StoreLevel::Counted))
            || command.restores_too_early(self.data.level())
        {
            return Err(self.meter.abort(Abort::BeforeUpgrade));
        }
        if self.call.is_read_only && !command.is_read() {
            return Ok(Value::error(READ_ONLY));
        }
        if self.call.scope == Scope::Slot {
            if !self.is_at_home(&command)? {
                return Ok(Value::error(
                    "ERR Script attempted to access keys that do not hash to the same slot",
                ));
            }
            if let Err(error) = sort::check_patterns(&command) {
                return Ok(Value::Error(error));
            }
        }
        let bytes = command.bytes();
        if !command.is_read() {
            self.meter.count_write(bytes);
        }
        let form = crate::parse::task::form_in_script(&command, form);
        let is_long = bytes > parts::WHOLE_BYTES_MAX && self.meter.may_be_large();
        let reply = if is_long { self.ask_in_parts(command) } else { self.ask(command) };
        Ok(answer::value(reply?, form))
    }

    /// As [`Commands::ask`], for a command with many bytes.
    fn ask_in_parts(&mut self, command: Command) -> mlua::Result<Reply> {
        let (is_summed, mut total) = (parts::is_summed(&command), None);
        for part in parts::divide(command) {
            if part.bytes() > LARGE_TOTAL_BYTES_MAX {
                return Err(self.meter.abort(Abort::Arguments));
            }
            total = match (self.ask(part)?, total) {
                (Reply::Integer(count), Some(before)) if is_summed => Some(before + count),
                (Reply::Integer(count), _) => Some(count),
                (reply, None) => return Ok(reply),
                // The earlier parts must not stay alone.
                (_, Some(_)) => return Err(self.meter.abort(Abort::Arguments)),
            };
        }
        Ok(total.map_or(Reply::Missing, Reply::Integer))
    }

    /// The shard's reply to a command. Stops the script if the command needs another shard.
    fn ask(&mut self, mut command: Command) -> mlua::Result<Reply> {
        if self.data.level() >= StoreLevel::CrossShard {
            command.for_each_stamp(&mut |stamp| *stamp = self.call.stamp);
        }
        let mut new_home = None;
        if self.call.home().is_none() {
            command.for_each_key(&mut |key| new_home = Some(key.clone()));
        }
        let abort = match self.data.carry_out(command) {
            Some(Reply::Moved(_)) => new_home.map_or(Abort::OtherShard, Abort::Homeless),
            Some(Reply::Refused(Refusal::OtherShard)) => Abort::OtherShard,
            Some(Reply::Refused(Refusal::Eventual)) => Abort::Eventual,
            Some(reply) => return Ok(reply),
            None => self.data.passed_limit().map_or(Abort::Writes, Abort::Limit),
        };
        Err(self.meter.abort(abort))
    }

    /// The entry of the command, if it is one that the script may send.
    fn check(
        &mut self,
        request: &[Bytes],
        is_translated: bool,
    ) -> Result<&'static Spec, ErrorText> {
        let name =
            request.first().ok_or("ERR Please specify at least one argument for this call")?;
        let spec = table::find(name)
            .filter(|it| is_translated || !dialect::is_hidden(it.name))
            .ok_or("ERR Unknown command called from script")?;
        if !spec.takes(request.len()) {
            return Err("ERR Wrong number of args calling command from script".into());
        }
        if !spec.is_covered() {
            return Err(NOT_ALLOWED);
        }
        if let Some(permissions) = &mut self.permissions {
            permissions.check(spec, request, self.selection.database())?;
        }
        if self.call.is_read_only && spec.is(Flag::Write) {
            return Err(READ_ONLY.into());
        }
        self.selection.check(spec).map(|()| spec)
    }

    /// Whether all keys of a command are in the script's slot. A script without a slot is stopped, to be sent to that of the key.
    fn is_at_home(&self, command: &Command) -> mlua::Result<bool> {
        let home = self.call.home().map(|key| Slot::of(key));
        let mut stranger = None;
        command.for_each_key(&mut |key| {
            if stranger.is_none() && home != Some(Slot::of(key)) {
                stranger = Some(key.clone());
            }
        });
        match (stranger, home) {
            (Some(key), None) => Err(self.meter.abort(Abort::Homeless(key))),
            (stranger, _) => Ok(stranger.is_none()),
        }
    }
}

pub(crate) const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";
const NOT_ALLOWED: ErrorText =
    ErrorText::Borrowed("ERR This Valkey command is not allowed from script");
