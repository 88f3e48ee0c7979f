//! One connection's state, and what becomes of each request on it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use quorate_redis::{Command, Slot, SlotRange};

use crate::access::{Access, NO_AUTH};
use crate::batcher::Batcher;
use crate::blocked::Blocked;
use crate::clients::Client;
use crate::export;
use crate::keyspace::{Keyspace, Topology};
use crate::messages::{Subscriber, Subscription, notifications, pubsub};
use crate::output::Output;
use crate::parse::blocking::{self, Blocking};
use crate::parse::{CROSS_SLOT, ErrorText, Keyed, Walk, parse_keyed, parse_walk, wrong_arity};
use crate::resp::value::{Resp, Value};
use crate::router::{Pipeline, Watched};
use crate::selection::Selection;
use crate::service::Service;
use crate::table::{self, Spec};
use crate::transaction_size::TransactionSize;
use crate::{about_node, answer, cluster, describe, login, router, scripting, walk};

/// What a port is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Takes any command and has the right shard carry it out.
    Any,
    /// Sends clients to the node that leads a key's shard, as Redis Cluster does.
    Cluster,
}

/// Which replies a client wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Replies {
    #[default]
    All,
    /// None until it says otherwise.
    None,
    /// Not that of the next command.
    NotNext,
}

/// A transaction that is being put together.
#[derive(Debug, Default)]
struct Queue {
    commands: Vec<Result<Keyed, ErrorText>>,
    /// Requests that this node answers by itself, each with its place among all commands and its name.
    local: Vec<(usize, &'static str, Vec<Bytes>)>,
    /// Whether a command was refused, so that none will be carried out.
    is_broken: bool,
}

impl Queue {
    /// Keeps a request for `EXEC`, unless it is refused.
    fn push(
        &mut self,
        name: &'static str,
        request: &[Bytes],
        keyed: Option<Result<Keyed, ErrorText>>,
        size: &mut TransactionSize,
    ) -> Result<(), ErrorText> {
        if keyed.is_none() && !matches!(name, "ping" | "echo" | "time") {
            let name = name.to_uppercase();
            return Err(format!("ERR {name} is refused in a transaction: it has no key").into());
        }
        if let Some(Err(error)) = &keyed
            && crate::parse::is_limit(error, request)
        {
            return Err(error.clone());
        }
        if self.is_broken {
            return Ok(());
        }
        let mut bytes = request[1..].iter().map(Bytes::len).sum();
        if let Some(Ok(keyed)) = &keyed {
            // The call of a script has its text.
            bytes = keyed.command.bytes().max(bytes);
        }
        size.add(bytes, size_of::<Keyed>() + size_of_val(request))?;
        match keyed {
            Some(keyed) => self.commands.push(keyed),
            None => {
                let place = self.commands.len() + self.local.len();
                self.local.push((place, name, request.to_vec()));
            }
        }
        Ok(())
    }
}

/// The state of a connection.
pub(crate) struct Session {
    pub(crate) service: Arc<Service>,
    pub(crate) port: Port,
    pub(crate) client: Arc<Client>,
    pub(crate) resp: Resp,
    pub(crate) access: Arc<Access>,
    pub(crate) selection: Selection,
    pub(crate) wishes: export::Wishes,
    pub(crate) replies: Replies,
    pub(crate) subscriber: Subscriber,
    /// Whether the connection ends when the replies are sent.
    pub(crate) is_over: bool,
    batcher: Arc<Batcher>,
    queue: Option<Queue>,
    /// What must not have changed for the next transaction to happen.
    watched: BTreeMap<Bytes, Option<Bytes>>,
    /// Whether a `WATCH` was refused, for any reason. The next transaction must not happen without its keys.
    was_watch_refused: bool,
    size: TransactionSize,
    /// What the client waits for.
    pub(crate) blocked: Option<Blocked>,
}

/// A reply that is known, or that is still awaited.
struct Awaited {
    value: Option<Value>,
    is_silent: bool,
}

/// What is to be done for a request.
enum Step {
    Told(Value),
    Ask(Keyed),
    Block(Blocking),
    Walk(Walk),
    Subscribe(Subscription),
    /// Something that concerns the connection or the node.
    Local(&'static str),
}

impl Session {
    pub(crate) fn new(service: Arc<Service>, port: Port, client: Arc<Client>) -> Self {
        Session {
            subscriber: Subscriber::new(service.hub.clone(), client.clone()),
            access: Arc::new(Access::new(&service)),
            batcher: service.batchers.of_this_thread(&service.keyspace),
            size: TransactionSize::new(service.request_memory.reservation()),
            service,
            port,
            client,
            resp: Resp::V2,
            selection: Selection::default(),
            wishes: export::Wishes::default(),
            replies: Replies::All,
            is_over: false,
            queue: None,
            watched: BTreeMap::new(),
            was_watch_refused: false,
            blocked: None,
        }
    }

