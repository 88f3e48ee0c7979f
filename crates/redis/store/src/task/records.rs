//! What is stored of a task and of a queue. `wire/task.rs` has the bytes, and `store/task/queue.rs` the keys.

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::life::Life;
use super::limits::Limiter;
use super::{Rank, STEP_QUEUES_MAX, State, TaskRefusal};
use crate::command::UnixMillis;

/// A time that never comes.
pub(crate) const NEVER: UnixMillis = UnixMillis(u64::MAX);

/// A task without its payload and results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    /// See [`Rank::number`].
    pub(crate) number: u64,
    /// The bytes of the results of the steps that are done.
    pub(crate) result_bytes: u64,
    pub(crate) life: Life,
}

/// What a queue knows of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    /// One for each of [`State::ALL`]. That of the waiting tasks is lane 0.
    pub(crate) indexes: [Index; State::ALL.len()],
    /// The number of the next task.
    pub(crate) next_number: u64,
    /// The highest token so far. It counts when the queue comes to a shard whose own counter is lower.
    pub(crate) last_token: u64,
    /// The time of the latest change. If that is in the future, the shard's time was rewound.
    pub(crate) changed_at: UnixMillis,
    /// After a rewind: the id from which on tasks may still have times in the future.
    pub(crate) rewinding_from: Option<Bytes>,
    /// Whether the queue follows the rules of feature level 19. Only then is its `management` stored.
    pub(crate) is_managed: bool,
    pub(crate) management: Management,
    /// None until a task has a [flow](Life::flow). Only a managed queue has one.
    pub(crate) flow: Option<FlowIndexes>,
}

/// What only a managed queue has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Management {
    /// The lanes above 0 of the tasks without a step queue.
    pub(crate) lanes: Lanes,
    pub(crate) limiter: Limiter,
    pub(crate) tries_done: u64,
    pub(crate) tries_failed: u64,
}

/// The [lanes](Life::lane) that tasks have waited in, the highest first.
pub(crate) type Lanes = Vec<(u32, Index)>;

/// The sections that only a queue with workflows has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FlowIndexes {
    pub(crate) parked: Index,
    pub(crate) failing: Index,
    /// Each step queue that a task has named, by its [number](number_of_step_queue).
    pub(crate) step_queues: Vec<(u64, Lanes)>,
}

/// A part of a queue's index: the tasks in one state, or the waiting tasks of one [lane](Life::lane) of one step queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) state: State,
    pub(crate) lane: u32,
    /// See [`number_of_step_queue`].
    pub(crate) step_queue: u64,
}

/// Where a task is in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Listing {
    pub(crate) section: Section,
    pub(crate) rank: Rank,
    /// Its rank in [`Section::FAILING`], if it is there too.
    pub(crate) failing: Option<Rank>,
}

/// The tasks in one section. A removed entry is a tombstone in the engine, and the two ranks keep scans away from those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Index {
    pub(crate) count: u64,
    /// No entry is before it.
    pub(crate) floor: Rank,
    /// No entry after it was ever removed.
    pub(crate) last_removed: Rank,
}

/// A whole task, as it is exported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exported {
    /// See [`Head::last_token`].
    pub(crate) last_token: u64,
    pub(crate) record: Record,
    pub(crate) payload: Bytes,
    /// One for each step; empty where there is none.
    pub(crate) results: Vec<Bytes>,
}

impl Record {
    pub(crate) fn listing(&self) -> Listing {
        let life = &self.life;
        let section = match life.state {
            State::Waiting if life.present_wait().is_some() => Section::PARKED,
            State::Waiting => {
                Section::waiting(life.lane(), number_of_step_queue(&life.step_queue()))
            }
            state => Section::of(state),
        };
        let rank = |time| Rank { time, number: self.number };
        Listing { section, rank: rank(life.until), failing: life.failing_since().map(rank) }
    }
}

impl Listing {
    pub(crate) fn entries(self) -> impl Iterator<Item = (Section, Rank)> {
        let failing = self.failing.map(|rank| (Section::FAILING, rank));
        [(self.section, self.rank)].into_iter().chain(failing)
    }
}

/// A short form of a step queue's name, for the head and the index; 0 for no step queue.
pub(crate) fn number_of_step_queue(name: &[u8]) -> u64 {
    if name.is_empty() {
        return 0;
    }
    Sha256::digest(name)
        .iter()
        .take(8)
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
        .max(1)
}

impl Section {
    /// The sagas at a step that waits, by the end of that wait.
    pub(crate) const PARKED: Section = Section::waiting(31, 0);
    /// The sagas whose undo has failed for long. Each is in the section of its state too.
    pub(crate) const FAILING: Section = Section { state: State::Stuck, lane: 1, step_queue: 0 };

    pub(crate) const fn of(state: State) -> Self {
        Section { state, lane: 0, step_queue: 0 }
    }

