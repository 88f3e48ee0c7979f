//! One connection from its first request to its last.
//!
//! Requests that have arrived together wait for [their turn](crate::fairness), and are carried out together (see
//! [`run`](crate::run) and [`router`](crate::router)). Replies wait in memory for a client that sends many requests before it
//! reads: most clients send a whole pipeline first. Once [`Config::unread_bytes_max`](crate::Config) wait, no more requests are
//! executed, but the rest of a pipeline is [read ahead](Socket::read_ahead). If the client reads nothing for
//! [`Config::unread_timeout`](crate::Config), the connection is closed.
//!
//! While commands run, the socket is watched. Once its input has ended, none of them waits for a lock or a leader any more.
//!
//! Messages and invalidations are added to the output between two groups of requests. Invalidations may also precede a reply.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse};
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_access::logins::sleep_until;
use quorate_access::quotas::QuotaMeter;
use quorate_frontend::memory::{MEMORY_WITHIN, MemoryRefusal, Reservation};
use quorate_frontend::spans::{self, Attribute, OpenSpan, Operation};
use quorate_runtime::fair::FairGate;
use quorate_tls::Stream;
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::task::coop::unconstrained;
use tokio::time::{timeout, timeout_at};

use crate::access::{Access, REVOKED};
use crate::batcher::Departure;
use crate::clients::Gauge;
use crate::fairness::FairShare;
use crate::monitoring::pause::Pause;
use crate::output::Output;
use crate::quota::{self, ConnectionQuota};
use crate::replicas::link;
use crate::resp::request::{Limits, ProtocolError, RequestReader};
use crate::resp::value::Value;
use crate::run::{Arrived, Run};
use crate::service::Service;
use crate::session::state::Session;
use crate::socket::Socket;
use crate::transaction_size::no_memory;

/// The most commands and bytes that are carried out together.
const TOGETHER_COMMANDS: usize = 1024;
const TOGETHER_BYTES: usize = 8 << 20;
/// For how many there is room from the start.
const USUAL_COMMANDS: usize = 16;
/// How much is read at a time: little while a client sends little, so that thousands of idle ones take little memory.
const READ_BYTES: usize = 4 << 10;
const READ_BYTES_BUSY: usize = 64 << 10;
/// For how long a killed client may go on sending before its socket is closed.
const LINGER: Duration = Duration::from_secs(1);
/// The same for a client that has broken the protocol. It may read the error only after it has sent a long request.
const LONG_LINGER: Duration = Duration::from_secs(30);
/// How long a request waits for memory if its transaction holds some. Such connections may be waiting for each other.
const HOLDER_PATIENCE: Duration = Duration::from_secs(5);

/// More words are a protocol error, as in Redis. The limit on the bytes of a request ends it much earlier.
const WORDS_MAX: usize = i32::MAX as usize;
/// A longer string is a protocol error, as in Redis.
const SKIPPED_BYTES_MAX: usize = 512 << 20;
/// What a client may send before it has logged in, as in Redis.
const STRANGER_LIMITS: Limits = Limits {
    strings_max: 10,
    string_bytes_max: 16 << 10,
    request_bytes_max: 160 << 10,
    skipped_bytes_max: 16 << 10,
};

pub(crate) struct Connection {
    session: Session,
    reader: Socket,
    /// Tells the commands that are running when the input ends.
    lookout: Lookout,
    input: BytesMut,
    /// How many bytes the last two reads have brought. The last alone may be the short rest of a long pipeline.
    last_reads: [usize; 2],
    requests: RequestReader,
    /// Requests that wait while the session is blocked, paused or over its quota.
    postponed: Vec<Vec<Bytes>>,
    quota: ConnectionQuota,
    share: FairShare,
    /// The span of the sampled command that the session is blocked by.
    blocked_span: Option<OpenSpan>,
    /// Why nothing more can be read, once everything before is answered.
    broken: Option<ProtocolError>,
    /// Whether the client has been told so, after its login.
    has_protocol_error: bool,
    /// The memory of a large request, until it is answered.
    reservation: Reservation,
    output: Output,
    /// Whether no more requests come: the client has said so, or the node stops.
    is_read: bool,
    /// Ends when the node stops. It is kept, because each new wait would join and leave a list that all connections share.
    stopped: Fuse<BoxFuture<'static, ()>>,
    /// Ends when the users change. It is kept for the same reason. In a set it is polled only when it was woken itself.
    users_changed: FuturesUnordered<BoxFuture<'static, ()>>,
}