    /// Whether the client may send commands.
    pub(crate) fn may_ask(&self) -> bool {
        self.access.is_permitted()
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.queue.is_some()
    }

    /// Carries out requests that have arrived together, and adds the replies to the output in their order. Returns those that
    /// must wait until the session is not blocked any more.
    pub(crate) async fn serve(
        &mut self,
        requests: Vec<Vec<Bytes>>,
        output: &mut Output,
    ) -> io::Result<Vec<Vec<Bytes>>> {
        let is_alone = requests.len() == 1;
        let mut awaited = Vec::new();
        let mut pipeline = Vec::new();
        let mut requests = requests.into_iter();
        let mut has_catalog = false;
        while let Some(request) = requests.next() {
            if is_http(&request[0]) {
                self.service.say_closed(&self.client, "a web page or a client of HTTP has sent it");
                self.is_over = true;
                break;
            }
            let is_skipped = self.replies == Replies::NotNext;
            if is_skipped {
                self.replies = Replies::All;
            }
            let found = match scripting::is_call(&request[0]) && self.may_ask() {
                true => {
                    Box::pin(scripting::look_up(&self.service, &request, &mut has_catalog)).await
                }
                false => Ok(()),
            };
            let value = match self.step(&request, found) {
                Step::Told(value) => Some(value),
                Step::Ask(keyed) => {
                    if is_alone && let Some(value) = self.ask_with_others(&keyed).await {
                        self.service.commands.fetch_add(1, Ordering::Relaxed);
                        if !is_skipped && self.replies == Replies::All {
                            output.put(&value, self.resp).await?;
                        }
                        return Ok(Vec::new());
                    }
                    if pipeline.last().is_some_and(|last| keyed.waits_for(last)) {
                        self.tell(&mut awaited, &mut pipeline, output).await?;
                    }
                    pipeline.push(keyed);
                    None
                }
                Step::Subscribe(command) => {
                    self.tell(&mut awaited, &mut pipeline, output).await?;
                    Box::pin(self.change_subscriptions(command, &request[1..], output)).await?;
                    if self.is_over {
                        break;
                    }
                    continue;
                }
                Step::Local("sync") => {
                    self.tell(&mut awaited, &mut pipeline, output).await?;
                    Box::pin(export::sync(self, output)).await?;
                    return Ok(if self.is_over { Vec::new() } else { requests.collect() });
                }
                Step::Block(blocking) => {
                    self.tell(&mut awaited, &mut pipeline, output).await?;
                    let is_silent = is_skipped || self.replies != Replies::All;
                    Box::pin(self.block(blocking, is_silent, output)).await?;
                    if self.blocked.is_some() {
                        return Ok(requests.collect());
                    }
                    continue;
                }
                step => {
                    // It may change how replies are told, and must see what was written before.
                    self.tell(&mut awaited, &mut pipeline, output).await?;
                    // Boxed, so that the future of the commands on keys stays small.
                    Some(Box::pin(self.carry_out(step, &request)).await)
                }
            };
            awaited.push(Awaited { value, is_silent: is_skipped || self.replies != Replies::All });
            if self.is_over {
                break;
            }
        }
        self.tell(&mut awaited, &mut pipeline, output).await?;
        Ok(Vec::new())
    }

    /// Has a command share a batch with those of other clients. None if it did not happen, and is to be sent by itself.
    async fn ask_with_others(&self, keyed: &Keyed) -> Option<Value> {
        if !Batcher::takes(&keyed.command) || self.signs() || !self.access.is_confirmed() {
            return None;
        }
        Some(match self.batcher.ask(keyed.command.clone()).await? {
            Ok(reply) => answer::value(reply, keyed.form),
            Err(error) => answer::unavailable(&error),
        })
    }

