//! The eventual keys of one node as chunks of a backup.
//!
//! The chunks, one after the other, are batches of encoded elements, each with its length in 4 bytes before it, the lowest first.
//! A chunk may end anywhere, since one element may be longer than a chunk.
//!
//! In the [`StateInfo`], `term` is the version of the node's ring, and `applied` is the same if the node has all its keys.
//! Earlier versions leave both 0.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use quorate_core::NodeId;
use quorate_engine::{AnyEngine, AnyView, Engine, EngineError};
use quorate_eventual::{Element, Ring};
use quorate_multiraft::backup::{CHUNK_BYTES, ChunkStream, Exported, StateInfo};
use quorate_multiraft::directory::Kind;
use quorate_multiraft::model::Export;

use super::{EventualHost, topology};
use crate::{EVENTUAL, EventualCatalog};

const LENGTH_BYTES: usize = 4;
/// No batch is longer: it ends with the element that fills a chunk.
const BATCH_BYTES_MAX: usize = 64 << 20;
/// How much a restore keeps in memory before it waits for the disk.
const UNFLUSHED_BYTES_MAX: u64 = 64 << 20;

struct Chunks {
    view: AnyView,
    at: Position,
}

#[derive(Clone, Default)]
struct Position {
    /// The last element that was read.
    after: Option<Bytes>,
    /// What is left of its batch.
    rest: Bytes,
}

impl EventualHost {
    /// None if the node has no engine, or cannot read it. An old copy is given only offline, where it may be all that is left.
    pub(super) fn export(&self) -> Option<Exported> {
        let machine = self
            .machine
            .as_ref()
            .filter(|it| !(self.is_active && it.is_old_copy()))
            .filter(|it| !it.failure().is_some_and(EngineError::is_damage))?;
        let (engine, version) = (machine.engine(), machine.topology().version);
        let bytes = engine.size().disk_bytes + engine.size().unflushed_bytes;
        let info = StateInfo {
            group: EVENTUAL.0,
            kind: Kind::GUEST.0.into(),
            term: version.max(1),
            applied: if machine.stats().is_complete { version } else { 0 },
            bytes,
            ..StateInfo::default()
        };
        Some(view_of(engine, info))
    }
}

impl Chunks {
    /// The position with the next batch; none after the last.
    fn next_batch(&self) -> Result<Option<Position>, EngineError> {
        let (mut batch, mut after) = (vec![0; LENGTH_BYTES], None);
        for element in quorate_eventual::export(&self.view, self.at.after.as_ref()) {
            let element = element?;
            element.encode(&mut batch);
            after = Some(element.position());
            if batch.len() >= CHUNK_BYTES {
                break;
            }
        }
        let length = (batch.len() - LENGTH_BYTES) as u32;
        batch[..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
        Ok(after.is_some().then(|| Position { after, rest: batch.into() }))
    }
}

impl Export for Chunks {
    type Position = Position;

    fn position(&self) -> Position {
        self.at.clone()
    }

    fn rewind(&mut self, position: Position) {
        self.at = position;
    }

    /// A backup reads until there is no chunk, so none is marked as the last.
    fn read(&mut self) -> Result<Option<(Bytes, bool)>, EngineError> {
        if self.at.rest.is_empty() {
            let Some(next) = self.next_batch()? else { return Ok(None) };
            self.at = next;
        }
        Ok(Some((self.at.rest.split_to(CHUNK_BYTES.min(self.at.rest.len())), false)))
    }
}

/// Fills an empty engine with the keys whose home a node of a new cluster is, from the states of all old members. `pause` is
/// called while the disk is behind. The engine is being flushed when this returns.
///
/// # Errors
/// If the chunks cannot be read, are damaged, or cannot be written.
pub fn restore<'a>(
    mut engine: AnyEngine,
    (keys, me): (&EventualCatalog, NodeId),
    states: &mut dyn Iterator<Item = ChunkStream<'a>>,
    pause: &dyn Fn(),
) -> Result<AnyEngine, EngineError> {
    let topology = topology(keys);
    let ring = Ring::new(&topology);
    let is_at_home = |it: &Element| {
        topology
            .prefix(it.prefix())
            .is_some_and(|prefix| ring.homes(&it.key(), prefix.quorums.n).contains(&me))
    };
    for batch in states.flat_map(batches) {
        quorate_eventual::import(&mut engine, batch?.into_iter().filter(is_at_home))?;
        await_disk(&mut engine, pause)?;
    }
    engine.flush();
    Ok(engine)
}

/// How many keys a restore of these states gives.
///
/// # Errors
/// If the chunks cannot be read, or are damaged.
pub fn count_keys<'a>(
    keys: &EventualCatalog,
    states: impl Iterator<Item = ChunkStream<'a>>,
) -> Result<u64, EngineError> {
    let topology = topology(keys);
    let elements = |batch: Result<Vec<Element>, EngineError>| match batch {
        Ok(batch) => {
            batch.into_iter().filter(|it| topology.prefix(it.prefix()).is_some()).map(Ok).collect()
        }
        Err(error) => vec![Err(error)],
    };
    quorate_eventual::count_keys(states.map(|it| batches(it).flat_map(elements)).collect())
}

pub(super) fn view_of(engine: &AnyEngine, info: StateInfo) -> Exported {
    Exported::new(
        info,
        Box::new(Chunks { view: engine.view(), at: Position::default() }),
        Arc::default(),
    )
}

pub(crate) fn await_disk(engine: &mut AnyEngine, pause: &dyn Fn()) -> Result<(), EngineError> {
    while engine.size().unflushed_bytes > UNFLUSHED_BYTES_MAX {
        engine.flush();
        engine.poll()?;
        pause();
    }
    Ok(())
}

/// The batches of a state. The caller stops at the first error.
pub(crate) fn batches(
    mut chunks: ChunkStream<'_>,
) -> impl Iterator<Item = Result<Vec<Element>, EngineError>> {
    let mut read = BytesMut::new();
    let mut next = move || loop {
        if let Some(batch) = take_batch(&mut read)? {
            return Ok(Some(batch));
        }
        match chunks.next().transpose()? {
            Some(chunk) => read.extend_from_slice(&chunk),
            None if read.is_empty() => return Ok(None),
            None => return Err(damaged()),
        }
    };
    std::iter::from_fn(move || next().transpose())
}

/// The elements of the first batch, if all of it is there.
fn take_batch(read: &mut BytesMut) -> Result<Option<Vec<Element>>, EngineError> {
    match read.first_chunk().map(|length| u32::from_le_bytes(*length) as usize) {
        Some(length) if length > BATCH_BYTES_MAX => Err(damaged()),
        Some(length) if read.len() >= LENGTH_BYTES + length => {
            read.advance(LENGTH_BYTES);
            Element::decode_all(read.split_to(length).freeze()).map(Some).map_err(|_| damaged())
        }
        _ => Ok(None),
    }
}

pub(crate) fn damaged() -> EngineError {
    EngineError::Io {
        action: "restore",
        what: "the eventual keys".into(),
        why: "they are damaged or cut short".into(),
    }
}