struct Lookout {
    socket: Socket,
    departure: Departure,
    /// The connection's access, if the node is a member of a standby.
    standby_access: Option<Arc<Access>>,
}

impl Lookout {
    /// As [`Lookout::during`], for requests. In a standby, one that was admitted at a restore point may read a later point.
    /// So the connection ends before it takes a reply, if its user has lost rights meanwhile.
    async fn serving<T>(
        &self,
        mut requests: Pin<&mut impl Future<Output = io::Result<T>>>,
    ) -> io::Result<T> {
        let admitted = self.standby_access.as_deref().map(|it| (it, it.version()));
        let checked = poll_fn(|cx| match admitted {
            Some((access, version)) if access.version() != version && !access.is_valid() => {
                Poll::Ready(Err(io::Error::other(REVOKED)))
            }
            _ => requests.as_mut().poll(cx),
        });
        self.during(pin!(checked)).await
    }

    /// Runs commands to their end.
    async fn during<F: Future>(&self, mut commands: Pin<&mut F>) -> F::Output {
        if !self.departure.cancellation.is_cancelled() {
            tokio::select! {
                biased;
                output = &mut commands => return output,
                () = self.socket.input_ended() => {}
            }
            self.departure.announce();
        }
        commands.await
    }
}

impl Connection {
    pub(crate) fn new(
        service: &Arc<Service>,
        session: Session,
        stream: Stream,
        gate: Arc<FairGate>,
        mut stopped: watch::Receiver<bool>,
    ) -> Self {
        // Either way the port is closed.
        let stopped = async move { stopped.changed().await.unwrap_or_default() }.boxed().fuse();
        let socket = Socket::new(stream, service.request_memory.reservation());
        let (config, client) = (&service.config, session.client.clone());
        let cancellation = session.access.departure().clone();
        let departure = Departure { cancellation, batcher: session.batcher.clone() };
        client.departure.get_or_init(|| departure.clone());
        let standby_access = service.keyspace.is_standby().then(|| session.access.clone());
        Connection {
            users_changed: FuturesUnordered::from_iter([session.access.next_change().boxed()]),
            quota: ConnectionQuota::new(&session),
            share: FairShare::new(gate),
            lookout: Lookout { socket: socket.clone(), departure, standby_access },
            session,
            reader: socket.clone(),
            input: BytesMut::new(),
            last_reads: [0; 2],
            requests: RequestReader::default(),
            postponed: Vec::new(),
            blocked_span: None,
            broken: None,
            has_protocol_error: false,
            reservation: service.request_memory.reservation(),
            output: Output::new(
                socket,
                config.unread_bytes_max,
                config.unread_timeout,
                service.reply_memory.clone(),
                service.stats.open_connection(),
            )
            .counted_for(client, service.hub.limits.output.clone()),
            is_read: false,
            stopped,
        }
    }

