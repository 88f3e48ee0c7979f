//! An interpreter whose scripts reach nothing but their shard, and leave nothing behind.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{
    Function, HookTriggers, Lua, LuaOptions, MultiValue, StdLib, Table, Value, Variadic, VmState,
};
use quorate_redis::script::{Call, Data};

use super::commands::Commands;
use super::errors::{self, LIBRARY, SCRIPT};
use super::heap::{LuaHeap, make_room};
use super::libraries;
use super::meter::{Abort, Meter, Width};
use super::register::Registered;
use super::values::{self, encoded_error};
use crate::resp::value::ErrorText;
use crate::scripting::catalog::Declared;
use crate::scripting::source;

/// So few, because one instruction may copy a long string.
const INSTRUCTIONS_PER_CHECK: u32 = 32;

/// What a piece of the client's code has returned, or the text of its error with the place.
type Ended = Result<Value, (String, Option<String>)>;

pub(super) struct Sandbox {
    lua: Lua,
    meter: Rc<Meter>,
    heap: Rc<LuaHeap>,
    /// The globals, and `redis` among them. Scripts see them only through proxies.
    globals: Table,
    redis: Table,
    proxies: Vec<Table>,
    /// Wraps a function so that it gets a table of its arguments, and their number.
    packing: Function,
    /// Compiled scripts and compiled libraries, by their digests.
    compiled: [Table; 2],
    /// Lua's own `xpcall`, and a handler for it that notes where an error was raised.
    xpcall: Function,
    note_place: Function,
    place: Rc<RefCell<Option<String>>>,
    libraries: libraries::State,
}

