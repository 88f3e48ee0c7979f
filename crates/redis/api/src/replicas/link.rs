//! The connection of one replica, from `PSYNC` or `SYNC` on.
//!
//! The outboxes begin before the cut of the file, and the cut tells where each stood. So the file and the stream have each
//! change exactly once. Whatever goes wrong closes the connection, and the replica asks for a new file.

use std::convert::Infallible;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_core::SortedMap;
use quorate_rdb::write::Dialect;
use quorate_redis::Slot;
use quorate_redis::capture::{Capture, Page};
use quorate_redis::number::parse_integer;
use quorate_redis::replication::{Gap, Item, Sequencer};
use quorate_redis_duties::ExportCut;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::commands::{self, Commands};
use super::outboxes::{Cursor, Outboxes};
use super::{Replica, Stage};
use crate::access::{Access, REVOKED};
use crate::clients::Client;
use crate::export::{ExportSink, RdbCut, ReplicaFile, random_name};
use crate::output::Output;
use crate::resp::request::{Limits, RequestReader};
use crate::resp::value::{Resp, Value};
use crate::service::Service;
use crate::session::state::{Session, Wishes};
use crate::settings::dialect;
use crate::settings::output_limits::ClientClass;
use crate::socket::Socket;

/// The pause between two newlines while the file is prepared, and between two `PING`s after it.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(1);
const PING_EVERY: Duration = Duration::from_secs(10);
/// For how long the user's rights may be unknown.
const CONFIRM_WITHIN: Duration = Duration::from_secs(60);
/// For how long the end of a link waits for the shards to drop the outboxes.
const DETACH_WITHIN: Duration = Duration::from_secs(10);
/// The most bytes of a page, the fewest, and those of one page of each shard together.
const PAGE_BYTES_MAX: usize = 1 << 20;
const PAGE_BYTES_MIN: usize = 16 << 10;
const PAGES_BYTES: usize = 8 << 20;
/// The memory for unfinished transactions, even with the smallest budget.
const HELD_BYTES_MIN: usize = 256 << 20;
/// How many bytes of commands are collected before they are sent.
const CHUNK_BYTES: usize = 256 << 10;
/// A replica sends only acknowledgements.
const ACK_LIMITS: Limits = Limits {
    strings_max: 16,
    string_bytes_max: 256,
    request_bytes_max: 4096,
    skipped_bytes_max: 256,
};

/// The sending half of a link.
struct Sender<'a> {
    service: &'a Service,
    access: &'a Access,
    replica: &'a Replica,
    outboxes: Outboxes<'a>,
    output: &'a mut Output,
    commands: Commands,
    /// The offset behind the bytes that were written.
    offset: u64,
    /// The highest database that the file has named.
    last_database: u8,
    wishes: &'a Wishes,
}

/// A replica in the node's list. Dropping it takes the replica off the list, also if the task is aborted.
struct Listed<'a>(&'a Service, &'a Replica);

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.replicas.remove(self.1);
    }
}

/// Serves a replica until the link ends. `stopped` ends when the node stops.
pub(crate) async fn serve(
    session: &Session,
    reader: &mut Socket,
    output: &mut Output,
    stopped: BoxFuture<'_, ()>,
) -> io::Result<()> {
    let Session { service, access, client, wishes, .. } = session;
    let address = client.address().rsplit_once(':').map_or("", |(host, _)| host);
    let host = wishes.host.clone().unwrap_or_else(|| address.trim_matches(['[', ']']).into());
    // Feeds count their ids from 1.
    let id = getrandom::u64().map_err(other)? | 1 << 63;
    let replica = &*service.replicas.add(id, host, wishes.port);
    let listed = Listed(service, replica);
    client.about().is_replica = true;
    let (outboxes, offset) =
        (Outboxes { keyspace: &*service.keyspace, id }, replica.progress.borrow().sent);
    let dialect = if wishes.valkey_version.is_some() { Dialect::Valkey } else { Dialect::Redis };
    let commands = Commands::new(dialect);
    let last_database = service.replicas.last_database.load(Ordering::Relaxed);
    let patience = service.settings.replica_timeout();
    output.set_patience(patience);
    let mut sender = Sender {
        service,
        access,
        replica,
        outboxes,
        output,
        commands,
        offset,
        last_database,
        wishes,
    };
    let Err(why) = tokio::select! {
        ended = sender.run(dialect).boxed() => ended,
        ended = take_acknowledgements(reader, replica, session, patience).boxed() => ended,
        ended = watch_rights(access).boxed() => ended,
        () = killed(client) => Err(other("the client was killed")),
        () = stopped => Err(other("the node stops")),
    };
    drop(listed);
    if service.log_throttle.is_news(&why.to_string()) {
        tracing::warn!(replica = client.address(), %why, "closes the link of a Redis replica");
    }
    let closing = async { tokio::join!(output.end(), outboxes.detach()).0 };
    timeout(DETACH_WITHIN, closing).await?
}

