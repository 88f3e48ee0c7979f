//! The disks of one simulated node: the write-ahead log of production, the engines of its stores, and its partitions.
//!
//! A node whose log is found to be damaged is told that it has lost its memory. A log that is whole but too old looks
//! undamaged. What happens then depends on what Raft promises (`raft::memory`):
//!
//! - A wiped disk is detected by the members that have heard of the node, however often the node crashes before they tell
//!   it. So the node is not told, unless the judges see that some member has not heard of it ([`Word`]).
//! - A disk that was replaced by an older copy of itself, and one that wrote elsewhere, must be reported to the node: the
//!   copy may be from the node's last run, and then its peers know of no later one. Raft promises nothing for a loss that no
//!   member can detect, so here the node is always told.
//! - A disk that acknowledged its last sync and did not write is detected by a leader that knows what the node had
//!   acknowledged. The judges see whether there is one ([`Word::has_lost_end`]).

use std::cell::RefCell;
use std::rc::Rc;

use quorate_core::{NodeId, SortedSet};
use quorate_engine::MemoryDisk;
use quorate_keyspaces::exports::Volume;
use quorate_node::{Node, Record};
use quorate_sim::disk::{Damage, DiskFault, Loss, Recovery, Ruin, SimDisk, SyncEnd};
use quorate_sim::log_disk::LogDiskError;
use quorate_sim::{LogDisk, Rng, Version};
use quorate_storage::MemoryVfs;
use quorate_storage::log::LogOptions;

use crate::engine_disks::Disks;
use crate::kafka::files;
use crate::versions::{NodeRecords, Versions, Writer};

/// What the disks and the judges let each other know.
#[derive(Clone, Default)]
pub(crate) struct Word(Rc<RefCell<Known>>);

#[derive(Default)]
struct Known {
    /// The nodes that must be told that their disk has lost data.
    to_tell: SortedSet<NodeId>,
    /// The node whose disk was the last to lose the end of its log, if it has not been told.
    lost_end: Option<NodeId>,
    /// The nodes that get their other disk at their next crash.
    to_swap: SortedSet<NodeId>,
    /// The nodes whose disks are copied before their next write.
    to_copy: SortedSet<NodeId>,
    /// The nodes whose disks change places with that copy at their next crash.
    to_exchange: SortedSet<NodeId>,
}

impl Word {
    /// At its next boot the node is told.
    pub(crate) fn leave_for(&self, node: NodeId) {
        self.0.borrow_mut().to_tell.insert(node);
    }

    /// Whether the node has just booted without the end of its log.
    pub(crate) fn has_lost_end(&self, node: NodeId) -> bool {
        self.0.borrow().lost_end == Some(node)
    }

    /// At its next crash, the node's log and engines change places with a second set, which is empty at first. It is not told.
    pub(crate) fn swap_disk_of(&self, node: NodeId) {
        self.0.borrow_mut().to_swap.insert(node);
    }

    /// Takes a snapshot of all of a node's volumes.
    pub(crate) fn copy_disk_of(&self, node: NodeId) {
        self.0.borrow_mut().to_copy.insert(node);
    }

    /// At its next crash, the node's volumes change places with that snapshot. It is not told.
    pub(crate) fn exchange_disk_of(&self, node: NodeId) {
        self.0.borrow_mut().to_exchange.insert(node);
    }

    fn take_for(&self, node: NodeId) -> bool {
        self.0.borrow_mut().to_tell.remove(&node)
    }
}

/// A node's log, engines and partitions at one moment.
struct DiskImage(MemoryVfs, Disks, Option<MemoryVfs>);