    /// Serves the client until it goes, or has done what ends the connection.
    pub(crate) async fn serve(mut self) -> io::Result<()> {
        loop {
            if self.session.client.inbox.take_interrupt() {
                Box::pin(self.session.obey(&mut self.output)).await?;
            }
            self.session.end_writes();
            if !self.session.is_over && !self.session.may_go_on() {
                Box::pin(self.session.end_what_is_revoked(&mut self.output)).await?;
            }
            if !self.session.is_over && self.session.client.inbox.has_news() {
                Box::pin(self.session.push(&mut self.output)).await?;
            }
            if let Some(pause) = self.session.observer.pause.filter(|_| !self.session.is_over) {
                Box::pin(self.sit_out(pause)).await?;
                continue;
            }
            if self.session.blocked.is_some() {
                let span = self.blocked_span.take();
                Box::pin(spans::within(span.as_ref().map(OpenSpan::context), self.wait())).await?;
                self.end_or_keep(span);
                continue;
            }
            self.output.may_read_ahead = !self.session.is_over && self.session.may_ask();
            if !self.session.is_over && !self.output.is_full() {
                if let Some(arrived) = self.take_arrived() {
                    self.serve_arrived(arrived).await?;
                    continue;
                }
                if let Some(error) = self.broken.take() {
                    Box::pin(self.reject(error)).await?;
                    continue;
                }
            }
            self.session.subscriber.last_change = None;
            if self.session.wishes.is_replica {
                let Connection { session, reader, output, stopped, .. } = &mut self;
                return link::serve(session, reader, output, stopped.boxed()).boxed().await;
            }
            let is_over = self.session.is_over || self.is_read;
            if is_over && self.output.is_done() {
                return Box::pin(self.close()).await;
            }
            if is_over || self.output.is_full() {
                self.output.write_in_time().await?;
            } else {
                self.read().await?;
            }
        }
    }

    /// Executes requests that have arrived together, once it is their turn, unless their user is over its quota.
    async fn serve_arrived(&mut self, arrived: Arrived) -> io::Result<()> {
        let batch = self.quota.begin(&self.session, Some(&arrived));
        if let Some(batch) = batch.as_ref().filter(|it| it.meter.delay().is_some()) {
            self.postponed = arrived.into_requests();
            return Box::pin(self.await_quota(&batch.meter)).await;
        }
        let began = Instant::now();
        let operation = || Operation { system: "redis", service: "redis", method: arrived.name() };
        let span = self.session.service.spans.as_ref().and_then(|it| it.sample(None, operation));
        if let Some(entering) = self.share.enter(&self.session, &arrived) {
            let mut entering = pin!(entering);
            let ready = entering.as_mut().now_or_never();
            self.share.note_turn(ready.is_none());
            let permit = match ready {
                Some(permit) => permit,
                None => self.lookout.during(entering).await,
            };
            // `CLIENT KILL` may have been answered meanwhile, and no command begins after that.
            if self.session.client.is_killed() {
                self.session.is_over = true;
                return Ok(());
            }
            self.output.permit = Some(permit);
        }
        let earlier_bytes = quota::reply_bytes(&self.session);
        self.output.take_error();
        let Connection { session, output, lookout, .. } = self;
        self.postponed = match (span, arrived) {
            (None, Arrived::Run(run)) => {
                lookout.serving(pin!(session.serve_run(run, output))).await?
            }
            (None, Arrived::Requests(all)) => {
                lookout.serving(pin!(session.serve(all, output))).await?
            }
            // A shared batch belongs to no trace.
            (Some(span), all) => Box::pin(self.serve_sampled(all.into_requests(), span)).await?,
        };
        if let Some(permit) = self.output.permit.take() {
            let bytes = quota::reply_bytes(&self.session).saturating_sub(earlier_bytes);
            self.share.finish(permit, bytes as usize, self.output.take_error());
        }
        self.session.service.stats.durations.add(began.elapsed());
        if let Some(batch) = batch {
            batch.end(&self.session, &self.postponed);
        }
        self.follow_change()
    }

    /// Ends the connection. If a killed client's next request met a closed socket, the reset could destroy its last reply.
    async fn close(&mut self) -> io::Result<()> {
        self.output.end().await?;
        if self.session.client.is_killed() {
            let mut sink = tokio::io::sink();
            timeout(LINGER, tokio::io::copy(&mut self.reader, &mut sink)).await.ok().transpose()?;
        } else if self.has_protocol_error {
            let (began, mut dropped) = (Instant::now(), vec![0; READ_BYTES_BUSY]);
            while began.elapsed() < LONG_LINGER {
                let Ok(Ok(1..)) = timeout(LINGER, self.reader.read(&mut dropped)).await else {
                    break;
                };
            }
        }
        Ok(())
    }

