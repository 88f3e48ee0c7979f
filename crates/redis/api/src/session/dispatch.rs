//! Checks and parses a connection's requests, executes them, and keeps their replies in order.

use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_frontend::denials::log_denial;
use quorate_redis_transaction::SHARED_GRACE;
use tokio::task::JoinHandle;

use super::state::{Replies, Session};
use crate::access::NO_AUTH;
use crate::answer;
use crate::audit::Pending;
use crate::batcher::Shared;
use crate::commands::spec::{Flag, Spec};
use crate::commands::table;
use crate::monitoring::call::{Call, Known};
use crate::operation::{Blocking, Keyed, Local, Operation, Wait};
use crate::output::Output;
use crate::parse::limits::limit_length;
use crate::parse::words::{Parsed, Request, wrong_arity};
use crate::resp::value::{ErrorText, Value};
use crate::router::Pipeline;
use crate::scripting::calls;
use crate::settings::dialect;

/// A reply that is known, or that is still awaited.
pub(super) struct Awaited {
    value: Option<Value>,
    /// A write to an eventual key that is in flight.
    write: Option<JoinHandle<Value>>,
    is_silent: bool,
    audit: Pending,
    /// Its request, until that is reported.
    call: Option<Call>,
}

impl Awaited {
    /// The reply to a command that is sent to the shards.
    pub(super) fn of(call: Call, audit: Pending) -> Self {
        Awaited { value: None, write: None, is_silent: false, audit, call: Some(call) }
    }
}

impl Session {
    /// Carries out requests that have arrived together, and adds the replies to the output in their order. Returns those that
    /// must wait until the session is not blocked or paused any more.
    pub(crate) async fn serve(
        &mut self,
        requests: Vec<Vec<Bytes>>,
        output: &mut Output,
    ) -> io::Result<Vec<Vec<Bytes>>> {
        let is_alone = requests.len() == 1;
        let room = requests.len();
        let (mut awaited, mut pipeline) = (Vec::with_capacity(room), Vec::with_capacity(room));
        self.begin_requests(output);
        self.count_earlier_changes();
        let mut requests = requests.into_iter();
        let (mut has_catalog, mut has_published) = (false, false);
        while let Some(mut request) = requests.next() {
            if is_http(&request[0]) {
                self.service.say_closed(&self.client, "a web page or a client of HTTP has sent it");
                self.is_over = true;
                break;
            }
            if pipeline.is_empty() && self.eventual.in_flight.is_empty() {
                self.refresh_rights();
            }
            let new_name = dialect::translate(&mut request);
            let mut spec = self.check(&request, new_name.is_some());
            let named = spec.as_ref().ok().copied().or_else(|| table::find(&request[0]));
            let command = named.and_then(|spec| Known::of(spec, &request));
            if spec.is_ok() && command.is_some_and(|command| self.is_held_back(command)) {
                self.tell(&mut awaited, &mut pipeline, output).await?;
                new_name.into_iter().for_each(|name| request[0] = name);
                return Ok([request].into_iter().chain(requests).collect());
            }
            self.replies = self.replies.advance();
            let audit = self.begin_audit(&request);
            if let Some(call) = spec.as_ref().ok().copied().filter(|spec| spec.is_call()) {
                spec = Box::pin(self.await_call(call, &request, &mut has_catalog)).await;
            }
            let name = spec.as_ref().map_or("", |spec| spec.name);
            if matches!(name, "publish" | "spublish")
                && !std::mem::replace(&mut has_published, true)
            {
                self.await_subscribers().await;
            }
            let planned = spec.and_then(|spec| self.plan(spec, &request));
            let operation = planned.unwrap_or_else(|error| self.refuse(&request, error));
            let call = Call { command, words: request, database: self.selection.database() };
            let mut write = None;
            let value = match operation {
                Operation::Eventual(plan) if !is_alone && plan.only_written_key().is_some() => {
                    if !pipeline.is_empty() || !self.may_join_in_flight(&plan) {
                        self.tell(&mut awaited, &mut pipeline, output).await?;
                    }
                    write = self.start_eventual(*plan);
                    None
                }
                Operation::Reply(value) if pipeline.is_empty() => Some(value),
                Operation::Keyed(keyed) => {
                    if keyed.waits_for(&pipeline) {
                        self.tell(&mut awaited, &mut pipeline, output).await?;
                    }
                    pipeline.push(keyed);
                    None
                }
                Operation::Blocking(blocking) => {
                    self.tell(&mut awaited, &mut pipeline, output).await?;
                    let is_silent = self.replies != Replies::All;
                    self.trail.blocked = audit;
                    Box::pin(self.block(blocking, call, is_silent, output)).await?;
                    if self.blocked.is_some() {
                        return Ok(requests.collect());
                    }
                    continue;
                }
                operation => {
                    // It may change how replies are told, and must see earlier writes. Even `PING` orders a pipeline.
                    self.tell(&mut awaited, &mut pipeline, output).await?;
                    let request = Request { name, words: &call.words };
                    // Boxed, so that the future of the commands on keys stays small.
                    Some(Box::pin(self.execute(operation, &request, output)).await?)
                }
            };
            // Confirmations of subscriptions are pushes, which `CLIENT REPLY` does not silence.
            let is_silent = self.replies != Replies::All && !matches!(value, Some(Value::Raw(_)));
            let call = self.report_unless_awaited(call, value.as_ref(), output);
            awaited.push(Awaited { value, write, is_silent, audit, call });
            if self.is_over {
                break;
            }
        }
        self.tell(&mut awaited, &mut pipeline, output).await?;
        Ok(Vec::new())
    }

