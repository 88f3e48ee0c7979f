//! Reports a connection's commands to [monitoring](crate::monitoring), and holds them back during a pause.
//!
//! The time of a command runs from when the connection turns to it until its reply is known. Waiting for an element, for a pause,
//! or for a client that does not read is left out. Commands that are executed together share their time equally.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_admin::console::samples;
use quorate_frontend::load_samples;
use quorate_redis::message::TopicKind;

use super::state::Session;
use crate::acl::DEFAULT;
use crate::clients::{Gauge, Modes};
use crate::commands::spec::{Flag, Spec};
use crate::monitoring::call::{Call, Known};
use crate::monitoring::command_log::LogKind;
use crate::monitoring::pause::Pause;
use crate::output::Output;
use crate::resp::value::{ErrorText, Value};
use crate::service::Service;

/// What a connection keeps for monitoring.
pub(crate) struct Observer {
    /// Up to when its time is counted.
    pub(super) counted_upto: Instant,
    /// What `CLIENT LIST` has as its last command. To write the same again would take a lock for each command.
    last_command: &'static str,
    /// The commands of the open transaction. As in Redis, they are reported at its `EXEC`.
    queued: Vec<Call>,
    has_queued_write: bool,
    /// The commands of the scripts that are not shown yet, each with its script's place in the transaction.
    pub(super) script_commands: Vec<(usize, Call)>,
    /// The command that the client is blocked by, and the time of its attempts.
    pub(super) blocked: Option<(Call, Duration)>,
    /// The pause that the next command waits for.
    pub(crate) pause: Option<Pause>,
    monitor: Option<Monitor>,
    pub(super) no_evict: bool,
}

/// A client monitors until this is dropped.
struct Monitor {
    service: Arc<Service>,
    id: u64,
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.service.monitoring.monitors.remove(self.id);
    }
}

impl Observer {
    pub(super) fn new() -> Self {
        Observer {
            counted_upto: Instant::now(),
            last_command: "",
            queued: Vec::new(),
            has_queued_write: false,
            script_commands: Vec::new(),
            blocked: None,
            pause: None,
            monitor: None,
            no_evict: false,
        }
    }

    /// The time that is not counted yet.
    pub(super) fn take_time(&mut self, output: &mut Output) -> Duration {
        let before = std::mem::replace(&mut self.counted_upto, Instant::now());
        (self.counted_upto - before).saturating_sub(output.take_wait())
    }
}

impl Session {
    /// Begins to time requests that have arrived together.
    pub(super) fn begin_requests(&mut self, output: &mut Output) {
        self.observer.take_time(output);
        self.client.about().last_seen = self.observer.counted_upto;
    }

    /// Notes the command that the connection turns to.
    pub(super) fn note_command(&mut self, command: &Known) {
        let name = command.spec.name;
        if std::mem::replace(&mut self.observer.last_command, name) != name {
            self.client.about().last_command = name;
        }
    }

    /// The same, and returns whether a pause holds the command back.
    pub(super) fn is_held_back(&mut self, command: &Known) -> bool {
        self.note_command(command);
        let is_exec = self.observer.has_queued_write && command.spec.name == "exec";
        self.meets_pause(command.may_write || is_exec)
    }

    /// Whether the node has any pause. If not, writes count as in flight until [`Session::end_writes`].
    pub(super) fn may_meet_pause(&self, may_write: bool) -> bool {
        if may_write {
            self.client.set_writing(true);
        }
        let has_pause = self.service.monitoring.pauses.current().is_some();
        if has_pause {
            self.end_writes();
        }
        has_pause
    }

    /// Whether a pause holds a command back. If not, a write counts as in flight until [`Session::end_writes`].
    pub(super) fn meets_pause(&mut self, may_write: bool) -> bool {
        let was_writing = may_write && self.client.is_writing();
        if may_write {
            self.client.set_writing(true);
        }
        let pause = self.service.monitoring.pauses.current().filter(|it| it.is_total || may_write);
        // A session without a connection only reads, and cannot wait.
        let pause = pause.filter(|_| self.client.endpoints.descriptor.is_some());
        if pause.is_some() {
            self.set_pause(pause);
            if may_write {
                self.client.set_writing(was_writing);
            }
        }
        pause.is_some()
    }