impl Sender<'_> {
    async fn run(&mut self, dialect: Dialect) -> io::Result<Infallible> {
        let (service, outboxes) = (self.service, self.outboxes);
        let Ok(permit) = service.exports.try_acquire() else {
            return self.refuse("this node is sending two RDB files already".into()).await;
        };
        let limit = service.hub.limits.output.get().of(ClientClass::Replica);
        let bytes_max = if limit.hard_bytes == 0 { u64::MAX } else { limit.hard_bytes };
        self.prepare(outboxes.attach(bytes_max).boxed()).await?;
        let following = async {
            let positions = self.send_file(dialect).await?;
            drop(permit);
            self.send_changes(&positions).await
        };
        tokio::select! {
            ended = following => ended,
            why = outboxes.keep_leases().boxed() => Err(other(why)),
        }
    }

    /// Sends newlines during a step before the file. If the step fails, the replica is told why.
    async fn prepare<T>(&mut self, mut step: BoxFuture<'_, Result<T, String>>) -> io::Result<T> {
        loop {
            match timeout(KEEP_ALIVE_EVERY, &mut step).await {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(why)) => match self.refuse(why).await? {},
                Err(_) => self.write(b"\n".into()).await?,
            }
        }
    }

    async fn refuse(&mut self, why: String) -> io::Result<Infallible> {
        self.output.add(&Value::error(format!("ERR {why}")), Resp::V2);
        self.write(Vec::new()).await?;
        Err(other(why))
    }

    /// Returns where the outboxes stood at the file's cut, once the changes may follow.
    async fn send_file(&mut self, dialect: Dialect) -> io::Result<Vec<(Slot, u64)>> {
        let (service, id) = (self.service, self.replica.id);
        let taking = async move {
            let cut = RdbCut::take(service).await?;
            let positions = cut.read(move |cut| begin_at(cut, id)).await;
            Ok((cut, positions.map_err(|error| error.to_string())??))
        };
        let (cut, positions) = self.prepare(taking.boxed()).await?;
        // No server sends `SYNC` any more. Its file is mostly a backup, which any server should load.
        let file = (!self.wishes.is_sync)
            .then_some(ReplicaFile { dialect, last_database: self.last_database });
        if !self.wishes.takes_mark {
            let spooling = async move {
                let spooled = cut.spool_for_replica(file).await;
                spooled.map_err(|error| format!("the RDB file cannot be written to disk: {error}"))
            };
            let spooled = self.prepare(spooling.boxed()).await?;
            self.announce_file(&spooled.bytes.to_string()).await?;
            spooled.send_to(&mut ExportSink::Client(self.output)).await?;
            self.note_file_sent(&positions);
            return Ok(positions);
        }
        let mark = random_name()?;
        self.announce_file(&format!("EOF:{mark}")).await?;
        cut.write_for_replica(file, &mut ExportSink::Client(self.output)).await?;
        drop(cut);
        self.note_file_sent(&positions);
        self.write(mark.into()).await?;
        // The replica finds the mark only at the end of a read, so nothing may follow it until the first acknowledgement.
        let mut progress = self.replica.progress.subscribe();
        progress.wait_for(|it| it.stage == Stage::Online).await.map_err(other)?;
        Ok(positions)
    }

    /// Sends the reply to `PSYNC`, and the line that tells where the file ends.
    async fn announce_file(&mut self, end: &str) -> io::Result<()> {
        confirm_rights(self.access).await?;
        if !self.wishes.is_sync {
            // No other link has this id, so the replica never asks to go on with another link's stream.
            let (history, offset) = (random_name()?, self.offset);
            self.write(format!("+FULLRESYNC {history} {offset}\r\n").into()).await?;
        }
        self.replica.progress.send_modify(|it| it.stage = Stage::Sending);
        self.write(format!("${end}\r\n").into()).await
    }

    fn note_file_sent(&self, positions: &[(Slot, u64)]) {
        let is_never_acknowledged = self.wishes.is_sync && !self.wishes.takes_mark;
        let stage = if is_never_acknowledged { Stage::Online } else { Stage::Loading };
        self.replica.progress.send_modify(|it| {
            (it.stage, it.heard_at) = (stage, Instant::now());
            it.positions = positions.iter().copied().collect();
        });
    }

    async fn send_changes(&mut self, positions: &[(Slot, u64)]) -> io::Result<Infallible> {
        let page_bytes =
            (PAGES_BYTES / positions.len().max(1)).clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX);
        let held_bytes_max = self.service.request_memory.bytes().max(HELD_BYTES_MIN);
        let mut sequencer = Sequencer::new(positions, page_bytes);
        let mut memory = self.service.reply_memory.reservation();
        // None while the shard is being read.
        let mut cursors: SortedMap<Slot, Option<Cursor>> = SortedMap::new();
        let (outboxes, mut reads) = (self.outboxes, FuturesUnordered::new());
        let mut next_ping = Instant::now() + PING_EVERY;
        loop {
            for (shard, _) in sequencer.positions().filter(|(shard, _)| sequencer.wants(*shard)) {
                if let Some(cursor) = cursors.entry(shard).or_insert(Some(Cursor::default())).take()
                {
                    let page = outboxes.next_page(shard, cursor, page_bytes as u64);
                    reads.push(page.map(move |page| (shard, page)).boxed());
                }
            }
            let mut read = None;
            tokio::select! {
                Some(first) = reads.next() => read = Some(first),
                () = self.replica.wants_ack.notified() => self.commands.add(&[b"REPLCONF", b"GETACK", b"*"]),
                () = sleep_until(next_ping) => {
                    self.commands.add(&[b"PING"]);
                    next_ping = Instant::now() + PING_EVERY;
                }
            }
            while let Some((shard, page)) = read {
                let page = page.map_err(other)?;
                cursors.insert(shard, Some(Cursor::after(&page)));
                sequencer.add(shard, page).map_err(gap)?;
                read = reads.next().now_or_never().flatten();
            }
            if sequencer.held_bytes() > held_bytes_max {
                return Err(other(
                    "a transaction's changes need more than this node's memory budget",
                ));
            }
            memory.force(sequencer.held_bytes());
            self.send_round(sequencer.next_round().map_err(gap)?).await?;
            memory.shrink_to(sequencer.held_bytes());
            self.replica.progress.send_modify(|it| {
                (it.sent, it.positions) = (self.offset, sequencer.positions().collect());
            });
        }
    }

    /// Sends the commands that wait, and then a round as one transaction.
    async fn send_round(&mut self, round: Vec<Item>) -> io::Result<()> {
        let last =
            round.iter().filter_map(commands::last_database).max().filter(|_| !self.wishes.is_sync);
        if let Some(last) = last.filter(|it| it.is_further() && it.number() > self.last_database) {
            // A replica ignores a `SELECT` that fails, and would write to another database.
            let configured = u8::try_from(dialect::database_count() - 1).unwrap_or(u8::MAX);
            let last = configured.max(last.number());
            self.service.replicas.last_database.fetch_max(last, Ordering::Relaxed);
            return Err(other("a new file must show that the replica has more than 16 databases"));
        }
        if !round.is_empty() {
            // The changes were read before this check, so none that follows a revocation is sent.
            confirm_rights(self.access).await?;
            self.commands.add(&[b"MULTI"]);
            for item in round {
                self.send_item(&item).await?;
            }
            self.commands.add(&[b"EXEC"]);
        }
        self.flush().await
    }

    async fn send_item(&mut self, item: &Item) -> io::Result<()> {
        let Item::Key { database, key, edits, .. } = item else {
            self.commands.add_item(item).ok_or_else(|| other("a change cannot be read"))?;
            return self.flush_chunk().await;
        };
        // Each command has the key, so all together may be far longer than the item.
        for run in commands::runs(edits) {
            self.commands.add_run(*database, key, run);
            self.flush_chunk().await?;
        }
        Ok(())
    }

    async fn flush_chunk(&mut self) -> io::Result<()> {
        if self.commands.bytes.len() < CHUNK_BYTES { Ok(()) } else { self.flush().await }
    }

    async fn flush(&mut self) -> io::Result<()> {
        let bytes = std::mem::take(&mut self.commands.bytes);
        self.offset += bytes.len() as u64;
        self.write(bytes).await
    }

    /// Waits until the connection has taken the bytes.
    async fn write(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        ExportSink::Client(self.output).send(bytes).await
    }
}

