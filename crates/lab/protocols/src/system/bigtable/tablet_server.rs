//! A tablet server: it keeps its lock alive, loads the tablets that it is given, and serves their rows.

use std::collections::VecDeque;
use std::mem::take;

use quorate_core::{Input, NodeId, Out, SortedMap};

use super::{
    Bigtable, Change, Config, Epoch, Files, Message, Record, Request, Row, Session, Stamp, Table,
    Tablet, Timer,
};

/// A tablet in the memory of its server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Loaded {
    /// The assignment that it was loaded for.
    pub epoch: Epoch,
    /// The writes in the commit log from `memtable_start` on.
    pub memtable: Table,
    /// The memtable before it, while that is written as an SSTable.
    pub frozen: Option<Table>,
    /// The SSTables.
    pub sstables: Vec<Table>,
    memtable_start: u64,
    /// The position of the next write in the commit log.
    end: u64,
    /// The writes that are not logged yet, with their clients. The first is under way.
    queue: VecDeque<(NodeId, Row, Stamp)>,
}

/// A tablet server. Only the number of its session is on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TabletServer {
    /// Its session with the lock service.
    pub session: Session,
    /// The tablets whose files it waits for.
    pub loading: SortedMap<Tablet, Epoch>,
    /// The tablets that it has in memory.
    pub loaded: SortedMap<Tablet, Loaded>,
    /// The last attempt to renew the lock that was made, that has succeeded, and whose time is over.
    attempted: u64,
    renewed: u64,
    lapsed: u64,
}

impl Loaded {
    /// The newest write of a row, in the merged view of memtables and SSTables (section 5.3).
    fn read(&self, config: &Config, row: Row) -> Stamp {
        let frozen =
            self.frozen.iter().filter(|_| !config.mutants.has("skips_the_frozen_memtable"));
        let tables = self.sstables.iter().chain(frozen).chain([&self.memtable]);
        tables.filter_map(|table| table.get(&row)).max().copied().unwrap_or_default()
    }

    fn insert(&mut self, row: Row, stamp: Stamp) {
        let newest = self.memtable.entry(row).or_default();
        *newest = stamp.max(*newest);
    }

    /// Sends the first write of the queue to the commit log.
    fn log(&self, config: &Config, tablet: Tablet, out: &mut Out<'_, Bigtable>) {
        let Some(&(_, row, stamp)) = self.queue.front() else { return };
        out.send(
            config.file_system,
            Message::Change(tablet, self.epoch, Change::Log(self.end, row, stamp)),
        );
    }

    /// Sends the frozen memtable to the file system.
    fn compact(&self, config: &Config, tablet: Tablet, out: &mut Out<'_, Bigtable>) {
        let Some(frozen) = self.frozen.clone() else { return };
        let change = Change::Compact(self.memtable_start, frozen.into_iter().collect());
        out.send(config.file_system, Message::Change(tablet, self.epoch, change));
    }

    fn on_stored(
        &mut self,
        config: &Config,
        tablet: Tablet,
        (end, redo): (u64, u64),
        out: &mut Out<'_, Bigtable>,
    ) {
        if redo >= self.memtable_start {
            self.sstables.extend(self.frozen.take());
        }
        if end > self.end
            && let Some((client, row, stamp)) = self.queue.pop_front()
        {
            self.end += 1;
            self.insert(row, stamp);
            out.send(client, Message::Answer(Request::Write(row, stamp), stamp));
            self.log(config, tablet, out);
        }
        // Section 5.4, a minor compaction. Reads and writes go on meanwhile.
        if self.frozen.is_none() && self.end - self.memtable_start >= config.memtable_writes_max {
            (self.frozen, self.memtable_start) = (Some(take(&mut self.memtable)), self.end);
            self.compact(config, tablet, out);
        }
    }
}

impl TabletServer {
    /// Begins the session after `last`, without tablets. Attempts are numbered on, since their timers may still be set.
    pub(super) fn begin(
        config: &Config,
        last: Session,
        attempted: u64,
        out: &mut Out<'_, Bigtable>,
    ) -> Self {
        let session = Session(last.0 + 1);
        out.persist(Record::Began(session));
        let mut server = TabletServer { session, attempted, ..TabletServer::default() };
        server.on_tick(config, out);
        server
    }

