//! What the replicas of a simulated node lie in. There are more of them as the node is given shards.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::Poll;

use quorate_core::{GroupId, Mutants, SortedMap};
use quorate_engine::{AnyEngine, Engine, EngineError, MemoryDisk, MemoryEngine};
use quorate_kv::request::{Command, Level, RaiseLevelRequest};
use quorate_kv::store::Store;
use quorate_node::{DEFAULT_GROUP, Durable, Fill, VolumeFactory};

/// The engines of one node. It is a handle: clones are of the same disks.
#[derive(Clone, Default)]
pub(crate) struct Disks(Rc<RefCell<Places>>);

/// What is on them.
#[derive(Clone, Default)]
struct Places {
    by_group: SortedMap<GroupId, ReplicaDisk>,
    /// The version of the directory that was followed last.
    followed: u64,
    /// Whether the node has since said that it follows an older one.
    is_behind: bool,
    /// How often the node asks in vain for an engine that was filled.
    delay: u32,
}

/// Where a replica of a group lies, if there is one.
#[derive(Clone, Default)]
struct ReplicaDisk {
    disk: Option<MemoryDisk>,
    has_tombstone: bool,
    /// Whether its engine was made in this run of the node, and has not been asked for since.
    is_made: bool,
    /// How often it is yet to be asked for in vain.
    delay_left: u32,
}

impl Disks {
    /// Empty ones for some groups.
    pub(crate) fn new(groups: &[GroupId]) -> Self {
        let empty = || ReplicaDisk { disk: Some(MemoryDisk::new()), ..ReplicaDisk::default() };
        let by_group = groups.iter().map(|group| (*group, empty())).collect();
        Disks(Rc::new(RefCell::new(Places { by_group, ..Places::default() })))
    }

    /// Those of a new node, whose cluster has a level.
    pub(crate) fn at_level(level: Level) -> Self {
        let root = MemoryDisk::new();
        let engine = AnyEngine::from(MemoryEngine::open(root.clone()));
        let mut store = Store::open(engine, Mutants::NONE).expect("an empty engine is a store");
        let raise = RaiseLevelRequest { level, term: 0, kept: Default::default() };
        store.apply(&Command::RaiseLevel(raise)).expect("a level can be raised");
        store.commit();
        let mut engine = store.into_engine();
        engine.flush();
        engine.poll().expect("memory can be written");
        let disks = Disks::default();
        let place = ReplicaDisk { disk: Some(root), ..ReplicaDisk::default() };
        disks.0.borrow_mut().by_group.insert(DEFAULT_GROUP, place);
        disks
    }

    /// Has the filling of a new engine take so many ticks more.
    pub(crate) fn slow_down(&self, ticks: u32) {
        self.0.borrow_mut().delay = ticks;
    }

    pub(crate) fn of(&self, group: GroupId) -> Option<MemoryDisk> {
        self.0.borrow().by_group.get(&group)?.disk.clone()
    }

    /// The groups that have an engine.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        let places = self.0.borrow();
        places
            .by_group
            .iter()
            .filter_map(|(group, place)| place.disk.as_ref().map(|_| *group))
            .collect()
    }

    /// Other disks with the same contents, and without an outage.
    pub(crate) fn copy(&self) -> Self {
        let mut places = self.0.borrow().clone();
        for place in places.by_group.values_mut() {
            place.disk =
                place.disk.as_ref().map(MemoryDisk::copy).inspect(|copy| copy.set_failing(false));
        }
        Disks(Rc::new(RefCell::new(places)))
    }

    pub(crate) fn replace_with(&self, other: Disks) {
        self.0.swap(&other.0);
    }

    /// Those that there are now.
    pub(crate) fn all(&self) -> Vec<MemoryDisk> {
        self.0.borrow().by_group.values().filter_map(|place| place.disk.clone()).collect()
    }

    /// What the node knows whose log is empty.
    pub(crate) fn base(&self) -> Durable {
        let mut disks = self.0.borrow_mut();
        disks.by_group.values_mut().for_each(|place| place.is_made = false);
        let open = |(group, place): (&GroupId, &ReplicaDisk)| {
            Some((*group, MemoryEngine::open(place.disk.clone()?).into()))
        };
        Durable::new(disks.by_group.iter().filter_map(open).collect()).with_factory(self.clone())
    }
}

impl VolumeFactory<AnyEngine> for Disks {
    /// As in the server, the engine is on the disk a look before the node gets it.
    fn create(
        &mut self,
        group: GroupId,
        fill: Fill<AnyEngine>,
    ) -> Poll<Result<AnyEngine, EngineError>> {
        let mut disks = self.0.borrow_mut();
        let Places { is_behind, delay, .. } = *disks;
        let place = disks.by_group.entry(group).or_default();
        assert!(!(is_behind && place.has_tombstone), "an old directory brings a replica back");
        if place.is_made && place.delay_left > 0 {
            place.delay_left -= 1;
            return Poll::Pending;
        }
        let engine =
            AnyEngine::from(MemoryEngine::open(place.disk.get_or_insert_default().clone()));
        if std::mem::take(&mut place.is_made) {
            return Poll::Ready(Ok(engine));
        }
        fill(engine)?;
        (place.is_made, place.delay_left) = (true, delay);
        Poll::Pending
    }

    fn remove(&mut self, group: GroupId, _: AnyEngine) {
        assert!(!self.0.borrow().is_behind, "an old directory takes a replica away");
        self.0
            .borrow_mut()
            .by_group
            .insert(group, ReplicaDisk { has_tombstone: true, ..ReplicaDisk::default() });
    }

    fn has_tombstone(&self, group: GroupId) -> bool {
        self.0.borrow().by_group.get(&group).is_some_and(|place| place.has_tombstone)
    }

    fn followed(&self) -> u64 {
        self.0.borrow().followed
    }

    fn follow(&mut self, version: u64) -> Result<(), EngineError> {
        let mut disks = self.0.borrow_mut();
        disks.is_behind = version < disks.followed;
        disks.followed = disks.followed.max(version);
        Ok(())
    }
}