    const fn waiting(lane: u32, step_queue: u64) -> Self {
        Section { state: State::Waiting, lane, step_queue }
    }
}

impl From<State> for Section {
    fn from(state: State) -> Self {
        Section::of(state)
    }
}

impl Head {
    /// All sections of a state.
    pub(crate) fn sections(&self, state: State) -> Vec<Section> {
        if state != State::Waiting {
            return vec![state.into()];
        }
        let mut sections = self.lanes(0);
        if let Some(flow) = &self.flow {
            sections.extend(flow.step_queues.iter().flat_map(|(number, _)| self.lanes(*number)));
            sections.push(Section::PARKED);
        }
        sections
    }

    /// The sections that a claim for a step queue searches, in order.
    pub(crate) fn lanes(&self, step_queue: u64) -> Vec<Section> {
        let lanes = self.stored_lanes(step_queue).iter().map(|(lane, _)| *lane);
        let lanes = lanes.chain((step_queue == 0).then_some(0));
        lanes.map(|lane| Section::waiting(lane, step_queue)).collect()
    }

    fn stored_lanes(&self, step_queue: u64) -> &[(u32, Index)] {
        if step_queue == 0 {
            return &self.management.lanes;
        }
        let mut step_queues = self.flow.iter().flat_map(|flow| &flow.step_queues);
        step_queues.find(|it| it.0 == step_queue).map_or(&[], |it| &it.1)
    }

    /// As [`Head::stored_lanes`]. It adds a step queue that is new.
    fn stored_lanes_mut(&mut self, step_queue: u64) -> &mut Lanes {
        if step_queue == 0 {
            return &mut self.management.lanes;
        }
        let step_queues = &mut self.flow.get_or_insert_default().step_queues;
        let place = step_queues.iter().position(|it| it.0 == step_queue).unwrap_or_else(|| {
            step_queues.push((step_queue, Lanes::new()));
            step_queues.len() - 1
        });
        &mut step_queues[place].1
    }

    /// Adds the step queues of a task. That is done with the task, because its later changes cannot be refused.
    pub(crate) fn add_step_queues(&mut self, life: &Life) -> Result<(), TaskRefusal> {
        for name in life.step_queues() {
            self.stored_lanes_mut(number_of_step_queue(name));
        }
        match self.flow.as_ref().map_or(0, |flow| flow.step_queues.len()) {
            ..=STEP_QUEUES_MAX => Ok(()),
            _ => Err(TaskRefusal::TooManyStepQueues),
        }
    }

    pub(crate) fn index(&self, section: Section) -> Index {
        let index = match section {
            Section::PARKED => self.flow.as_ref().map(|flow| flow.parked),
            Section::FAILING => self.flow.as_ref().map(|flow| flow.failing),
            Section { state, lane: 0, step_queue: 0 } => Some(self.indexes[state as usize]),
            Section { lane, step_queue, .. } => {
                self.stored_lanes(step_queue).iter().find(|it| it.0 == lane).map(|it| it.1)
            }
        };
        index.unwrap_or_default()
    }

    pub(crate) fn index_mut(&mut self, section: Section) -> &mut Index {
        match section {
            Section::PARKED => &mut self.flow.get_or_insert_default().parked,
            Section::FAILING => &mut self.flow.get_or_insert_default().failing,
            Section { state, lane: 0, step_queue: 0 } => &mut self.indexes[state as usize],
            Section { lane, step_queue, .. } => {
                let lanes = self.stored_lanes_mut(step_queue);
                let place = lanes.partition_point(|it| it.0 > lane);
                if lanes.get(place).is_none_or(|it| it.0 != lane) {
                    lanes.insert(place, (lane, Index::default()));
                }
                &mut lanes[place].1
            }
        }
    }

    /// How many tasks are stored in a state.
    pub(crate) fn count(&self, state: State) -> u64 {
        self.sections(state).into_iter().map(|it| self.index(it).count).fold(0, u64::saturating_add)
    }
}

impl Default for Index {
    fn default() -> Self {
        Index { count: 0, floor: Rank { time: NEVER, number: 0 }, last_removed: Rank::default() }
    }
}

impl Index {
    pub(crate) fn insert(&mut self, rank: Rank) {
        self.count += 1;
        self.floor = self.floor.min(rank);
    }

    pub(crate) fn remove(&mut self, rank: Rank) {
        self.count = self.count.saturating_sub(1);
        self.last_removed = self.last_removed.max(rank);
        if self.count == 0 {
            self.floor = Index::default().floor;
        }
    }

    /// Whether a scan from the floor may pass tombstones.
    pub(crate) fn has_gaps(&self) -> bool {
        self.last_removed > self.floor
    }
}

impl Rank {
    /// The first rank after a time.
    pub(crate) fn after(time: UnixMillis) -> Rank {
        Rank { time: time.after(1), number: 0 }
    }
}