/// Prepares a cut for a replica, and returns the number of the next change of each shard.
///
/// A replica removes no key by itself, and the shard's clock may be behind the cut's. So the file has the expired keys too.
fn begin_at(cut: &ExportCut, feed: u64) -> Result<Vec<(Slot, u64)>, String> {
    let mut positions = Vec::new();
    for view in &cut.shards {
        view.keep_expired();
        let shard = view.slots.first;
        let page =
            Page::from_reply(&view.read(&Capture::Read { shard, feed, bytes_max: 0 }.into())?);
        let outbox = page.and_then(|page| page.outbox).filter(|it| !it.has_overflowed);
        positions.push((shard, outbox.ok_or("a shard has dropped the replica's changes")?.next));
    }
    Ok(positions)
}

async fn take_acknowledgements(
    reader: &mut Socket,
    replica: &Replica,
    Session { client, wishes, .. }: &Session,
    patience: Duration,
) -> io::Result<Infallible> {
    let (mut input, mut requests) = (BytesMut::new(), RequestReader::default());
    loop {
        input.reserve(ACK_LIMITS.request_bytes_max);
        let Ok(read) = timeout(KEEP_ALIVE_EVERY, reader.read_buf(&mut input)).await else {
            let progress = replica.progress.borrow();
            let owes_ack = progress.stage == Stage::Loading
                || (progress.stage == Stage::Online && !wishes.is_sync);
            if owes_ack && progress.heard_at.elapsed() > patience {
                return Err(other("the replica is silent for longer than repl-timeout"));
            }
            continue;
        };
        let read @ 1.. = read? else { return Err(other("the replica has closed its connection")) };
        client.count_read(read);
        let mut offset = None;
        while let Some(request) = requests.next(&mut input, &ACK_LIMITS).map_err(other)? {
            if let [name, option, number, ..] = &request[..]
                && name.eq_ignore_ascii_case(b"replconf")
                && option.eq_ignore_ascii_case(b"ack")
            {
                offset = parse_integer(number).and_then(|it| u64::try_from(it).ok());
            }
        }
        replica.progress.send_modify(|it| {
            it.heard_at = Instant::now();
            if let (Some(offset), Stage::Loading | Stage::Online) = (offset, it.stage) {
                (it.acknowledged, it.stage) = (offset, Stage::Online);
            }
        });
    }
}

/// Waits until the node knows that the user still has its rights. That takes a while if root has lost its leader.
async fn confirm_rights(access: &Access) -> io::Result<()> {
    let began = Instant::now();
    while let Err(error) = access.confirm().await {
        if began.elapsed() > CONFIRM_WITHIN {
            return Err(other(error));
        }
        sleep(KEEP_ALIVE_EVERY).await;
    }
    Ok(())
}

/// Ends when the user has lost a right that it had at `PSYNC`.
async fn watch_rights(access: &Access) -> io::Result<Infallible> {
    while access.is_valid() {
        tokio::select! {
            () = access.next_change() => {}
            () = sleep(KEEP_ALIVE_EVERY) => {}
        }
    }
    Err(other(REVOKED))
}

async fn killed(client: &Client) {
    while !client.is_killed() {
        client.inbox.take_interrupt();
        client.inbox.clear();
        timeout(KEEP_ALIVE_EVERY, client.inbox.news()).await.ok();
    }
}

fn gap(Gap(why): Gap) -> io::Error {
    other(why)
}

fn other(why: impl ToString) -> io::Error {
    io::Error::other(why.to_string())
}