    /// Whether it is sure, by its own clock, that it has its lock. Only then does it take requests.
    pub fn has_lock(&self) -> bool {
        self.renewed > self.lapsed
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<Bigtable>,
        out: &mut Out<'_, Bigtable>,
    ) {
        match input {
            Input::Fire(Timer::Tick) => self.on_tick(config, out),
            Input::Fire(Timer::Lapse(attempt)) if !config.mutants.has("serves_until_told") => {
                self.lapsed = self.lapsed.max(attempt);
            }
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            _ => {}
        }
    }

    fn on_tick(&mut self, config: &Config, out: &mut Out<'_, Bigtable>) {
        self.attempted += 1;
        out.send(config.lock_service, Message::KeepAlive(self.session, self.attempted));
        // The time runs from the request. The answer may be slow, and then says less than it seems to.
        if !config.mutants.has("counts_from_the_answer") {
            self.arm_lapse(config, self.attempted, out);
        }
        out.arm(Timer::Tick, config.lease / 3..config.lease / 3);
        for (tablet, epoch) in &self.loading {
            out.send(config.file_system, Message::Change(*tablet, *epoch, Change::Open));
        }
        for (tablet, loaded) in &self.loaded {
            loaded.log(config, *tablet, out);
            loaded.compact(config, *tablet, out);
        }
    }

    fn arm_lapse(&self, config: &Config, attempt: u64, out: &mut Out<'_, Bigtable>) {
        let lease = config.lease * 9 / 10;
        out.arm(Timer::Lapse(attempt), lease..lease);
    }

    fn on_message(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Out<'_, Bigtable>,
    ) {
        match message {
            Message::Held(session, attempt, tablets) if session == self.session => {
                if config.mutants.has("counts_from_the_answer") {
                    self.arm_lapse(config, attempt, out);
                }
                self.renewed = self.renewed.max(attempt);
                for (tablet, epoch) in tablets {
                    if !self.loaded.contains_key(&tablet)
                        && self.loading.insert(tablet, epoch).is_none()
                    {
                        out.send(config.file_system, Message::Change(tablet, epoch, Change::Open));
                    }
                }
            }
            // Section 5.2: a server whose file is gone ends itself. Here it also starts again.
            Message::Expired(session) if session == self.session => {
                *self = TabletServer::begin(config, session, self.attempted, out);
            }
            Message::Files(tablet, epoch, files) if self.loading.get(&tablet) == Some(&epoch) => {
                self.on_files(config, tablet, epoch, files);
            }
            Message::Stored(tablet, epoch, end, redo) => {
                if let Some(loaded) = self.loaded.get_mut(&tablet).filter(|it| it.epoch == epoch) {
                    loaded.on_stored(config, tablet, (end, redo), out);
                }
            }
            Message::Ask(request) if self.has_lock() => self.on_request(config, from, request, out),
            _ => {}
        }
    }

    /// Section 5.3: recovers a tablet from its SSTables, and from the commit log since the redo point.
    fn on_files(&mut self, config: &Config, tablet: Tablet, epoch: Epoch, files: Files) {
        let (end, Files { sstables, redo, log, .. }) = (files.end(), files);
        let mut loaded = Loaded { epoch, sstables, memtable_start: redo, end, ..Loaded::default() };
        if !config.mutants.has("skips_the_replay") {
            log.into_iter().for_each(|(row, stamp)| loaded.insert(row, stamp));
        }
        self.loading.remove(&tablet);
        self.loaded.insert(tablet, loaded);
    }

    fn on_request(
        &mut self,
        config: &Config,
        client: NodeId,
        request: Request,
        out: &mut Out<'_, Bigtable>,
    ) {
        let tablet = request.row().tablet();
        let Some(loaded) = self.loaded.get_mut(&tablet) else { return };
        match request {
            Request::Read(row, _) => {
                out.send(client, Message::Answer(request, loaded.read(config, row)))
            }
            Request::Write(row, stamp) if !loaded.queue.contains(&(client, row, stamp)) => {
                loaded.queue.push_back((client, row, stamp));
                if loaded.queue.len() == 1 {
                    loaded.log(config, tablet, out);
                }
                if config.mutants.has("answers_before_the_log") {
                    out.send(client, Message::Answer(request, stamp));
                }
            }
            Request::Write(..) => {}
        }
    }
}