    /// Carries out a pipeline, and adds all awaited replies to the output.
    async fn tell(
        &mut self,
        awaited: &mut Vec<Awaited>,
        pipeline: &mut Vec<Keyed>,
        output: &mut Output,
    ) -> io::Result<()> {
        let mut pipeline = Pipeline::new(std::mem::take(pipeline));
        self.service.commands.fetch_add(awaited.len() as u64, Ordering::Relaxed);
        for Awaited { value, is_silent } in awaited.drain(..) {
            let value = match value {
                Some(value) => value,
                None => pipeline.next(self.keyspace()).await,
            };
            if !is_silent {
                output.put(&value, self.resp).await?;
            }
        }
        Ok(())
    }

    /// Finds out what a request asks for. `found` says whether its script could be looked up, if it has one.
    fn step(&mut self, request: &[Bytes], found: Result<(), ErrorText>) -> Step {
        self.selection.observe(request);
        let step = match self.check(request).and_then(|spec| found.map(|()| spec)) {
            Ok(spec) => {
                let mut about = self.client.about();
                (about.last_command, about.last_seen) = (spec.name, Instant::now());
                drop(about);
                match self.answer_subscriber(spec, request) {
                    Some(value) => Step::Told(value),
                    None => {
                        self.track(spec, request, self.queue.is_some());
                        self.step_of(spec, request)
                    }
                }
            }
            Err(error) => {
                if let Some(queue) = &mut self.queue {
                    queue.is_broken = true;
                }
                Step::Told(Value::Error(error))
            }
        };
        self.was_watch_refused |= matches!(step, Step::Told(Value::Error(_)))
            && request[0].eq_ignore_ascii_case(b"watch");
        step
    }

    /// Refuses a request that is none that this client can make.
    fn check(&self, request: &[Bytes]) -> Result<&'static Spec, ErrorText> {
        let Some(spec) = table::find(&request[0]) else { return Err(unknown(request)) };
        if !spec.takes(request.len()) {
            return Err(wrong_arity(spec.name));
        }
        if !self.may_ask() && !spec.is("no_auth") {
            return Err(NO_AUTH.into());
        }
        match spec.coverage {
            Ok(_) => self.selection.check(spec).map(|()| spec),
            Err(why) => Err(format!("ERR {} is refused: {why}", spec.name.to_uppercase()).into()),
        }
    }

