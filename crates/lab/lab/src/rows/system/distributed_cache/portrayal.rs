//! A cache in plain sentences, and its nodes as they are drawn: the database, the cache and the application servers.

use quorate_core::{Input, NodeId};
use quorate_protocols::system::distributed_cache::{
    Cache, DistributedCache, Message, Request, Slot, Timer,
};
use quorate_sim::Describe;
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<DistributedCache> =
    Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<DistributedCache> {
    Describe {
        request: |request| match request {
            Request::Read(_) => "read".into(),
            Request::Write(op) => format!("write {:?}", op.value()).into(),
        },
        ..printed()
    }
}

fn draw(node: &DistributedCache) -> Vec<Fact> {
    let (role, name, value) = match node {
        DistributedCache::Database(value) => ("database", "stores", format!("{value:?}")),
        DistributedCache::Server(server) => ("server", "open requests", server.open().to_string()),
        DistributedCache::Cache(cache) => match cache.slot() {
            Slot::Empty => ("cache", "has", "nothing".to_owned()),
            Slot::Leased(_, op) => ("cache", "lease for", op.server.to_string()),
            Slot::Filled(value) if cache.is_dirty() => {
                ("cache", "has to store", format!("{value:?}"))
            }
            Slot::Filled(value) => ("cache", "has", format!("{value:?}")),
        },
    };
    vec![Fact::role(role), Fact::value(name, value)]
}

fn tell(moved: &Moved<'_, DistributedCache>) -> Option<String> {
    let me = moved.node;
    Some(match (moved.input, moved.before, moved.after) {
        (Input::Ask { request: Request::Read(_), .. }, ..) => {
            format!("{me} is to read, and asks the cache.")
        }
        (Input::Ask { request: Request::Write(op), .. }, ..) => {
            format!("{me} is to write {:?}, and turns to {}.", op.value(), moved.receivers())
        }
        (Input::Fire(Timer::Retry), ..) => format!("{me} repeats what is not answered yet."),
        (Input::Fire(Timer::Flush), ..) if moved.sent_to.is_empty() => {
            format!("{me} has nothing more to store.")
        }
        (Input::Fire(Timer::Flush), ..) => format!("{me} sends the database what was written."),
        (Input::Fire(Timer::Expire), DistributedCache::Cache(cache), _) => match cache.slot() {
            Slot::Filled(value) if cache.is_dirty() => {
                format!("{me} keeps {value:?} until it is stored.")
            }
            Slot::Filled(value) => format!("The entry {value:?} expires at {me}."),
            _ => format!("The lease expires at {me}."),
        },
        (
            Input::Deliver { from, message },
            DistributedCache::Cache(before),
            DistributedCache::Cache(after),
        ) => at_the_cache(me, *from, *message, before, after),
        (Input::Deliver { from, message }, _, DistributedCache::Database(value)) => match message {
            Message::Load(..) => format!("The database {me} reads {value:?} for {from}."),
            _ => format!("The database {me} takes a write of {from}, and has {value:?}."),
        },
        (Input::Deliver { message, .. }, before, after) => match message {
            Message::Wait(_) => format!("{me} will ask the cache again later."),
            _ if before == after => format!("{me} ignores an answer that it has had already."),
            Message::Hit(_, value) => format!("{me} answers {value:?}, from the cache."),
            Message::Lease(..) => format!("{me} has the lease, and asks the database."),
            Message::Loaded(_, _, value) => {
                format!("{me} answers {value:?}, and sets it in the cache.")
            }
            Message::Stored(..) => format!("{me} hears that the database has its write."),
            _ => format!("The cache confirms the write of {me}."),
        },
        _ => return None,
    })
}

fn at_the_cache(
    me: NodeId,
    from: NodeId,
    message: Message,
    before: &Cache,
    after: &Cache,
) -> String {
    match (message, after.slot()) {
        (Message::Get(_), Slot::Filled(value)) => format!("A hit: {me} has {value:?} for {from}."),
        (Message::Get(op), Slot::Leased(_, holder)) if holder == op => {
            format!("A miss: the read of {from} gets the lease from {me}.")
        }
        (Message::Get(_), _) => {
            format!("A miss, but the value is being loaded: {from} has to wait.")
        }
        (Message::Set(_, value), _) if before == after => {
            format!("{me} refuses {value:?} of {from}: that lease is over.")
        }
        (Message::Delete(_), _) => {
            format!("{me} deletes the entry for {from}, and ends any lease.")
        }
        (Message::Put(op), _) if after.is_dirty() => {
            format!("{me} acknowledges {:?}, which the database does not have yet.", op.value())
        }
        (Message::Put(op), _) => format!("{me} takes the write of {:?} from {from}.", op.value()),
        (_, Slot::Filled(value)) => format!("{me} caches {value:?}."),
        _ => format!("{me} does not cache an old answer of the database."),
    }
}
