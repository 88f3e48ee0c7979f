//! A member that reads partitions, with the consumer protocol or as an eager classic consumer, together with the API's handlers.

use bytes::Bytes;
use quorate_kafka_keyspace::groups::consumers::{
    Beat, JOINING, LEAVING, Names, PAUSED, PartitionId, PartitionIds, Standing, Topic,
};
use quorate_kafka_keyspace::groups::{
    Assignment, Command, Identity, Join, Joined, Membership, Protocol, Refusal, Reply, Sync,
};

use super::consumer::Next;

/// The number of partitions of the group's only topic, "t".
pub(super) const PARTITIONS: i32 = 7;
const TOPIC_ID: [u8; 16] = [1; 16];
/// How a classic subscription and a classic assignment begin and end: version 0, one topic, and no user data.
const PREFIX: &[u8] = b"\0\0\0\0\0\x01\0\x01t";
const SUFFIX: &[u8] = &[0xff; 4];
const SESSION_TIMEOUT_MS: u32 = 6_000;
const REBALANCE_TIMEOUT_MS: u32 = 4_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Classic,
    Dynamic,
    Static,
}

pub(super) struct Reader {
    pub(super) kind: Kind,
    /// The member's id is empty while it is outside the group.
    pub(super) membership: Membership,
    /// The partitions that it reads, in order.
    pub(super) reading: Vec<i32>,
    /// An assignment that it has not adopted yet.
    told: Option<Vec<i32>>,
    /// Whether the next heartbeat has all fields.
    is_full: bool,
    /// The heartbeat in flight, or the one that must be repeated as an entry.
    beat: Option<Beat>,
    next: Next,
}

impl Reader {
    pub(super) fn new(kind: Kind) -> Self {
        let who = Identity {
            member: String::new(),
            instance: (kind == Kind::Static).then(|| "static".into()),
        };
        let membership = Membership { who, generation: JOINING };
        Reader {
            kind,
            membership,
            reading: Vec::new(),
            told: None,
            is_full: true,
            beat: None,
            next: Next::Join,
        }
    }

    pub(super) fn is_outside(&self) -> bool {
        self.membership.who.member.is_empty()
    }

    /// Stops reading, and says so with the next heartbeat.
    pub(super) fn leave(&mut self, comes_back: bool) {
        if self.kind != Kind::Classic && self.membership.generation > JOINING {
            let pauses = comes_back && self.kind == Kind::Static;
            self.membership.generation = if pauses { PAUSED } else { LEAVING };
            (self.reading, self.told, self.beat) = (Vec::new(), None, None);
        }
    }

    /// `unique` was never given before. A slow member goes on reading what it should give up.
    pub(super) fn command(&mut self, unique: u64, is_slow: bool) -> Command {
        let is_new = self.is_outside();
        if is_new {
            self.membership.who.member = format!("member-{unique}");
        }
        if self.kind == Kind::Classic {
            return self.classic_command(is_new);
        }
        let beat = self.beat.take().unwrap_or_else(|| self.next_beat(unique, is_slow));
        self.beat = Some(beat.clone());
        Command::Beat(Box::new(beat))
    }