    /// Finds the text of a script or function, which may mean to wait for the registry's leader.
    async fn await_call(
        &self,
        call: &'static Spec,
        request: &[Bytes],
        has_catalog: &mut bool,
    ) -> Result<&'static Spec, ErrorText> {
        let began = Instant::now();
        self.prepare_call(call.name, request, has_catalog).await?;
        if began.elapsed() >= SHARED_GRACE {
            self.access.check_delay(SHARED_GRACE).map_err(|it| answer::unavailable_text(&it))?;
        }
        Ok(call)
    }

    /// Carries out a pipeline, and adds all awaited replies to the output.
    fn tell<'a>(
        &'a mut self,
        awaited: &'a mut Vec<Awaited>,
        pipeline: &'a mut Vec<Keyed>,
        output: &'a mut Output,
    ) -> impl Future<Output = io::Result<()>> {
        self.tell_after(None, awaited, pipeline, output)
    }

    /// The same for a pipeline whose first commands may have been in shared batches.
    pub(super) async fn tell_after(
        &mut self,
        shared: Option<Shared>,
        awaited: &mut Vec<Awaited>,
        pipeline: &mut Vec<Keyed>,
        output: &mut Output,
    ) -> io::Result<()> {
        let has_commands = !pipeline.is_empty() || !self.eventual.in_flight.is_empty();
        self.eventual.in_flight.clear();
        self.stamp_pipeline(pipeline);
        let shows_writes = self.tracks() && !pipeline.iter().all(|it| it.command.is_blind_set());
        let pipeline = Pipeline::of_client(self.port, std::mem::take(pipeline));
        let mut pipeline = pipeline.within(&self.service).after(shared);
        pipeline.wait_since(self.observer.counted_upto);
        self.service.stats.commands.fetch_add(awaited.len() as u64, Ordering::Relaxed);
        let mut rest = awaited.iter_mut();
        while let Some(Awaited { value, write, is_silent, audit, call }) = rest.next() {
            let value = match (value.take(), write.take()) {
                (Some(value), _) => value,
                (None, Some(write)) => self.finish_eventual(write).await,
                // Most replies have arrived with an earlier one. They need no future, which would be copied.
                (None, None) if !pipeline.is_next_open() => {
                    self.take_reports(0, pipeline.take_next())
                }
                (None, None) => {
                    let reply = self.ask_next(&mut pipeline, output).await;
                    if shows_writes {
                        let words = words_of(call.as_ref(), rest.as_slice());
                        Box::pin(self.invalidate_before_reply(words, output)).await?;
                    }
                    self.take_reports(0, reply)
                }
            };
            std::mem::take(audit).finish(&value);
            self.log_if_script_denied(&value);
            call.take_if(|call| !self.report_reply(call, &value));
            self.show_script();
            if !*is_silent {
                output.add(&value, self.resp);
            }
            drop(value);
            pipeline.release_taken();
            if output.is_full() {
                output.await_room().await?;
                pipeline.wait_since(Instant::now());
            }
        }
        if has_commands {
            let took = self.observer.take_time(output);
            self.report_times(awaited.iter().filter_map(|it| it.call.as_ref()), took);
        }
        awaited.clear();
        Ok(())
    }

    /// Has the shards execute a pipeline at least up to its next reply.
    async fn ask_next(&self, pipeline: &mut Pipeline, output: &mut Output) -> Value {
        match output.is_evictable() {
            true => output.write_during(Box::pin(pipeline.next(self.keyspace()))).await,
            false => pipeline.next(self.keyspace()).await,
        }
    }

    /// Refuses a request that is none that this client can make.
    fn check(
        &mut self,
        request: &[Bytes],
        is_translated: bool,
    ) -> Result<&'static Spec, ErrorText> {
        let found =
            table::find(&request[0]).filter(|it| is_translated || !dialect::is_hidden(it.name));
        let Some(spec) = found else { return Err(unknown(request)) };
        if !spec.takes(request.len()) {
            return Err(wrong_arity(spec.name));
        }
        if !self.may_ask() && !spec.is(Flag::NoAuth) {
            log_denial("redis", "", &self.client.origin(), "command", spec.name);
            return Err(NO_AUTH.into());
        }
        self.check_rights(spec, request)?;
        if !spec.is_covered() {
            return Err(spec.refusal());
        }
        self.next_selection().check(spec).map(|()| spec)
    }

    /// Parses a request, and queues it if a transaction is open.
    fn plan(&mut self, spec: &'static Spec, request: &[Bytes]) -> Parsed<Operation> {
        self.check_monitor(spec, request)?;
        match self.answer_subscriber(spec, request) {
            Some(Value::Error(error)) => return Err(error),
            Some(value) => return Ok(Operation::Reply(value)),
            None => {}
        }
        let is_open = self.is_in_transaction();
        self.track(spec, request, is_open);
        if is_open && spec.name.starts_with("evalsha") {
            self.transaction.scripts.preload(&self.service.scripts, &request[1]);
        }
        let parsed = match spec.is_call() {
            true => calls::parse(&self.service.scripts, self.call_options(), spec.name, request)
                .map(Operation::Keyed),
            false => limit_length(spec.parse(request), self.service.length_max()),
        };
        let mut selection = self.next_selection();
        let parsed = parsed.and_then(|operation| selection.bind(operation));
        if let Ok(operation) = &parsed
            && let Some(plan) = self.plan_eventual(spec, request, operation)?
        {
            return Ok(Operation::Eventual(plan));
        }
        match &parsed {
            Ok(Operation::Keyed(keyed)) if calls::has_no_slot(keyed) && !is_open => {
                return Ok(Operation::Local(Local::Call));
            }
            // `EXEC` gives it the slot of the transaction.
            Ok(Operation::Keyed(keyed)) if calls::has_no_slot(keyed) => {}
            Ok(Operation::Keyed(keyed) | Operation::Blocking(Blocking { attempt: keyed, .. })) => {
                self.check_keys(keyed)?
            }
            Ok(Operation::Transaction(_) | Operation::Local(Local::Quit | Local::Reset)) => {
                return parsed;
            }
            _ => {}
        }
        if !is_open {
            return parsed;
        }
        if let Ok(Operation::Local(Local::Select)) = parsed {
            if selection.select(&request[1]) != Value::OK {
                self.selection.note_refused(request);
            }
            self.transaction.selection = Some(selection);
        }
        self.transaction.size.bytes_max = self.service.transaction_bytes_max();
        self.transaction.push(spec, request, selection.database(), parsed)?;
        Ok(Operation::Reply(Value::Simple("QUEUED")))
    }

    /// Answers a request that was skipped for its length. `name` is its first word.
    pub(crate) async fn refuse_skipped(
        &mut self,
        name: Bytes,
        output: &mut Output,
    ) -> io::Result<()> {
        let (mut request, error) = ([name], self.service.too_long());
        dialect::translate(&mut request);
        self.client.counters.count_error(error.as_bytes());
        self.replies = self.replies.advance();
        match self.refuse(&request, error.into()) {
            Operation::Reply(reply) if self.replies == Replies::All => {
                output.put(&reply, self.resp).await
            }
            _ => Ok(()),
        }
    }

    /// Answers a request with an error, and aborts the transaction that it belongs to.
    fn refuse(&mut self, request: &[Bytes], error: ErrorText) -> Operation {
        self.selection.note_refused(request);
        if self.is_in_transaction() || request[0].eq_ignore_ascii_case(b"watch") {
            self.transaction.abort();
        }
        Operation::Reply(Value::Error(error))
    }

    /// Executes an operation by itself, outside a pipeline.
    async fn execute(
        &mut self,
        operation: Operation,
        request: &Request<'_>,
        output: &mut Output,
    ) -> io::Result<Value> {
        if let Err(abandoned) = self.access.check_delay(Duration::ZERO) {
            return Ok(answer::unavailable(&abandoned));
        }
        Ok(match operation {
            Operation::Reply(value) => value,
            Operation::Keyed(keyed) | Operation::Blocking(Blocking { attempt: keyed, .. }) => {
                Pipeline::new(vec![keyed]).next(self.keyspace()).await
            }
            Operation::Eventual(plan) => self.execute_eventual(*plan, output).await,
            Operation::Walk(walk) => {
                let reply = self.walk(self.selection.database(), walk).await;
                self.invalidate_before_reply(Vec::new(), output).await?;
                reply
            }
            Operation::Local(Local::Wait(Wait::Replicated)) => {
                output.permit = None;
                self.wait_for_replicas(request).await
            }
            Operation::Local(local) => {
                let reply = self.execute_local(local, request, output).await?;
                if let Local::Unsubscribe(_) = local {
                    // No message follows the reply that ends its subscription.
                    self.push(output).await?;
                }
                reply
            }
            Operation::Transaction(control) => {
                self.control_transaction(control, request, output).await?
            }
        })
    }
}

/// The words of a request, and of the requests behind it.
fn words_of(first: Option<&Call>, rest: &[Awaited]) -> Vec<Bytes> {
    let calls = first.into_iter().chain(rest.iter().filter_map(|it| it.call.as_ref()));
    calls.flat_map(|call| &call.words).cloned().collect()
}

/// Whether a word begins a line of a request in HTTP. Any web page can have a browser send one to this port, and the lines of
/// its body would be taken for commands. Every such request has a line `Host:` before its body.
fn is_http(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:")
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