    fn step_of(&mut self, spec: &'static Spec, request: &[Bytes]) -> Step {
        let mut keyed = parse_keyed(spec.name, request);
        if keyed.is_none() {
            keyed = scripting::parse(&self.service.scripts, spec.name, request);
        }
        let misplaced = match &keyed {
            Some(Ok(keyed)) if scripting::has_no_slot(keyed) => match self.queue {
                Some(_) => None,
                None => return Step::Local(spec.name),
            },
            Some(Ok(keyed)) => self.check_slots(keyed).err(),
            _ => None,
        };
        if let Some(queue) = &mut self.queue
            && !matches!(spec.name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
        {
            let queued = match misplaced {
                Some(misplaced) => Err(misplaced),
                None => queue.push(spec.name, request, keyed, &mut self.size),
            };
            if queued.is_err() {
                *queue = Queue { is_broken: true, ..Queue::default() };
            }
            return Step::Told(queued.map_or_else(Value::Error, |()| Value::Simple("QUEUED")));
        }
        if let Some(misplaced) = misplaced {
            return Step::Told(Value::Error(misplaced));
        }
        if spec.is("blocking")
            && let Some(Ok(blocking)) = blocking::parse(spec.name, request)
        {
            return Step::Block(blocking);
        }
        let error = match keyed {
            Some(Ok(keyed)) => return Step::Ask(keyed),
            Some(Err(error)) => Some(error),
            None => None,
        };
        match (error, parse_walk(spec.name, request)) {
            (_, Some(Ok(walk))) => Step::Walk(walk),
            (Some(error), _) | (_, Some(Err(error))) => Step::Told(Value::Error(error)),
            (None, None) => {
                Subscription::named(spec.name).map_or(Step::Local(spec.name), Step::Subscribe)
            }
        }
    }

    /// Refuses a command whose keys are in several slots, unless it may be split, and sends a cluster client to the right node.
    pub(crate) fn check_slots(&self, keyed: &Keyed) -> Result<(), ErrorText> {
        let is_cluster = self.port == Port::Cluster;
        let mut keys = 0;
        keyed.command.for_each_key(&mut |_| keys += 1);
        if keys > 1 && (is_cluster || !keyed.is_split) && !is_in_one_slot([&keyed.command]) {
            return Err(CROSS_SLOT);
        }
        match is_cluster.then(|| keyed.command.slot()).flatten() {
            Some(slot) => redirect(&self.service.keyspace.topology(), slot).map_or(Ok(()), Err),
            None => Ok(()),
        }
    }

    async fn carry_out(&mut self, step: Step, request: &[Bytes]) -> Value {
        match step {
            Step::Walk(walk) => self.walk(walk).await,
            Step::Local(name) => match name {
                "multi" if self.queue.is_some() => {
                    Value::error("ERR MULTI calls can not be nested")
                }
                "multi" => {
                    self.queue = Some(Queue::default());
                    Value::OK
                }
                "exec" => self.execute().await,
                "discard" => match self.queue.take() {
                    Some(_) => self.unwatch(),
                    None => Value::error("ERR DISCARD without MULTI"),
                },
                "watch" => {
                    let reply = self.watch(&request[1..]).await;
                    self.was_watch_refused |= reply != Value::OK;
                    reply
                }
                "unwatch" => self.unwatch(),
                "auth" => login::authenticate(self, request).await,
                "hello" => login::hello(self, request).await,
                "cluster" => match cluster::respond(self, request) {
                    Ok(value) => value,
                    Err(walk) => self.walk(walk).await,
                },
                _ if matches!(name, "script" | "function") || scripting::is_call(&request[0]) => {
                    match self.access.confirm().await {
                        Ok(()) => scripting::respond(&self.service, name, request).await,
                        Err(error) => answer::unavailable(&error),
                    }
                }
                "command" => describe::respond(request),
                "xgroup" | "xinfo" => crate::parse::stream::help(name),
                "config" => notifications::config(self, request).await,
                "info" => about_node::info(self, request).await,
                "pubsub" => pubsub::respond(&*self.access, request).await,
                "client" => match self.respond_on_tracking(request).await {
                    Some(value) => value,
                    None => about_node::respond(self, name, request),
                },
                "replconf" => self.wishes.take(request),
                "reset" => {
                    self.subscriber.reset().await;
                    let client = self.client.clone();
                    *self = Session::new(self.service.clone(), self.port, client);
                    let mut about = self.client.about();
                    (about.name, about.user, about.resp) =
                        (String::new(), "default".into(), Resp::V2);
                    Value::Simple("RESET")
                }
                _ => about_node::respond(self, name, request),
            },
            Step::Told(value) => value,
            Step::Subscribe(_) => unreachable!("`serve` carries it out"),
            Step::Ask(keyed) | Step::Block(Blocking { attempt: keyed, .. }) => {
                Pipeline::new(vec![keyed]).next(&*self.access).await
            }
        }
    }

    /// Carries out a command on the keys that this port has: all, or those of the shards that this node leads.
    pub(crate) async fn walk(&self, walk: Walk) -> Value {
        let keyspace = &*self.access;
        let slots = match self.port {
            Port::Any => vec![SlotRange::ALL],
            Port::Cluster => {
                let topology = keyspace.topology();
                topology.led_by(topology.me())
            }
        };
        walk::run(keyspace, &slots, walk).await
    }

    /// Takes note of how values are now.
    async fn watch(&mut self, keys: &[Bytes]) -> Value {
        if self.queue.is_some() {
            return Value::error("ERR WATCH inside MULTI is not allowed");
        }
        let version = |key: &Bytes| Keyed::plain(Command::Watch { key: key.clone() });
        let all = keys.iter().chain(self.watched.keys().take(1));
        let all: Vec<Keyed> = all.map(version).collect();
        if !is_in_one_slot(all.iter().map(|keyed| &keyed.command)) {
            return Value::Error(CROSS_SLOT);
        }
        if let Some(Err(elsewhere)) = all.first().map(|keyed| self.check_slots(keyed)) {
            return Value::Error(elsewhere);
        }
        // A key that is watched again keeps its first version.
        let new: Vec<&Bytes> = keys.iter().filter(|key| !self.watched.contains_key(*key)).collect();
        let bytes = new.iter().map(|key| key.len()).sum();
        let overhead = new.len() * 2 * size_of::<Watched>();
        if let Err(no_room) = self.size.add(bytes, overhead) {
            return Value::Error(no_room);
        }
        let asked = new.iter().copied().map(version).collect();
        match router::run_whole(&*self.access, Vec::new(), asked).await {
            Value::Array(versions) => {
                for (key, version) in new.into_iter().zip(versions) {
                    let version = match version {
                        Value::Bulk(version) => Some(version),
                        error @ Value::Error(_) => return error,
                        _ => None,
                    };
                    self.watched.insert(key.clone(), version);
                }
                Value::OK
            }
            error => {
                self.size.take_back(bytes, overhead);
                error
            }
        }
    }

    /// Forgets the watched keys. No command is queued.
    fn unwatch(&mut self) -> Value {
        self.watched.clear();
        self.was_watch_refused = false;
        self.size.clear();
        Value::OK
    }

    async fn execute(&mut self) -> Value {
        let Some(queue) = self.queue.take() else {
            return Value::error("ERR EXEC without MULTI");
        };
        let watched: Vec<Watched> = std::mem::take(&mut self.watched).into_iter().collect();
        self.size.clear();
        if std::mem::take(&mut self.was_watch_refused) || queue.is_broken {
            let text = "EXECABORT Transaction discarded because of previous errors.";
            return Value::error(text);
        }
        let fine = queue.commands.iter().filter_map(|command| command.as_ref().ok());
        let mut commands: Vec<Keyed> = fine.cloned().collect();
        scripting::anchor(&mut commands, watched.first().map(|(key, _)| key));
        let guard = Command::Guarded { versions: watched.clone(), commands: Vec::new() };
        if !is_in_one_slot(commands.iter().map(|keyed| &keyed.command).chain([&guard])) {
            return Value::Error(CROSS_SLOT);
        }
        let mut values = match router::run_whole(self.keyspace(), watched, commands).await {
            Value::Array(values) => values.into_iter(),
            Value::NullArray => return Value::NullArray,
            // It says whether anything may have happened.
            error => return error,
        };
        let mut told = queue.commands.into_iter().map(|command| match command {
            Ok(_) => values.next().unwrap_or(Value::Null),
            Err(error) => Value::Error(error),
        });
        let mut all = Vec::new();
        for (place, name, request) in queue.local {
            all.extend(told.by_ref().take(place - all.len()));
            all.push(about_node::respond(self, name, &request));
        }
        all.extend(told);
        Value::Array(all)
    }
}

/// Whether a word begins a line of a request in HTTP. Any web page can have a browser send one to this port, and the lines of
/// its body would be taken for commands. Every such request has a line `Host:` before its body.
fn is_http(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:")
}

/// Whether all keys of some commands are in one slot.
fn is_in_one_slot<'a>(commands: impl IntoIterator<Item = &'a Command>) -> bool {
    let (mut first, mut is_one) = (None, true);
    for command in commands {
        command.for_each_slot(&mut |slot| is_one &= *first.get_or_insert(slot) == slot);
    }
    is_one
}

/// Where a cluster client finds a slot, unless that is here.
fn redirect(topology: &Topology, slot: Slot) -> Option<ErrorText> {
    let leader = topology.shard_of(slot).and_then(|shard| shard.leader);
    match leader.and_then(|leader| topology.member(leader)) {
        Some(member) if member.id == topology.me() => None,
        Some(member) => {
            Some(format!("MOVED {slot} {}:{}", member.host, member.cluster_port).into())
        }
        None => Some("CLUSTERDOWN Hash slot not served".into()),
    }
}

fn unknown(request: &[Bytes]) -> ErrorText {
    let text = |bytes: &Bytes| String::from_utf8_lossy(&bytes[..bytes.len().min(128)]).into_owned();
    let mut arguments = String::new();
    for argument in &request[1..] {
        if arguments.len() > 128 {
            break;
        }
        arguments += &format!("'{}' ", text(argument));
    }
    let name = text(&request[0]);
    format!("ERR unknown command '{name}', with args beginning with: {arguments}").into()
}