    /// Waits until a pause may be over, or something else happens. The commands of a client that goes meanwhile are dropped.
    async fn sit_out(&mut self, pause: Pause) -> io::Result<()> {
        let (service, client) = (self.session.service.clone(), self.session.client.clone());
        let timeout = self.session.blocked.as_ref().and_then(|blocked| blocked.timeout_in_pause());
        let until = timeout.map_or(pause.until, |timeout| timeout.min(pause.until));
        let may_read = self.input.len() < READ_BYTES_BUSY;
        tokio::select! {
            read = self.read(), if may_read => read?,
            () = client.inbox.news() => {}
            _ = timeout_at(until, service.monitoring.pauses.changed(pause)) => self.session.set_pause(None),
        }
        self.session.is_over |= self.is_read;
        Ok(())
    }

    /// As [`Connection::sit_out`], for a user that is over its quota.
    async fn await_quota(&mut self, meter: &QuotaMeter) -> io::Result<()> {
        let (client, access) = (self.session.client.clone(), self.session.access.clone());
        let pool = self.reservation.pool().clone();
        let is_holder = self.reservation.bytes() > 0
            || self.session.holds_request_memory()
            || self.reader.holds_memory();
        let transfer = async {
            if self.input.len() < READ_BYTES_BUSY {
                return self.read().await;
            }
            tokio::select! {
                written = self.output.write(), if !self.output.is_done() => written?,
                () = &mut self.stopped => self.is_read = true,
                () = access.revoked() => {}
                () = client.inbox.news() => {}
                refusal = pool.evicts_stalled(), if is_holder => {
                    return self.refuse(no_memory(refusal)).await;
                }
            }
            Ok(())
        };
        client.about().is_paused = true;
        tokio::select! {
            transferred = transfer => transferred?,
            () = meter.unmuted() => {}
        }
        client.about().is_paused = false;
        self.session.is_over |= self.is_read;
        Ok(())
    }

    /// Reads what has arrived, without waiting. None if nothing has.
    fn read_now(&mut self) -> io::Result<Option<usize>> {
        let read =
            unconstrained(self.reader.read_buf(&mut self.input)).now_or_never().transpose()?;
        self.session.client.count_read(read.unwrap_or(0));
        Ok(read)
    }

    /// As [`Session::serve`]. Requests that have arrived together have one span, because they share their entries.
    async fn serve_sampled(
        &mut self,
        requests: Vec<Vec<Bytes>>,
        span: OpenSpan,
    ) -> io::Result<Vec<Vec<Bytes>>> {
        let span = span.with("quorate.batch", Attribute::Number(requests.len() as u64));
        let postponed = {
            let serving = pin!(self.session.serve(requests, &mut self.output));
            spans::within(Some(span.context()), self.lookout.serving(serving)).await?
        };
        self.end_or_keep(Some(span));
        Ok(postponed)
    }

    /// Ends a span, unless its command is blocked.
    fn end_or_keep(&mut self, span: Option<OpenSpan>) {
        match span {
            Some(span) if self.session.blocked.is_some() => {
                self.blocked_span = Some(span.may_wait(true));
            }
            Some(span) => span.end(self.output.take_error()),
            None => {}
        }
    }

    /// After a change of subscriptions, reads what has arrived meanwhile. Messages of other connections wait for that too.
    fn follow_change(&mut self) -> io::Result<()> {
        let subscriber = &mut self.session.subscriber;
        subscriber.last_change =
            subscriber.change.take().filter(|_| self.session.blocked.is_none());
        if subscriber.last_change.is_some() && self.input.len() < READ_BYTES {
            self.input.reserve(READ_BYTES);
            self.read_now()?;
        }
        Ok(())
    }

