//! The eventual keys of a standby's member. It runs no machine: it merges the keys of all members of its source into one
//! engine, and answers reads from a view of that engine.
//!
//! The engine never drops a tombstone, so records can be merged into it in any order. But a base may lack a tombstone that the
//! engine has not seen. So after a gap in any member's records, the engine is built again, as a restore builds it.

use std::sync::{Arc, Mutex};

use quorate_core::{UnixMillis, lock};
use quorate_duties::LocalNode;
use quorate_duties::standby::AwaitPoint;
use quorate_engine::{AnyEngine, AnyView, Engine, EngineError};
use quorate_eventual::{Record, Request, Response, Topology, import, read_view};
use quorate_multiraft::backup::ChunkStream;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::replay::GroupHistory;
use quorate_root::error::Error;

use crate::PrefixDirectory;
use crate::host::backup::{await_disk, batches, damaged};
use crate::host::topology;

/// The keys at the last whole restore point.
#[derive(Default)]
struct KeysAtPoint(Mutex<Option<Arc<(AnyView, Topology, UnixMillis)>>>);

/// Merges the state of one member.
///
/// # Errors
/// If the chunks cannot be read, are damaged, or cannot be written.
pub fn merge_state(
    engine: &mut AnyEngine,
    chunks: ChunkStream<'_>,
    pause: &dyn Fn(),
) -> Result<(), EngineError> {
    for batch in batches(chunks) {
        import(engine, batch?)?;
        await_disk(engine, pause)?;
    }
    Ok(())
}

/// Merges the records that follow the base of a history.
///
/// # Errors
/// As [`merge_state`].
pub fn merge_records(
    engine: &mut AnyEngine,
    history: &GroupHistory<'_>,
) -> Result<(), EngineError> {
    let mut index = history.base_index;
    while index < history.last_index {
        let mut elements = Vec::new();
        for entry in (history.entries_after)(index)? {
            elements.extend(Record::decode(entry.payload).map_err(|_| damaged())?.elements()?);
            index = index.next();
        }
        import(engine, elements)?;
        await_disk(engine, history.pause)?;
    }
    Ok(())
}

/// Has the node answer reads from an engine as it is now. It has the keys of a point with this directory and this time.
pub fn publish(node: &LocalNode, engine: &AnyEngine, directory: &Directory, time: UnixMillis) {
    let keys = directory.eventual().map(|it| Arc::new((engine.view(), topology(it), time)));
    *lock(&node.state::<KeysAtPoint>().0) = keys;
}

pub(crate) async fn read(node: &LocalNode, request: Request) -> Result<Response, Error> {
    // Between two points, the users may be those of the next one.
    node.call(AwaitPoint).await?;
    let keys = lock(&node.state::<KeysAtPoint>().0).clone().ok_or(Error::NoLeader)?;
    node.run_blocking(move || read_view(&keys.0, &keys.1, request, keys.2)).await
}