    /// Takes the reply to [`Reader::command`]; none if the request has failed.
    pub(super) fn on_reply(&mut self, reply: Option<Reply>) {
        let beat = self.beat.take();
        let is_joining = match self.kind {
            Kind::Classic => self.next == Next::Join,
            Kind::Dynamic | Kind::Static => self.membership.generation == JOINING,
        };
        match reply {
            Some(Reply::Standing(Standing { needs_entry: true, version, .. })) => {
                self.beat = beat.map(|it| Beat { version: Some(version), ..it });
            }
            Some(Reply::Standing(standing)) if standing.epoch > JOINING => {
                (self.membership.generation, self.is_full) = (standing.epoch, false);
                if let Some(assignment) = standing.assignment {
                    self.told = Some(assignment.all.iter().map(|it| it.index).collect());
                }
            }
            Some(Reply::Pending(())) if matches!(self.next, Next::Join | Next::AwaitJoin) => {
                self.next = Next::AwaitJoin
            }
            Some(Reply::Pending(())) => self.next = Next::AwaitAssignment,
            Some(Reply::Joined(joined)) => {
                (self.membership.generation, self.next) =
                    (joined.generation, Next::Sync(assign(&joined)));
            }
            Some(Reply::Assigned(assigned)) => {
                let numbers =
                    assigned.assignment.strip_prefix(PREFIX).and_then(|it| it.strip_suffix(SUFFIX));
                let numbers = numbers.unwrap_or_default().chunks(4).skip(1);
                self.reading = numbers.map(|it| i32::from(it[3])).collect();
                self.next = Next::Heartbeat;
            }
            Some(Reply::Done(())) => {}
            Some(Reply::Refused(Refusal::REBALANCE_IN_PROGRESS | Refusal::ILLEGAL_GENERATION)) => {
                self.next = Next::Join
            }
            None | Some(Reply::Refused(Refusal::COORDINATOR_LOAD_IN_PROGRESS)) if !is_joining => {
                self.is_full = true
            }
            // A failed join may still happen. With a new id for the next one, a removed member never comes back.
            _ => *self = Reader::new(self.kind),
        }
    }

    fn next_beat(&mut self, unique: u64, is_slow: bool) -> Beat {
        // A full heartbeat names what the member reads, so no older assignment may be adopted after it.
        if let Some(told) = self.told.take_if(|_| !is_slow || self.is_full) {
            (self.reading, self.is_full) = (told, true);
        }
        let topic = TOPIC_ID.into();
        let all = self.reading.iter().map(|&index| PartitionId { topic, index }).collect();
        Beat {
            membership: self.membership.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: self.is_full.then_some(REBALANCE_TIMEOUT_MS),
            names: self.is_full.then(|| Names { all: vec!["t".into()] }),
            assignor: (self.membership.generation == JOINING).then_some((unique % 2) as i32),
            owned: self.is_full.then_some(PartitionIds { all }),
            topics: vec![Topic {
                name: "t".into(),
                id: topic,
                partitions: PARTITIONS as u32,
                is_known: true,
            }],
            ..Beat::default()
        }
    }

    fn classic_command(&mut self, is_new: bool) -> Command {
        let membership = self.membership.clone();
        match &self.next {
            Next::Join => {
                self.reading.clear();
                let metadata = [PREFIX, SUFFIX].concat().into();
                Command::Join(Box::new(Join {
                    who: membership.who,
                    is_new,
                    session_timeout_ms: SESSION_TIMEOUT_MS,
                    rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                    protocol_type: "consumer".into(),
                    protocols: vec![Protocol { name: "roundrobin".into(), metadata }],
                    ..Join::default()
                }))
            }
            Next::AwaitJoin => Command::AwaitJoin(membership.who),
            Next::Sync(all) => {
                Command::Sync(Sync { membership, assignments: all.clone(), ..Sync::default() })
            }
            Next::AwaitAssignment => Command::AwaitAssignment(membership),
            Next::Heartbeat => Command::Heartbeat(membership),
        }
    }
}

/// What the leader of a classic generation assigns.
fn assign(joined: &Joined) -> Vec<Assignment> {
    let mut assignments = Vec::new();
    for (first, member) in joined.members.iter().enumerate() {
        let mut numbers = Vec::from_iter((0..PARTITIONS).skip(first).step_by(joined.members.len()));
        numbers.insert(0, numbers.len() as i32);
        let numbers = Vec::from_iter(numbers.into_iter().flat_map(i32::to_be_bytes));
        let assignment = Bytes::from([PREFIX, &numbers[..], SUFFIX].concat());
        assignments.push(Assignment { member: member.who.member.clone(), assignment });
    }
    assignments
}
