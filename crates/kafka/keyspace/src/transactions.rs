//! What a process needs to finish transactions. Their shards may be in several event loops, so no loop does that by itself.

use quorate_core::UnixMillis;
use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_groups::transactions::{Census, Ending, Participant, Ticket, Verdict};
use quorate_kafka_groups::{Command, Request};
use quorate_kafka_log as log;
use quorate_multiraft::EventLoop;
use quorate_multiraft::directory::Directory;

use super::KafkaRequest;

/// What the leaders of one event loop want done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unfinished {
    /// Their verdicts are to be [delivered](Delivery), and then each is [completed](Command::Complete).
    pub endings: Vec<Ending>,
    /// Their coordinators are to be [asked](Command::Inquire), and a verdict is delivered to the participant.
    pub doubts: Vec<(Ticket, Participant)>,
    /// The numbers for metrics.
    pub census: Census,
}

/// How a verdict, or a question about one, reaches a participant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// By a request to this event loop of any node. It has arrived once the answer [says so](super::KafkaResponse::is_settled).
    Ask(EventLoop, Box<KafkaRequest>),
    /// Its topic was deleted.
    Needless,
    /// The directory is too old to say.
    NotYet,
}

impl Delivery {
    /// The way to a participant by a directory, which may be old. `at` is this node's steady time.
    pub fn of(verdict: Verdict, to: &Participant, directory: &Directory, at: UnixMillis) -> Self {
        Self::new((log::Routed::Settle(verdict), Command::Settle(verdict)), to, directory, at)
    }

    /// The same for the question which verdict it [has stored](super::KafkaResponse::recalled). The cluster must have the level
    /// [`KAFKA_VERDICTS`](quorate_root::levels::KAFKA_VERDICTS).
    pub fn of_recall(
        ticket: Ticket,
        to: &Participant,
        directory: &Directory,
        at: UnixMillis,
    ) -> Self {
        Self::new((log::Routed::Recall(ticket), Command::Recall(ticket)), to, directory, at)
    }

    fn new(
        (for_partition, for_groups): (log::Routed, Command),
        to: &Participant,
        directory: &Directory,
        at: UnixMillis,
    ) -> Self {
        let shards = match to.is_partition() {
            false => directory.coordinators(),
            true => match directory.topics().find(|it| it.serial == to.serial) {
                Some(topic) => &topic.shards[..],
                None if directory.topics_created() >= to.serial => return Delivery::Needless,
                None => return Delivery::NotYet,
            },
        };
        let Some(shard) = shards.get(to.index as usize) else { return Delivery::NotYet };
        let request = if to.is_partition() {
            let request = log::Request::Routed(shard.group(), for_partition);
            KafkaRequest::Partition { request, at }
        } else {
            KafkaRequest::Coordinator(Request::for_shard(to.index, for_groups))
        };
        Delivery::Ask(directory.event_loop_of(shard), Box::new(request))
    }
}

impl KafkaRequest {
    /// The verdict that it delivers to a participant.
    pub fn verdict_mut(&mut self) -> Option<&mut Verdict> {
        match self {
            KafkaRequest::Partition {
                request: log::Request::Routed(_, log::Routed::Settle(verdict)),
                ..
            }
            | KafkaRequest::Coordinator(Request { command: Command::Settle(verdict), .. }) => {
                Some(verdict)
            }
            _ => None,
        }
    }
}
