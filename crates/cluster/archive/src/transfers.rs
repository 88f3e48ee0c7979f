//! Writes the objects of an upload in parallel, within a limit of memory.
//!
//! A write of changes fails early, because the entries stay in memory and any replica can upload them later. A base would have to
//! begin again, so its writes are repeated. That wait has a limit, because the base's view keeps files on the disk.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_duties::{LocalNode, until};
use tokio::sync::{Mutex, Semaphore, oneshot};

use crate::member::MemberArchiver;
use crate::upload::{no_answer, time_for};
use crate::{ObjectStore, StoreError};

/// The bounds for the memory of each of the [`Lanes`].
const LANE_BYTES_MIN: usize = 4 << 20;
const LANE_BYTES_MAX: usize = 64 << 20;
/// An object counts as at least so much of its lane that only this many are in flight.
const WRITES_AT_ONCE: usize = 16;
/// A base is given up if the store has refused one of its objects for so long.
const BASE_WAITS_FOR: Duration = Duration::from_secs(120);
const SERIAL_FOR: Duration = Duration::from_secs(300);
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// A node's memory for objects in flight. Bases have their own, so one that waits holds up no changes.
#[derive(Clone)]
pub(crate) struct Lanes {
    bytes_each: usize,
    bases: Arc<Semaphore>,
    changes: Arc<Semaphore>,
    /// On a slow link, parallel writes may all time out. So their repetitions take turns, and for a while new writes do too.
    retry_turn: Arc<Mutex<()>>,
    serial_until: Duration,
}

/// The writes of one upload. Dropping this ends them.
pub(crate) struct Transfers<'a> {
    member: &'a MemberArchiver,
    store: Arc<dyn ObjectStore>,
    is_base: bool,
    in_flight: VecDeque<oneshot::Receiver<Result<(), StoreError>>>,
}

/// Gives the objects that a node is uploading a sixty-fourth of its memory budget.
pub fn limit_transfers(node: &LocalNode, budget_bytes: usize) {
    MemberArchiver::of(node).state().lanes = Lanes::new(budget_bytes / 128);
}

impl Lanes {
    fn new(bytes_each: usize) -> Self {
        let bytes_each = bytes_each.clamp(LANE_BYTES_MIN, LANE_BYTES_MAX);
        let lane = || Arc::new(Semaphore::new(bytes_each));
        Lanes {
            bytes_each,
            bases: lane(),
            changes: lane(),
            retry_turn: Arc::default(),
            serial_until: Duration::ZERO,
        }
    }
}

impl Default for Lanes {
    fn default() -> Self {
        Lanes::new(LANE_BYTES_MIN)
    }
}

impl<'a> Transfers<'a> {
    pub(crate) fn new(
        member: &'a MemberArchiver,
        store: Arc<dyn ObjectStore>,
        is_base: bool,
    ) -> Self {
        Transfers { member, store, is_base, in_flight: VecDeque::new() }
    }

    /// Waits for memory, and begins a write. Fails if an earlier write has failed.
    pub(crate) async fn begin(&mut self, name: String, content: Bytes) -> Result<(), StoreError> {
        let Lanes { bytes_each, bases, changes, serial_until, .. } =
            self.member.state().lanes.clone();
        let at_once = if self.member.node.uptime() < serial_until { 1 } else { WRITES_AT_ONCE };
        let share = content.len().clamp(bytes_each / at_once, bytes_each) as u32;
        let lane = if self.is_base { bases } else { changes };
        let memory = lane.acquire_many_owned(share).await.expect("no lane is ever closed");
        let mut outcome = Ok(());
        self.in_flight.retain_mut(|write| match write.try_recv() {
            Ok(Ok(())) => false,
            Ok(failed) => {
                outcome = failed;
                false
            }
            Err(_) => true,
        });
        outcome?;
        let (member, store, is_base) = (self.member.clone(), self.store.clone(), self.is_base);
        let (mut sender, receiver) = oneshot::channel();
        self.in_flight.push_back(receiver);
        self.member.node.spawn("archive transfer", async move {
            let written = write(&member, &*store, &name, content, is_base);
            if let Some(outcome) = until(sender.closed(), written).await {
                sender.send(outcome).ok();
            }
            drop(memory);
        });
        Ok(())
    }

    /// Waits until all objects are durable.
    pub(crate) async fn finish(&mut self) -> Result<(), StoreError> {
        while let Some(write) = self.in_flight.pop_front() {
            write.await.map_err(|_| no_answer())??;
        }
        Ok(())
    }
}

async fn write(
    member: &MemberArchiver,
    store: &dyn ObjectStore,
    name: &str,
    content: Bytes,
    is_base: bool,
) -> Result<(), StoreError> {
    let (node, mut pause) = (&member.node, PAUSE_MIN);
    let ends_at = node.uptime() + BASE_WAITS_FOR;
    let (limit, retry_turn) = (time_for(content.len()), member.state().lanes.retry_turn.clone());
    loop {
        let turn = if pause > PAUSE_MIN { Some(retry_turn.lock().await) } else { None };
        let is_overdue = node.uptime() >= ends_at && member.state().base_waits_for.is_some();
        let stored = match is_overdue && turn.is_some() {
            true => None,
            false => node.timeout(limit, store.put(name, content.clone())).await,
        };
        drop(turn);
        if stored.is_none() {
            member.state().lanes.serial_until = node.uptime() + SERIAL_FOR;
        }
        match stored.unwrap_or_else(|| Err(no_answer())) {
            Ok(()) => break,
            Err(_) if node.mutants().has("names_unwritten_objects") => break,
            Err(error @ StoreError::Unavailable(_)) if is_base && node.uptime() < ends_at => {
                member.state().base_waits_for = Some(error.to_string());
            }
            Err(error) => return Err(error),
        }
        node.sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
    let mut state = member.state();
    state.uploaded_bytes += content.len() as u64;
    state.base_waits_for = None;
    Ok(())
}