    /// Waits for what the session is blocked by. A client that goes meanwhile gets nothing.
    async fn wait(&mut self) -> io::Result<()> {
        // It outlasts the pushes. If each began another question to the shard, frequent pushes would let none be answered.
        let mut chance = Box::pin(self.session.chance());
        let (client, access) = (self.session.client.clone(), self.session.access.clone());
        let socket = self.reader.clone();
        while !self.is_read && !self.session.is_over {
            let may_read = self.input.len() < READ_BYTES_BUSY;
            let due = tokio::select! {
                // If the client has gone, an element that is there now is for another.
                biased;
                read = self.read(), if may_read => {
                    read?;
                    None
                }
                () = access.revoked(), if !may_read => None,
                refusal = async { Box::pin(socket.evicted()).await }, if !may_read => {
                    return Err(io::Error::other(refusal));
                }
                chance = &mut chance => Some(chance),
                () = client.inbox.news() => None,
            };
            if !self.session.may_go_on() || client.inbox.is_interrupted() {
                return Ok(());
            }
            if let Some(due) = due {
                drop(chance);
                let Some(due) = self.session.unless_paused(due) else { return Ok(()) };
                self.session.track_again();
                let batch = self.quota.begin(&self.session, None);
                self.lookout.serving(pin!(self.session.try_again(due, &mut self.output))).await?;
                if let Some(batch) = batch {
                    batch.end(&self.session, &[]);
                }
                return Ok(());
            }
            if !self.session.is_over && client.inbox.has_news() {
                self.session.push(&mut self.output).await?;
            }
        }
        self.session.is_over = true;
        self.session.stop_waiting(&mut self.output).await
    }

    /// The requests that are there, up to the limits of what is carried out together.
    fn take_arrived(&mut self) -> Option<Arrived> {
        if !self.postponed.is_empty() {
            return Some(Arrived::Requests(std::mem::take(&mut self.postponed)));
        }
        // A meter notes its user's debt when it first sees a quota, so an idle connection must not look yet.
        if self.input.is_empty() || self.broken.is_some() {
            return None;
        }
        let usual = Limits {
            strings_max: WORDS_MAX,
            string_bytes_max: self.session.service.value_bytes_max(),
            request_bytes_max: self.session.service.request_bytes_max(),
            skipped_bytes_max: SKIPPED_BYTES_MAX,
        };
        let (batch_max, session) = (self.quota.batch_max(&self.session), &self.session);
        if self.requests.is_between_requests() && session.takes_runs() && session.may_ask() {
            let count_max =
                self.share.run_max().min(batch_max.unwrap_or(usize::MAX)).min(TOGETHER_COMMANDS);
            let run = Run::take(&mut self.input, &usual, count_max, || session.takes_mixed_runs());
            if let Some(run) = run {
                return Some(Arrived::Run(run));
            }
        }
        let (mut found, mut bytes) = (Vec::with_capacity(USUAL_COMMANDS), 0);
        while found.len() < TOGETHER_COMMANDS && bytes < TOGETHER_BYTES && self.broken.is_none() {
            let may_ask = self.session.may_ask();
            let limits = if may_ask { &usual } else { &STRANGER_LIMITS };
            match self.requests.next(&mut self.input, limits) {
                Ok(Some(request)) => {
                    bytes += request.iter().map(Bytes::len).sum::<usize>();
                    found.push(request);
                }
                Ok(None) => break,
                Err(error) => self.broken = Some(error),
            }
            if !may_ask {
                // The limits change if this request logs the client in.
                break;
            }
            if batch_max.is_some_and(|max| quota::is_batch_full(&found, max)) {
                break;
            }
        }
        (!found.is_empty()).then_some(Arrived::Requests(found))
    }

    /// Answers bytes that are no request.
    async fn reject(&mut self, error: ProtocolError) -> io::Result<()> {
        if let ProtocolError::Skipped(name) = error {
            return self.session.refuse_skipped(name, &mut self.output).await;
        }
        (self.input, self.requests) = Default::default();
        self.reservation.shrink_to(0);
        self.has_protocol_error = self.session.may_ask();
        self.refuse(format!("ERR Protocol error: {error}")).await
    }

    /// Tells the client why nothing more is read from it.
    async fn refuse(&mut self, why: String) -> io::Result<()> {
        self.session.service.say_closed(&self.session.client, &why);
        self.session.is_over = true;
        self.session.client.counters.count_error(why.as_bytes());
        self.output.put(&Value::error(why), self.session.resp).await
    }

