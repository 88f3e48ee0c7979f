//! A consumer together with the API's handlers: it joins, syncs, sends heartbeats and commits.

use bytes::Bytes;
use quorate_kafka_keyspace::groups::{
    Assignment, Command, Commit, Identity, Join, Leave, Membership, Offset, Partition, Protocol,
    Refusal, Reply, Sync,
};

/// The command that a consumer sends next.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Next {
    Join,
    AwaitJoin,
    Sync(Vec<Assignment>),
    AwaitAssignment,
    Heartbeat,
}

pub(super) struct Consumer {
    pub(super) membership: Membership,
    pub(super) next: Next,
    is_new: bool,
}

/// What the leader of a generation assigns to a member.
pub(super) fn assignment_of(who: &Identity, generation: i32) -> Bytes {
    format!("{} in {generation}", who.instance.as_ref().unwrap_or(&who.member)).into()
}

impl Consumer {
    pub(super) fn new(instance: Option<String>) -> Self {
        let who = Identity { member: String::new(), instance };
        Consumer { membership: Membership { who, generation: -1 }, next: Next::Join, is_new: true }
    }

    /// `unique` was never given before.
    pub(super) fn command(&mut self, unique: i64) -> Command {
        if self.is_new {
            self.membership.who.member = format!("member-{unique}");
        }
        let membership = self.membership.clone();
        match &self.next {
            Next::Join => Command::Join(Box::new(Join {
                who: membership.who,
                is_new: self.is_new,
                confirms_id: unique % 2 == 0,
                can_skip_assignment: unique % 3 == 0,
                session_timeout_ms: 6_000,
                rebalance_timeout_ms: 4_000,
                protocol_type: "test".into(),
                protocols: vec![Protocol { name: "any".into(), metadata: Bytes::new() }],
                ..Join::default()
            })),
            Next::AwaitJoin => Command::AwaitJoin(membership.who),
            Next::Sync(all) => {
                Command::Sync(Sync { membership, assignments: all.clone(), ..Sync::default() })
            }
            Next::AwaitAssignment => Command::AwaitAssignment(membership),
            Next::Heartbeat => Command::Heartbeat(membership),
        }
    }

    /// The offset's note says who committed it.
    pub(super) fn commit(&self, index: i32, offset: i64) -> Command {
        let Membership { who, generation } = &self.membership;
        let offsets = vec![Offset {
            partition: Partition { topic: "topic".into(), index },
            offset,
            leader_epoch: *generation,
            metadata: if who.instance.is_none() { who.member.clone() } else { String::new() },
            ..Offset::default()
        }];
        Command::Commit(Commit {
            membership: self.membership.clone(),
            offsets,
            ..Commit::default()
        })
    }

    pub(super) fn leave(&self) -> Command {
        Command::Leave(Leave { members: vec![self.membership.who.clone()] })
    }

    /// Takes the reply to [`Consumer::command`].
    pub(super) fn on_reply(&mut self, reply: Reply) {
        self.is_new = false;
        self.next = match reply {
            Reply::Pending(()) if matches!(self.next, Next::Join | Next::AwaitJoin) => {
                Next::AwaitJoin
            }
            Reply::Pending(()) => Next::AwaitAssignment,
            Reply::Joined(joined) => {
                self.membership.generation = joined.generation;
                let members = joined.members.into_iter().filter(|_| !joined.skips_assignment);
                let assign = |who: Identity| Assignment {
                    assignment: assignment_of(&who, joined.generation),
                    member: who.member,
                };
                Next::Sync(members.map(|it| assign(it.who)).collect())
            }
            Reply::Refused(refusal) => {
                self.is_new =
                    [Refusal::UNKNOWN_MEMBER_ID, Refusal::FENCED_INSTANCE_ID].contains(&refusal);
                Next::Join
            }
            _ => Next::Heartbeat,
        };
    }
}
