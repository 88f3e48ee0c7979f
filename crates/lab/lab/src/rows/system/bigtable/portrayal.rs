//! The steps of Bigtable in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::system::bigtable::{
    Bigtable, Change, LockService, Message, Request, TabletServer, Timer,
};
use quorate_sim::Describe;
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Bigtable> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<Bigtable> {
    Describe {
        message: |message| {
            let label = (printed::<Bigtable>().message)(message);
            match message {
                Message::KeepAlive(..) | Message::Held(..) => label.routine(),
                Message::Change(tablet, _, change) => format!("{change:?} of {tablet:?}").into(),
                Message::Ask(request) => asked(*request).into(),
                Message::Answer(_, stamp) => format!("Answer({stamp:?})").into(),
                _ => label,
            }
        },
        request: |request| asked(*request).into(),
        ..printed()
    }
}

fn asked(request: Request) -> String {
    match request {
        Request::Write(row, stamp) => format!("write {stamp:?} to {row:?}"),
        Request::Read(row, _) => format!("read {row:?}"),
    }
}

fn draw(node: &Bigtable) -> Vec<Fact> {
    let (role, facts): (&str, Vec<Fact>) = match node {
        Bigtable::LockService(service) => {
            let at = |tablet| Some(format!("{tablet:?} at {}", service.server_of(tablet)?));
            let root = service.root.keys().copied().filter_map(at);
            ("lock service", root.map(|at| Fact::value("root", at)).collect())
        }
        Bigtable::FileSystem(files) => {
            let files =
                files.tablets.iter().map(|(tablet, files)| format!("{tablet:?}: {files:?}"));
            ("file system", files.map(|files| Fact::value("files", files)).collect())
        }
        Bigtable::Server(server) => {
            let role = if server.has_lock() { "tablet server" } else { "server without a lock" };
            let rows = server.loaded.values().flat_map(|loaded| loaded.memtable.keys());
            let tablets = Fact::value("has", listed(server.loaded.keys()));
            (role, vec![tablets, Fact::value("in memtables", listed(rows))])
        }
        Bigtable::Client(client) => {
            ("client", vec![Fact::value("open requests", client.waiting.len())])
        }
    };
    [Fact::role(role)].into_iter().chain(facts).collect()
}

fn tell(moved: &Moved<'_, Bigtable>) -> Option<String> {
    let (me, is_news) = (moved.node, moved.before != moved.after);
    Some(match (moved.before, moved.after, moved.input) {
        (Bigtable::Server(before), Bigtable::Server(after), _) => {
            told_server(moved, before, after)?
        }
        (
            Bigtable::LockService(before),
            Bigtable::LockService(after),
            Input::Deliver { from, message },
        ) => told_lock_service(me, (before, after), *from, message),
        (_, _, Input::Fire(Timer::Expire(server))) => {
            format!("The lock of {server} expires. Its tablets are unassigned.")
        }
        (
            _,
            Bigtable::FileSystem(after),
            Input::Deliver { from, message: Message::Change(tablet, epoch, change) },
        ) => {
            let is_fenced = after.tablets.get(tablet).is_some_and(|files| files.epoch > *epoch);
            match change {
                Change::Open if !is_fenced => format!("{me} sends {from} the files of {tablet:?}."),
                _ if !is_news && is_fenced => format!("{me} refuses {from}: {tablet:?} has moved."),
                Change::Log(_, row, stamp) if is_news => format!("{me} logs {stamp:?} of {row:?}."),
                Change::Compact(..) if is_news => {
                    format!("{me} stores an SSTable of {tablet:?}, and shortens the commit log.")
                }
                _ => format!("{me} has stored this already, and says so again."),
            }
        }
        (_, _, Input::Ask { request, .. }) => format!("{me} wants to {}.", asked(*request)),
        (_, _, Input::Fire(_)) => format!("{me} has no answer, and looks the tablet up again."),
        (_, _, Input::Deliver { message: Message::Located(tablet, server), .. }) => {
            format!("{me} learns that {tablet:?} is at {server}.")
        }
        (_, _, Input::Deliver { message: Message::Answer(request, stamp), .. }) => match request {
            _ if !is_news => format!("{me} has had this answer already."),
            Request::Write(row, _) => format!("{me} learns that {stamp:?} of {row:?} is durable."),
            Request::Read(row, _) => format!("{me} finds {stamp:?} in {row:?}."),
        },
        _ => return None,
    })
}

fn told_lock_service(
    me: NodeId,
    (before, after): (&LockService, &LockService),
    from: NodeId,
    message: &Message,
) -> String {
    let assigned = after.root.iter().find(|(tablet, now)| before.root.get(tablet) != Some(now));
    match (message, assigned) {
        (_, Some((tablet, _))) => format!("{from} has its lock, and {me} assigns it {tablet:?}."),
        (Message::Locate(tablet), _) if after.server_of(*tablet).is_some() => {
            format!("{me} looks {tablet:?} up in the root.")
        }
        (Message::KeepAlive(session, _), _)
            if after.locks.get(&from) == Some(&(*session, true)) =>
        {
            format!("{me} renews the lock of {from}.")
        }
        (Message::KeepAlive(session, _), _) => {
            format!("{me} tells {from} that {session:?} is over.")
        }
        _ => format!("{me} has no server for the tablet yet."),
    }
}

fn told_server(
    moved: &Moved<'_, Bigtable>,
    before: &TabletServer,
    after: &TabletServer,
) -> Option<String> {
    let (me, is_news) = (moved.node, before != after);
    let message = match moved.input {
        Input::Deliver { message, .. } => message,
        Input::Fire(Timer::Tick) => return Some(format!("{me} asks to keep its lock.")),
        Input::Fire(_) if before.has_lock() && !after.has_lock() => {
            return Some(format!("{me} could not renew its lock in time, and stops serving."));
        }
        _ => return None,
    };
    Some(match message {
        Message::Held(..) if before.loading != after.loading => {
            format!("{me} is given a tablet, and asks the file system for its files.")
        }
        Message::Held(..) if after.has_lock() => format!("{me} has its lock."),
        Message::Expired(_) if is_news => {
            format!(
                "{me} has lost its lock for good. It drops its tablets, and begins a new session."
            )
        }
        Message::Files(tablet, _, files) if is_news => {
            format!("{me} loads {tablet:?} and replays its commit log ({files:?}).")
        }
        Message::Ask(request) => match request {
            _ if !before.has_lock() || !before.loaded.contains_key(&request.row().tablet()) => {
                format!("{me} does not serve {:?}, and is silent.", request.row())
            }
            Request::Write(row, stamp) => format!("{me} has {stamp:?} of {row:?} logged first."),
            Request::Read(row, _) => format!("{me} reads {row:?} from its memtable and SSTables."),
        },
        Message::Stored(tablet, ..) if is_news => {
            let (old, new) = (before.loaded.get(tablet)?, after.loaded.get(tablet)?);
            if new.sstables.len() > old.sstables.len() {
                format!("{me} replaces the frozen memtable of {tablet:?} by its SSTable.")
            } else if new.frozen != old.frozen {
                format!(
                    "{me} acknowledges the write. The memtable is full: it is frozen, and compacted."
                )
            } else {
                format!("{me} puts the logged write into its memtable, and acknowledges it.")
            }
        }
        _ => format!("{me} has no use for this late message."),
    })
}