    /// Reads more, and meanwhile writes what the client takes.
    async fn read(&mut self) -> io::Result<()> {
        let kept = if self.postponed.is_empty() { 0 } else { self.reservation.bytes() };
        let needed = self.needed_memory().max(kept);
        if needed != self.reservation.bytes()
            && let Err(refusal) = Box::pin(self.reserve(needed)).await?
        {
            return self.refuse(no_memory(refusal)).await;
        }
        let is_busy = self.last_reads.iter().any(|read| *read >= READ_BYTES);
        let room = if is_busy { READ_BYTES_BUSY } else { READ_BYTES };
        if self.input.is_empty() && self.input.capacity() > room {
            self.input = BytesMut::new();
        }
        self.input.reserve(room);
        if self.session.access.is_broken()
            && self.input.is_empty()
            && self.postponed.is_empty()
            && self.requests.memory() == 0
        {
            // All that has arrived before the error is sent belongs to the same pipeline.
            match self.read_now()? {
                Some(1..) => return Ok(()),
                _ => self.session.access.end_pipeline(),
            }
        }
        let client = &self.session.client;
        client.set(Gauge::Input, self.input.len());
        client.set(Gauge::InputRoom, self.input.capacity() - self.input.len());
        client.set(Gauge::Arguments, self.requests.memory());
        let is_writing = !self.output.is_done();
        let expiry = self.session.access.expiry();
        let (pool, is_holder) =
            (self.reservation.pool(), needed > 0 || self.session.holds_request_memory());
        let read = tokio::select! {
            biased;
            written = self.output.write(), if is_writing => return written,
            read = self.reader.read_buf(&mut self.input) => read?,
            () = &mut self.stopped => 0,
            _ = self.users_changed.next() => {
                self.users_changed.push(self.session.access.next_change().boxed());
                return Ok(());
            }
            () = self.session.client.inbox.news() => return Ok(()),
            () = async { sleep_until(expiry).await }, if expiry.is_some() => return Ok(()),
            refusal = async { Box::pin(pool.evicts_stalled()).await }, if is_holder => {
                return self.refuse(no_memory(refusal)).await;
            }
        };
        self.is_read = read == 0;
        self.session.client.count_read(read);
        self.last_reads = [self.last_reads[1], read];
        Ok(())
    }

    /// The memory for the request that is arriving. A request that arrives in a few reads needs no reservation.
    fn needed_memory(&self) -> usize {
        if self.input.len() + self.requests.memory() <= 2 * READ_BYTES_BUSY {
            return 0;
        }
        let bytes = self.requests.memory() + self.input.len().max(self.requests.awaited_bytes());
        // The second copy is the entry of the log. A transaction reserves that itself.
        let copies = if self.session.is_in_transaction() { 1 } else { 2 };
        (copies * bytes).min(self.reservation.pool().bytes())
    }

    /// Sets the reservation. While it waits, nothing is read, and earlier replies are still written.
    async fn reserve(&mut self, bytes: usize) -> io::Result<Result<(), MemoryRefusal>> {
        if bytes < self.reservation.bytes() {
            // The rest of the input would keep the buffer of the answered request.
            self.input = BytesMut::from(&self.input[..]);
            self.reservation.shrink_to(bytes);
        }
        let patience =
            if self.session.holds_request_memory() { HOLDER_PATIENCE } else { MEMORY_WITHIN };
        let mut waiting = self.reservation.wait_for(bytes, patience);
        let reserved = loop {
            let is_writing = !self.output.is_done();
            tokio::select! {
                biased;
                reserved = &mut waiting => break reserved,
                written = self.output.write(), if is_writing => written?,
            }
        };
        if bytes > 0 && reserved.is_ok() {
            let missing = self.requests.awaited_bytes().saturating_sub(self.input.len());
            self.input.reserve(missing + READ_BYTES_BUSY);
        }
        Ok(reserved)
    }
}