    pub(crate) fn set_pause(&mut self, pause: Option<Pause>) {
        self.observer.pause = pause;
        self.client.about().is_paused = pause.is_some();
    }

    /// All commands that have begun have ended, unless one is blocked in a transaction.
    pub(crate) fn end_writes(&self) {
        if self.blocked.as_ref().is_none_or(|blocked| blocked.transaction.is_none()) {
            self.client.set_writing(false);
        }
    }

    /// Reports a command that has its reply, and may have changed the connection's state. Returns one that has none yet.
    pub(super) fn report_unless_awaited(
        &mut self,
        mut call: Call,
        reply: Option<&Value>,
        output: &mut Output,
    ) -> Option<Call> {
        let Some(reply) = reply else { return Some(call) };
        call.database = self.next_selection().database();
        if !self.is_in_transaction() || *reply != Value::Simple("QUEUED") {
            let took = self.observer.take_time(output);
            let is_exec = call.command.is_some_and(|it| it.spec.name == "exec");
            if let (true, Value::Array(replies)) = (is_exec, reply) {
                let queued = self.observer.queued.iter().zip(replies);
                let mut executed: Vec<&Call> = Vec::new();
                for (place, (call, reply)) in queued.enumerate() {
                    executed.extend(self.report_reply(call, reply).then_some(call));
                    self.show_script_at(place);
                }
                self.report_times(executed.iter().copied(), took);
                self.observer.script_commands = Vec::new();
            }
            self.report(&call, reply, took);
            self.show_script();
        } else {
            self.observer.has_queued_write |= call.command.is_some_and(|it| it.may_write);
            self.observer.queued.push(call);
        }
        // Only a transaction that can still be executed is limited in size.
        if !self.is_in_transaction() || self.transaction.is_aborted {
            (self.observer.queued, self.observer.has_queued_write) = (Vec::new(), false);
        }
        self.publish_modes();
        None
    }

    /// Reports a command with its own time.
    pub(super) fn report(&self, call: &Call, reply: &Value, took: Duration) {
        if self.report_reply(call, reply) {
            self.report_times([call].into_iter(), took);
        }
    }

    /// Counts a reply, and shows its command to the monitors. Returns whether the command was executed.
    pub(super) fn report_reply(&self, call: &Call, reply: &Value) -> bool {
        let is_executed = self.client.counters.count_reply(call, reply);
        if is_executed {
            self.show(call);
            self.sample_load(call);
            if !call.is(Flag::SkipSlowlog) {
                let logs = &self.service.monitoring.command_logs;
                logs.add_if_large(&self.client, &call.words, reply, self.resp);
            }
        }
        is_executed
    }

    /// The console's sessions have no connection. Their reads would make each listed key look busy.
    #[inline]
    pub(super) fn sample_load(&self, call: &Call) {
        if load_samples::is_due() && self.client.endpoints.descriptor.is_some() {
            self.record_sample(call);
        }
    }

    #[cold]
    fn record_sample(&self, call: &Call) {
        let command = call.command.filter(|it| it.spec.takes(call.words.len()));
        let keys = command.map(|it| it.spec.keys_in(&call.words)).unwrap_or_default();
        let key = keys.first().map(|key| &key[..]).unwrap_or_default();
        let login = self.access.login();
        let user = login.as_ref().map_or(DEFAULT, |login| &login.user);
        load_samples::record(samples::REDIS, user, key, call.database.number().into());
    }

    pub(super) fn show(&self, call: &Call) {
        self.service.monitoring.monitors.show(&self.client, call, &self.service.hub.limits);
    }

