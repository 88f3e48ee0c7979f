//! A replicated log in plain sentences, and its nodes as they are drawn: the controller, the brokers and the clients.

use quorate_core::{Input, NodeId, SortedSet};
use quorate_protocols::system::replicated_log::{
    Broker, Client, Controller, Message, ReplicatedLog, Request, Response, Timer,
};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact, named};

use crate::portrayal::{Moved, Portrayal, aligned, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<ReplicatedLog> = Portrayal::new(tell, draw)
    .described(describe)
    .pictured(|_| aligned("epoch", "below the high watermark", "above it"));

type Step<'a> = Moved<'a, ReplicatedLog>;

fn describe() -> Describe<ReplicatedLog> {
    Describe {
        message: |message| match message {
            Message::Heartbeat(_) => (printed::<ReplicatedLog>().message)(message).routine(),
            Message::Assignment(group) => {
                let owner = group.owner.map_or("no owner".to_owned(), |owner| owner.to_string());
                format!("Assignment(g{}, {owner}, {})", group.generation, group.offset).into()
            }
            _ => (printed::<ReplicatedLog>().message)(message),
        },
        timer: |timer| {
            let label = (printed::<ReplicatedLog>().timer)(timer);
            if *timer == Timer::Tick { label.routine() } else { label }
        },
        request: |request| match request {
            Request::Produce(value) => format!("produce {value:?}").into(),
            Request::Subscribe => "subscribe".into(),
        },
        response: |response| match response {
            Response::Committed(value, offset) => format!("{value:?} is at offset {offset}").into(),
            Response::Subscribed => "subscribed".into(),
        },
        ..printed()
    }
}

fn draw(node: &ReplicatedLog) -> Vec<Fact> {
    match node {
        ReplicatedLog::Controller(controller) => vec![
            Fact::role("controller"),
            Fact::value("leader", controller.partition().leader),
            Fact::nodes("in sync", controller.partition().isr.iter().copied()),
            Fact::value("offset of the group", controller.group().offset),
        ],
        ReplicatedLog::Broker(broker) => {
            let entries = broker.log().iter().enumerate().map(|(offset, entry)| Entry {
                text: format!("{:?}", entry.value),
                group: entry.epoch.0.into(),
                is_firm: offset < broker.high_watermark(),
            });
            vec![
                Fact::role(if broker.leads() { "leader" } else { "follower" }),
                Fact::value("epoch", broker.partition().epoch.0),
                Fact::newest("log", 0, entries.collect()),
            ]
        }
        ReplicatedLog::Client(client) => {
            let mut facts =
                vec![Fact::role("client"), Fact::value("unacknowledged", client.unacknowledged())];
            facts.extend(client.position().map(|offset| Fact::value("consumes at", offset)));
            facts
        }
    }
}

fn tell(moved: &Step<'_>) -> Option<String> {
    use ReplicatedLog::{Broker, Client, Controller};
    match (moved.before, moved.after) {
        (Controller(before), Controller(after)) => of_controller(moved, before, after),
        (Broker(before), Broker(after)) => of_broker(moved, before, after),
        (Client(before), Client(after)) => of_client(moved, before, after),
        _ => None,
    }
}

fn in_sync(nodes: &SortedSet<NodeId>) -> String {
    named(&nodes.iter().copied().collect::<Vec<_>>())
}

fn of_controller(moved: &Step<'_>, before: &Controller, after: &Controller) -> Option<String> {
    let (me, partition, group) = (moved.node, after.partition(), after.group());
    Some(match moved.input {
        _ if partition.epoch > before.partition().epoch => format!(
            "{} is silent, so {me} elects {} for epoch {}.",
            before.partition().leader,
            partition.leader,
            partition.epoch.0
        ),
        Input::Fire(Timer::Session(node)) => format!("The session of {node} expires at {me}."),
        Input::Deliver { message: Message::AlterIsr(..), .. }
            if partition != before.partition() =>
        {
            format!("{me} agrees. In sync now: {}.", in_sync(&partition.isr))
        }
        Input::Deliver { from, message: Message::AlterIsr(..) } => {
            format!("{me} ignores the proposal of {from}: the partition has changed since.")
        }
        Input::Deliver { from, message: Message::Commit(..) } => match group.owner {
            owner if owner != before.group().owner => {
                format!("{me} assigns the partition to {from}, from offset {} on.", group.offset)
            }
            _ if group.offset > before.group().offset => {
                format!("{me} moves the offset of the group to {}.", group.offset)
            }
            owner if owner == Some(*from) => format!("{me} renews the session of {from}."),
            _ => format!("{me} ignores the commit of {from}, which does not own the partition."),
        },
        Input::Deliver { from, .. } if !moved.sent_to.is_empty() => {
            format!("{me} tells {from} of the changes to the partition.")
        }
        _ => return None,
    })
}

fn of_broker(moved: &Step<'_>, before: &Broker, after: &Broker) -> Option<String> {
    let (me, partition) = (moved.node, after.partition());
    let new = || listed(after.log().iter().skip(before.log().len()).map(|entry| entry.value));
    let has_grown = after.log().len() > before.log().len();
    let mut sentence = match moved.input {
        Input::Fire(Timer::Tick) if !after.leads() => {
            format!("{me} sends a heartbeat, and fetches from {} again.", partition.leader)
        }
        Input::Fire(Timer::Tick) if after.proposed().is_some() => {
            format!("{me} sends a heartbeat, and repeats its proposal.")
        }
        Input::Fire(Timer::Lag) => format!("A follower holds up a record at {me}."),
        Input::Deliver { from, message } => match message {
            Message::Metadata(_) => format!(
                "{me} learns that {} leads in epoch {}. In sync: {}.",
                partition.leader,
                partition.epoch.0,
                in_sync(&partition.isr)
            ),
            Message::Produce(..) if has_grown => {
                format!("{me} appends {} at offset {}.", new(), before.log().len())
            }
            Message::Produce(_, value) if after.log().iter().any(|it| it.value == *value) => {
                format!("{me} has {value:?} already, and does not append it again.")
            }
            Message::Produce(_, value) if after.leads() => {
                format!("{me} refuses {value:?}: an earlier record of {from} is missing.")
            }
            Message::Fetch(epoch, end) if after.leads() && *epoch == partition.epoch => {
                format!("{from} fetches at {me}: its log ends at offset {}.", end.offset)
            }
            Message::Records(..) if has_grown => {
                format!("{me} copies {}, and fetches again.", new())
            }
            Message::Diverges(..) if after.log().len() < before.log().len() => format!(
                "The log of {me} diverges from the leader's. It drops {}.",
                listed(before.log()[after.log().len()..].iter().map(|entry| entry.value))
            ),
            Message::Poll(offset) if moved.sent_to.is_empty() => {
                format!("{me} has nothing for {from} at offset {offset}.")
            }
            Message::Poll(offset) => format!("{me} sends {from} the record at offset {offset}."),
            _ => format!("{me} ignores a message of {from} that is out of date."),
        },
        _ => return None,
    };
    if let (None, Some(isr)) = (before.proposed(), after.proposed()) {
        sentence += &format!(" {me} proposes as in sync: {}.", in_sync(isr));
    }
    if after.leads() && after.high_watermark() > before.high_watermark() {
        sentence += &format!(" The high watermark rises to {}.", after.high_watermark());
    }
    Some(sentence)
}

fn of_client(moved: &Step<'_>, before: &Client, after: &Client) -> Option<String> {
    let me = moved.node;
    Some(match moved.input {
        Input::Ask { request: Request::Produce(value), .. } => {
            format!("{me} sends {value:?} to {}, with a sequence number.", moved.receivers())
        }
        Input::Ask { .. } => format!("{me} joins the consumer group."),
        Input::Fire(Timer::Tick) => format!("{me} sends a heartbeat, and repeats its requests."),
        Input::Fire(Timer::Process) => {
            format!("{me} has processed {:?}, and commits the next offset.", after.processed()?.1)
        }
        Input::Deliver { message, .. } => match (message, after.position()) {
            (Message::Metadata(partition), _) => {
                format!(
                    "{me} hears that {} leads in epoch {}.",
                    partition.leader, partition.epoch.0
                )
            }
            (Message::Ack(_, offset), _) if after.unacknowledged() < before.unacknowledged() => {
                format!("The record of {me} is acknowledged, at offset {offset}.")
            }
            (Message::Assignment(_), Some(offset)) => {
                format!("{me} owns the partition, and consumes at offset {offset}.")
            }
            (Message::Assignment(_), None) => format!("{me} does not own the partition."),
            (Message::Polled(_, value), _) if before != after => {
                format!("{me} begins to process {value:?}.")
            }
            _ => format!("{me} ignores an answer that it no longer waits for."),
        },
        _ => return None,
    })
}
