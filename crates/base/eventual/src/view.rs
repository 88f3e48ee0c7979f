//! Answers reads from one engine's view, without a machine or a quorum: for a standby.

use quorate_core::UnixMillis;
use quorate_engine::View;

use super::element::Epoch;
use super::scan::ScanTask;
use super::store::{Index, Reader};
use super::task::{KeyTask, Task};
use super::{Error, Request, Response, Topology};

/// How many elements a page has at most.
const PAGE_ELEMENTS: usize = 1024;

/// Answers a request that writes nothing, as of a time.
///
/// # Errors
/// As for a client of the machine. [`Error::NoPrefix`] also for any other request.
pub fn read_view(
    view: &impl View,
    topology: &Topology,
    request: Request,
    now: UnixMillis,
) -> Response {
    let mut task = match request {
        Request::Key { key, command, .. } if !command.is_write() => {
            let prefix = topology.prefix_of(&key).ok_or(Error::NoPrefix)?.id;
            let may_expire = topology.expiring.contains(&prefix);
            Task::Key(Box::new(KeyTask::new(prefix, key, command, may_expire)?))
        }
        Request::Scan { prefix, cursor, count } => Task::Scan(ScanTask::new(prefix, cursor, count)),
        _ => return Err(Error::NoPrefix),
    };
    loop {
        let spans = task.read(usize::MAX).0.spans;
        let page =
            Reader { engine: view, index: &mut Index::default() }.page(&spans, PAGE_ELEMENTS);
        let page = page.map_err(|error| Error::Storage(error.to_string()))?;
        if task.take(page, Epoch::default(), Some(now))?.is_read {
            return match &mut task {
                Task::Key(task) => task.reply(now),
                Task::Length(task) => task.reply(),
                Task::Scan(task) => Ok(task.reply()),
            };
        }
    }
}