impl Sandbox {
    pub(super) fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        let meter = Rc::new(Meter::new());
        let libraries = libraries::State::default();
        let globals = libraries::all(&lua, &meter, &libraries)?;
        let redis = globals.raw_get("redis")?;
        let shared = meter.clone();
        let caught = lua.create_function(move |lua, error| errors::caught(lua, &shared, error))?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=sandbox");
        let shared = meter.clone();
        let widen = lua.create_function(move |_, ()| shared.require_wide())?;
        let (proxies, packing) = prelude.call((&globals, caught, widen))?;
        let place = Rc::new(RefCell::new(None));
        let shared = place.clone();
        let note_place = lua.create_function(move |lua, error: Value| {
            shared.replace(errors::place(lua));
            Ok(error)
        })?;
        let heap = Rc::new(LuaHeap::new(&lua)?);
        let (shared, counted) = (meter.clone(), heap.clone());
        let triggers = HookTriggers::new().every_nth_instruction(INSTRUCTIONS_PER_CHECK);
        lua.set_global_hook(triggers, move |lua, _| {
            shared.check()?;
            counted.count(lua, &shared).map(|()| VmState::Continue)
        })?;
        let compiled = [lua.create_table()?, lua.create_table()?];
        let xpcall = lua.globals().raw_get("xpcall")?;
        Ok(Sandbox {
            lua,
            meter,
            heap,
            globals,
            redis,
            proxies,
            packing,
            compiled,
            xpcall,
            note_place,
            place,
            libraries,
        })
    }

    /// Prepares it for the next script. None if that needs a new one.
    pub(super) fn recycle(self) -> Option<Self> {
        (self.heap.keep(&self.lua) && self.clean().is_ok()).then_some(self)
    }

    pub(super) fn compile(&self, source: &[u8], is_library: bool) -> Result<Function, ErrorText> {
        let (name, what) =
            if is_library { (LIBRARY, "function") } else { (SCRIPT, "script (new function)") };
        let chunk = self.lua.load(source::body(source)?).set_name(name).set_mode(ChunkMode::Text);
        // The parser of Lua 5.1 does not keep the chunk's name from the collector (CVE-2025-49844).
        self.lua.gc_stop();
        let compiled = self
            .globals
            .raw_get("_G")
            .and_then(|globals| chunk.set_environment(globals).into_function());
        self.lua.gc_restart();
        compiled.map_err(|error| match error {
            mlua::Error::SyntaxError { message, .. } => {
                format!("ERR Error compiling {what}: {message}").into()
            }
            error => format!("ERR Error compiling {what}: {error}").into(),
        })
    }

    /// What a library says of its functions.
    pub(super) fn declared(
        &self,
        source: &[u8],
        time_max: Duration,
    ) -> Result<Vec<Declared>, ErrorText> {
        let library = self.compile(source, true)?;
        self.meter.start(time_max, Width::Wide, None);
        let registered = self.register(&library);
        if let Some(abort) = self.meter.aborted() {
            return Err(format!("ERR Error registering functions: {abort}").into());
        }
        registered.map_err(|error| format!("ERR Error registering functions: {error}"))??.declared()
    }

    /// Runs a call, and returns its reply in RESP3. An error of the script is a reply too: what it wrote before stays.
    pub(super) fn run(
        &self,
        call: &Call,
        data: &mut dyn Data,
        time_max: Duration,
    ) -> Result<Bytes, Abort> {
        let width = if data.has_restarted() { Width::Wide } else { Width::Narrow };
        self.meter.start(time_max, width, data.cancellation());
        self.meter.set_level(data.level());
        let mut reply = self.reply(call, data);
        if self.meter.aborted() == Some(Abort::Narrow) {
            data.restart();
            self.meter.widen();
            reply = self.clean().and_then(|()| self.reply(call, data));
        }
        // Outside the client's code, only a lack of memory or a limit makes Lua fail.
        self.meter.aborted().map_or(reply.map_err(|_| Abort::Memory), Err)
    }

    fn reply(&self, call: &Call, data: &mut dyn Data) -> mlua::Result<Bytes> {
        self.meter.check()?;
        self.libraries.reset();
        let body = match self.body(call)? {
            Ok(body) => body,
            Err(error) if error == source::TOO_MANY_JUMPS => {
                return Err(self.meter.abort(Abort::Jumps));
            }
            Err(error) => return Ok(encoded_error(error)),
        };
        let commands = RefCell::new(Commands::new(call, data, &self.meter));
        let ended = self.lua.scope(|scope| {
            let commands = &commands;
            for (name, raises) in [("call", true), ("pcall", false)] {
                let narrow = move |lua: &Lua, words: MultiValue| {
                    self.heap.count(lua, &self.meter)?;
                    commands.borrow_mut().call(lua, words.into_iter().map(Ok), raises)
                };
                let wide = move |lua: &Lua, (words, count): (Table, usize)| {
                    self.heap.count(lua, &self.meter)?;
                    commands.borrow_mut().call(lua, (1..=count).map(|at| words.raw_get(at)), raises)
                };
                let function = match self.meter.width() {
                    Width::Narrow => scope.create_function(narrow)?,
                    Width::Wide => self.packing.call(scope.create_function(wide)?)?,
                };
                self.redis.raw_set(name, function)?;
            }
            let set = |_: &Lua, version: Variadic<f64>| commands.borrow_mut().set_resp(&version);
            self.redis.raw_set("setresp", scope.create_function(set)?)?;
            self.protected(&body)
        })?;
        let mut commands = commands.into_inner();
        commands.finish();
        let reply = match ended {
            Ok(value) => values::to_resp3(&value, commands.resp(), &self.meter)?,
            Err((text, Some(place))) => encoded_error(format!("{text} script: on {place}.")),
            Err((text, None)) => encoded_error(text),
        };
        Ok(commands.with_reports(reply))
    }

    /// What is to be run for a call, with its keys and arguments in place.
    fn body(&self, call: &Call) -> mlua::Result<Result<Function, ErrorText>> {
        let cache = &self.compiled[usize::from(call.function.is_some())];
        let digest = self.lua.create_string(&call.digest)?;
        let chunk = match cache.raw_get::<Option<Function>>(&digest)? {
            Some(chunk) => chunk,
            None => match self.compile(&call.source, call.function.is_some()) {
                Ok(chunk) => cache.raw_set(digest, &chunk).map(|()| chunk)?,
                Err(error) => return Ok(Err(error)),
            },
        };
        make_room(&self.lua, &self.meter, call.arguments.iter().map(Bytes::len).sum())?;
        let list = |words: &[Bytes]| {
            let list = self.lua.create_table_with_capacity(words.len(), 0)?;
            for word in words {
                self.meter.step(1)?;
                list.raw_push(self.lua.create_string(word)?)?;
            }
            mlua::Result::Ok(list)
        };
        let (keys, arguments) = (list(&call.keys)?, list(&call.arguments)?);
        let Some(name) = &call.function else {
            self.globals.raw_set("KEYS", keys)?;
            self.globals.raw_set("ARGV", arguments)?;
            return Ok(Ok(chunk));
        };
        // The library runs again for each call, so that its local variables keep nothing.
        Ok(match self.register(&chunk)?.map(|registered| registered.into_function(name)) {
            Ok(Some(function)) => Ok(function.bind((keys, arguments))?),
            Ok(None) => Err("ERR Function not found".into()),
            Err(error) => Err(error),
        })
    }

    /// Runs a library.
    fn register(&self, library: &Function) -> mlua::Result<Result<Registered, ErrorText>> {
        let mut registered = Registered::default();
        let ended = self.lua.scope(|scope| {
            let add = scope.create_function_mut(|_, arguments| registered.add(arguments))?;
            self.redis.raw_set("register_function", add)?;
            self.protected(library)
        })?;
        self.redis.raw_set("register_function", Value::Nil)?;
        let failure = |(text, _)| format!("ERR Error registering functions: {text}").into();
        Ok(ended.map(|_| registered).map_err(failure))
    }

    fn protected(&self, body: &Function) -> mlua::Result<Ended> {
        let (is_ok, value): (bool, Value) = self.xpcall.call((body, &self.note_place))?;
        let place = self.place.take();
        Ok(if is_ok { Ok(value) } else { Err((errors::told(&self.meter, &value), place)) })
    }

    /// Removes what a call has brought or left.
    fn clean(&self) -> mlua::Result<()> {
        for name in ["KEYS", "ARGV"] {
            self.globals.raw_set(name, Value::Nil)?;
        }
        for name in ["call", "pcall", "setresp", "register_function"] {
            self.redis.raw_set(name, Value::Nil)?;
        }
        self.proxies.iter().filter(|proxy| !proxy.is_empty()).try_for_each(Table::clear)
    }
}