/// All that a node has durably.
pub(crate) struct NodeDisk {
    node: NodeId,
    log: LogDisk<Node, NodeRecords>,
    /// The log and the engines that [`Word::swap_disk_of`] has taken out, or will put in.
    spare_log: LogDisk<Node, NodeRecords>,
    spare_engines: Option<Disks>,
    /// The snapshot of [`Word::copy_disk_of`], or the volumes that have made room for it.
    image: Option<DiskImage>,
    /// Whether the node boots from that snapshot next.
    is_exchanged: bool,
    writer: Writer,
    versions: Versions,
    engines: Disks,
    /// The engines of a new node.
    first_engines: Disks,
    has_shards: bool,
    /// What takes the place of the engines at the next crash.
    engines_to_be: Option<Disks>,
    /// The files of Kafka's partitions, if the node can have any.
    partitions: Option<MemoryVfs>,
    /// What takes their place at the next crash. They share the fate of the engines.
    partitions_to_be: Option<MemoryVfs>,
    /// What ruined the log last.
    ruin: Option<Ruin>,
    /// Whether the data directory bears the mark that memory is lost.
    is_marked: bool,
    word: Word,
    /// Whether the node was told, and has yet to write that it knows.
    is_told: bool,
    /// Whether faults are over. The node is not restarted any more to be told of a loss, so it is told at boot.
    is_healed: bool,
}

impl NodeDisk {
    pub(crate) fn new(
        node: NodeId,
        options: LogOptions,
        engines: Disks,
        word: Word,
        versions: Versions,
    ) -> Self {
        let writer = Writer::default();
        let [log, spare_log] = [options.clone(), options].map(|options| {
            let found = engines.clone();
            LogDisk::with_options(writer.records(versions.clone()), options, move || found.base())
        });
        NodeDisk {
            node,
            log,
            spare_log,
            spare_engines: None,
            image: None,
            is_exchanged: false,
            writer,
            versions,
            first_engines: engines.copy(),
            has_shards: false,
            engines,
            engines_to_be: None,
            partitions: None,
            partitions_to_be: None,
            ruin: None,
            is_marked: false,
            word,
            is_told: false,
            is_healed: false,
        }
    }

    /// For a node with shards. The judges see only whether root can detect a loss. So a wipe also takes the engines, which makes
    /// the shards learn of it from root, and the node is always told of a lost end of its log.
    pub(crate) fn with_shards(self, partitions: Option<MemoryVfs>) -> Self {
        NodeDisk { has_shards: true, partitions, ..self }
    }

    fn take_image(&self) -> DiskImage {
        DiskImage(
            self.log.image(),
            self.engines.copy(),
            self.partitions.as_ref().map(MemoryVfs::duplicate),
        )
    }

    fn copy_if_asked(&mut self) {
        if self.word.0.borrow_mut().to_copy.remove(&self.node) {
            self.image = Some(self.take_image());
        }
    }

    /// A node boots and finds this loss. Whether it is told of one that it cannot know by itself.
    fn is_to_be_told(&mut self, loss: Option<Loss>) -> bool {
        let has_word = self.word.take_for(self.node);
        match loss {
            // The log says so itself.
            Some(Loss::Known) => self.is_marked = true,
            Some(Loss::Unknown) => {
                let others_know = self.ruin == Some(Ruin::Wiped)
                    || (self.ruin == Some(Ruin::Phantom) && !self.is_healed && !self.has_shards);
                self.is_told |= has_word || !others_know;
            }
            None => self.is_told |= has_word,
        }
        let has_lost_end = loss == Some(Loss::Unknown) && self.ruin == Some(Ruin::Phantom);
        self.word.0.borrow_mut().lost_end = (has_lost_end && !self.is_told).then_some(self.node);
        self.is_told
    }
}

impl SimDisk<Node> for NodeDisk {
    type Error = LogDiskError;

    fn persist(&mut self, record: Record) -> Result<(), LogDiskError> {
        self.copy_if_asked();
        self.log.persist(record)
    }

    fn begin_sync(&mut self) -> Result<(), LogDiskError> {
        self.log.begin_sync()
    }

