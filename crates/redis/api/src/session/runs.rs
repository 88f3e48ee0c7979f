//! Executes a [run](crate::run) as one piece: one pass of checks, one request to the batcher, and one pass over the replies.
//!
//! Nothing unusual is decided here. If a check fails, `dispatch.rs` gets the requests before anything has happened. If a reply is
//! missing, is an error or is to be logged, `dispatch.rs` goes on with the replies that there are.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_frontend::load_samples;
use quorate_redis::{Command, Reply};

use super::dispatch::Awaited;
use super::state::{Replies, Session};
use crate::answer;
use crate::batcher::{Batcher, Shared};
use crate::keyspace::Keyspace;
use crate::monitoring::call::Call;
use crate::monitoring::command_log::LogKind;
use crate::monitoring::counters::Total;
use crate::operation::Keyed;
use crate::output::Output;
use crate::port::Port;
use crate::run::Run;

/// More than the bytes of a plain reply beside its value.
const REPLY_OVERHEAD_BYTES: usize = 32;

impl Session {
    /// Whether plain commands mean only themselves in the connection's present state, and may share batches.
    pub(crate) fn takes_runs(&self) -> bool {
        self.replies == Replies::All
            && !self.is_in_transaction()
            && !self.is_in_subscriber_mode()
            && !self.is_monitoring()
            && !self.signs()
            && !self.access.is_no_touch()
    }

    /// Whether a run that both reads and writes can gain by sharing batches. For one shard it is a batch of its own.
    pub(crate) fn takes_mixed_runs(&self) -> bool {
        self.port == Port::Any && self.access.topology().shards().len() > 1
    }

    /// As [`Session::serve`].
    pub(crate) async fn serve_run(
        &mut self,
        mut run: Run,
        output: &mut Output,
    ) -> io::Result<Vec<Vec<Bytes>>> {
        let Some(commands) = self.check_run(&mut run) else {
            return Box::pin(self.serve(run.requests(), output)).await;
        };
        self.begin_requests(output);
        self.count_earlier_changes();
        self.note_command(run.command(run.count() - 1));
        // Both must know of a request before it is sent.
        let is_recorded = self.tracks() || self.service.audit.is_some();
        let awaited = is_recorded.then(|| self.await_each(&run));
        let _presence = self.batcher.presence();
        let mut shared = self.share(&mut run, commands).await;
        shared.failure.take_if(|(_, error)| self.access.can_repeat(error));
        if awaited.is_none() && self.are_ordinary(&run, &shared.replies) {
            self.tell_run(&run, shared.replies, output);
        } else {
            let mut awaited = awaited.unwrap_or_else(|| self.await_each(&run));
            let commands = self.parse_again(&mut run).into_iter().enumerate();
            let mut pipeline = commands.map(|(at, it)| Keyed::told(it, run.form(at))).collect();
            Box::pin(self.tell_after(Some(shared), &mut awaited, &mut pipeline, output)).await?;
        }
        Ok(Vec::new())
    }

    /// The commands of a run, if all pass the checks of [`Session::serve`]. Their writes count as in flight then.
    fn check_run(&mut self, run: &mut Run) -> Option<Vec<Command>> {
        self.refresh_rights();
        if self.is_over || !self.access.is_confirmed() || self.access.departure().is_cancelled() {
            return None;
        }
        self.selection.check(run.command(0).spec).ok()?;
        let (database, places) = (self.selection.database(), 0..run.count());
        if let Some(rights) = &self.rights
            && !(places.clone())
                .all(|at| rights.check(run.command(at).spec, &run.words(at), database).is_ok())
        {
            return None;
        }
        if let Some(prefixes) = self.eventual_prefixes().filter(|it| !it.is_empty())
            && places.clone().any(|at| prefixes.contains(run.key(at)))
        {
            return None;
        }
        if self.port == Port::Cluster {
            let topology = self.access.topology();
            places.clone().all(|at| topology.leads_here(run.key(at))).then_some(())?;
        }
        let commands = run.parse(database)?;
        (!self.may_meet_pause(!run.is_read())).then_some(commands)
    }