    /// Counts calls that were executed, and took a time together.
    pub(super) fn report_times<'a>(
        &self,
        calls: impl Iterator<Item = &'a Call> + Clone,
        took: Duration,
    ) {
        let known = calls.filter_map(|call| Some((call.command?, &call.words)));
        let words = |place| known.clone().nth(place).map(|it| it.1.clone()).unwrap_or_default();
        self.report_shares(known.clone().map(|it| it.0), &words, took);
    }

    /// The same for commands whose `words` are found by their place. If only all of them are slow, the log has one that may be
    /// the cause.
    pub(super) fn report_shares(
        &self,
        commands: impl Iterator<Item = &'static Known> + Clone,
        words: &dyn Fn(usize) -> Vec<Bytes>,
        took: Duration,
    ) {
        let (count, monitoring) = (commands.clone().count(), &self.service.monitoring);
        let Some(share) = took.checked_div(count as u32) else { return };
        self.client.raise(Gauge::Commands, count);
        let mut rest = commands.clone().peekable();
        while let Some(command) = rest.next() {
            let same = std::iter::from_fn(|| rest.next_if(|next| std::ptr::eq(*next, command)));
            self.client.counters.count_calls(command, 1 + same.count() as u64, share);
        }
        monitoring.latency.add(took, || commands.clone().all(|it| it.spec.is(Flag::Fast)));
        let logs = &monitoring.command_logs;
        let logged = commands.enumerate().filter(|(_, it)| !it.spec.is(Flag::SkipSlowlog));
        let [share, took] = [share, took].map(|time| time.as_micros() as u64);
        if logs.of(LogKind::Slow).takes(share) {
            logged.for_each(|(at, _)| logs.add(LogKind::Slow, &self.client, &words(at), share, 0));
        } else if logs.of(LogKind::Slow).takes(took)
            && let Some((at, _)) =
                logged.min_by_key(|(_, it)| (it.spec.is(Flag::Fast), is_on_one_string(it)))
        {
            logs.add(LogKind::Slow, &self.client, &words(at), took, count - 1);
        }
    }

    /// Copies the connection's state to where other clients see it.
    pub(super) fn publish_modes(&self) {
        let (subscriber, tracking) = (&self.subscriber, self.subscriber.tracking.as_deref());
        // Patterns come behind channels.
        let patterns = subscriber.topics.iter().rev();
        let patterns = patterns.take_while(|topic| topic.kind == TopicKind::Pattern).count();
        self.client.about().modes = Modes {
            channels: subscriber.topics.len().saturating_sub(patterns),
            patterns,
            shard_channels: subscriber.sharded.len(),
            queued: self.transaction.queue.as_ref().map(Vec::len),
            queued_bytes: self.transaction.size.memory(),
            watched: self.transaction.watched.len(),
            redirect: tracking.map(|it| it.options.redirect.unwrap_or_default()),
            is_redirect_broken: tracking.is_some_and(|it| it.is_redirect_broken),
            broadcasts: tracking.is_some_and(|it| it.options.broadcasts),
            is_monitor: self.is_monitoring(),
            no_evict: self.observer.no_evict,
            no_touch: self.access.is_no_touch(),
        };
    }

    /// `MONITOR`. As in Redis, a second one gets no reply.
    pub(super) fn monitor(&mut self) -> Value {
        if self.is_monitoring() {
            return Value::Raw(Bytes::new());
        }
        self.service.monitoring.monitors.add(&self.client);
        self.observer.monitor = Some(Monitor { service: self.service.clone(), id: self.client.id });
        Value::OK
    }

    pub(crate) fn is_monitoring(&self) -> bool {
        self.observer.monitor.is_some()
    }

    /// Refuses a monitor's command on data, as Redis does.
    pub(super) fn check_monitor(
        &self,
        spec: &'static Spec,
        words: &[Bytes],
    ) -> Result<(), ErrorText> {
        let uses_data = |it: &Known| it.may_write || it.spec.is(Flag::ReadOnly);
        match self.is_monitoring() && Known::of(spec, words).is_some_and(uses_data) {
            true => Err("ERR Replica can't interact with the keyspace".into()),
            false => Ok(()),
        }
    }
}

/// `SET` lacks the flag of fast commands, and is still seldom the slow one of a pipeline.
fn is_on_one_string(command: &Known) -> bool {
    matches!(command.spec.name, "set" | "setex" | "psetex")
}