    fn end_sync(&mut self) -> Result<SyncEnd, LogDiskError> {
        let end = self.log.end_sync()?;
        // What a node writes first, and so with any sync, is that it has another incarnation.
        self.is_told &= !matches!(end, SyncEnd::Durable);
        Ok(end)
    }

    fn crash(&mut self, rng: &mut Rng) -> Damage {
        self.copy_if_asked();
        if self.word.0.borrow_mut().to_exchange.remove(&self.node)
            && let Some(DiskImage(log, engines, partitions)) = self.image.replace(self.take_image())
        {
            self.log.go_back_to(log);
            (self.engines_to_be, self.partitions_to_be, self.is_exchanged) =
                (Some(engines), partitions, true);
        }
        if self.word.0.borrow_mut().to_swap.remove(&self.node) {
            std::mem::swap(&mut self.log, &mut self.spare_log);
            let spare = self.spare_engines.replace(self.engines.copy());
            self.engines_to_be = Some(spare.unwrap_or_else(|| self.first_engines.copy()));
        }
        // The log opens again immediately, and so do the engines.
        if let Some(engines) = self.engines_to_be.take() {
            self.engines.replace_with(engines);
        }
        if let Some(disk) = &self.partitions {
            self.partitions_to_be.take().inspect(|other| disk.restore(other));
            files::crash(disk, rng);
        }
        self.log.crash(rng)
    }

    fn release(&mut self, before: u64) -> Result<(), LogDiskError> {
        self.log.release(before)
    }

    fn recover(&mut self) -> Result<Recovery<Node>, LogDiskError> {
        // A node doesn't start then, as in production.
        if self.engines.all().iter().any(MemoryDisk::is_failing) {
            return Ok(Recovery::Refused { why: "an engine cannot be read".to_owned() });
        }
        let mut recovery = self.log.recover()?;
        if let Recovery::Found { durable, loss, .. } = &mut recovery {
            if let Some(disk) = &self.partitions {
                files::open(disk, durable);
            }
            if std::mem::take(&mut self.is_exchanged) {
                *loss = None;
            }
            let is_to_be_told = self.is_to_be_told(*loss);
            let mut groups = self.engines.groups();
            groups.extend(durable.volumes_mut::<Volume>().into_iter().flat_map(|it| it.keys()));
            if self.is_marked {
                durable.lose_memory(&groups);
            }
            if is_to_be_told {
                // Its records don't show it: they are older than the loss. One may say that it knows of an earlier one.
                for group in groups {
                    durable.logs.groups.entry(group).or_default().memory_lost = true;
                }
            }
        }
        Ok(recovery)
    }

    fn write_as(&mut self, version: Version) {
        self.writer.be(version);
        self.versions.note(self.node, version);
    }

    fn afflict(&mut self, fault: DiskFault, rng: &mut Rng) {
        if let DiskFault::Ruin(ruin) = fault {
            self.ruin = Some(ruin);
            // Log and stores may share a disk, or not.
            let is_shared = rng.below(2) == 0;
            self.engines_to_be = match ruin {
                Ruin::OldCopy if is_shared => Some(self.engines.copy()),
                Ruin::Wiped if is_shared || self.has_shards => Some(self.first_engines.copy()),
                _ => None,
            };
            let disk = self.partitions.as_ref().filter(|_| self.engines_to_be.is_some());
            self.partitions_to_be = disk.map(|disk| match ruin {
                Ruin::OldCopy => disk.duplicate(),
                _ => MemoryVfs::new(),
            });
        }
        self.log.afflict(fault, rng);
    }

    fn heal(&mut self) {
        (self.engines_to_be, self.partitions_to_be) = (None, None);
        self.is_healed = true;
        self.log.heal();
    }

    fn regain(&mut self) -> Result<bool, LogDiskError> {
        let is_regained = self.log.regain()?;
        self.is_marked &= !is_regained;
        Ok(is_regained)
    }
}