    fn parse_again(&self, run: &mut Run) -> Vec<Command> {
        run.parse(self.selection.database()).expect("the run was parsed before")
    }

    /// Has the commands share batches with those of other clients, as far as they can.
    async fn share(&self, run: &mut Run, mut commands: Vec<Command>) -> Shared {
        let batcher = &self.batcher;
        if commands.len() == 1 {
            return batcher.share(commands).await;
        }
        let topology = self.access.topology();
        if topology.has_one_shard_for(&commands) {
            return if run.is_alike() { batcher.share(commands).await } else { Shared::default() };
        }
        // A client that tracks keys gets its invalidations between two shards.
        let tracks = self.tracks();
        if !tracks && batcher.takes_series(&commands, &topology) {
            let shared = batcher.join_series(commands).await;
            if !shared.is_empty() || !self.access.is_confirmed() {
                return shared;
            }
            commands = self.parse_again(run);
        }
        let relay = (self.port == Port::Any).then(|| Batcher::plan_relay(commands, &topology));
        let Some(relay) = relay.flatten() else { return Shared::default() };
        let access = self.access.clone();
        let may_go_on =
            move || !tracks && access.is_confirmed() && !access.departure().is_cancelled();
        match batcher.relay(relay, Box::new(may_go_on)).await {
            Ok(relay) => Shared { replies: relay.replies, failure: relay.failure },
            Err(_) => Shared::stopped(run.count()),
        }
    }

    /// Whether all replies are there, none is an error, and neither a monitor nor a log of large commands wants one.
    fn are_ordinary(&self, run: &Run, replies: &[Reply]) -> bool {
        let mut bytes_max = 0;
        for reply in replies {
            match reply {
                Reply::Value(value) => bytes_max = bytes_max.max(value.len()),
                Reply::Done | Reply::Missing | Reply::Integer(_) => {}
                _ => return false,
            }
        }
        let monitoring = &self.service.monitoring;
        let logs = |kind, bytes: usize| monitoring.command_logs.of(kind).takes(bytes as u64);
        replies.len() == run.count()
            && !monitoring.monitors.has_any()
            && !logs(LogKind::LargeRequest, run.request_bytes_max)
            && !logs(LogKind::LargeReply, bytes_max + REPLY_OVERHEAD_BYTES)
    }

    /// Adds [ordinary](Session::are_ordinary) replies to the output, and counts them. The connection waits for room afterwards.
    fn tell_run(&mut self, run: &Run, replies: Vec<Reply>, output: &mut Output) {
        let (mut hits, mut misses) = (0, 0);
        let values = replies.into_iter().enumerate().map(|(place, reply)| {
            if run.is_get(place) {
                *(if matches!(reply, Reply::Missing) { &mut misses } else { &mut hits }) += 1;
            }
            if load_samples::is_due() {
                self.sample_load(&self.call_at(run, place));
            }
            answer::value(reply, run.form(place))
        });
        output.add_successes(values, self.resp);
        self.client.counters.add(Total::Hits, hits);
        self.client.counters.add(Total::Misses, misses);
        self.service.stats.commands.fetch_add(run.count() as u64, Ordering::Relaxed);
        let took = self.observer.take_time(output);
        let commands = (0..run.count()).map(|place| run.command(place));
        self.report_shares(commands, &|place| run.words(place), took);
    }

    /// Begins the tracking and the audit entry of each request, as [`Session::serve`] does.
    fn await_each(&mut self, run: &Run) -> Vec<Awaited> {
        let awaited = |place| {
            let call = self.call_at(run, place);
            let audit = self.begin_audit(&call.words);
            self.track(run.command(place).spec, &call.words, false);
            Awaited::of(call, audit)
        };
        (0..run.count()).map(awaited).collect()
    }

    fn call_at(&self, run: &Run, place: usize) -> Call {
        let database = self.selection.database();
        Call { command: Some(run.command(place)), words: run.words(place), database }
    }
}
