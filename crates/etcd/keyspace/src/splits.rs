//! Chooses where shards end, and has the directory changed.

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{KEY_BYTES_MAX, KeyRange, Revision};
use quorate_multiraft::directory::{Directory, RANGES_MAX};
use quorate_multiraft::layout::RANGE_LOOPS_LEVEL;
use quorate_multiraft::{load, recovery};
use quorate_root::error::Error;
use quorate_root::levels::RESERVATIONS;

use crate::KeyMap;
use crate::messages::Kind;
use crate::read::{ReadPoint, Scan};
use crate::tasks::{Task, View};

/// A sample has between so many keys and twice as many.
const SAMPLE: usize = 1024;

/// Who wants a split.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Operator,
    Cluster,
}

/// Puts the keys of root into so many shards, which get about the same number of keys.
pub(crate) async fn begin(task: &Task, shards: u32, replicas: u32) -> Result<(), Error> {
    if !(1..=RANGES_MAX).contains(&shards) {
        return Err(Error::Refused("so many shards; a keyspace begins with 1 to 64"));
    }
    task.view(true, Some(Vec::new())).await?.directory.check_unsharded().map_err(Error::Refused)?;
    let bounds = match dividers(task, &KeyRange::all(), shards as usize).await? {
        Some(bounds) => bounds,
        // There are too few keys to go by. Most keys begin with a printable character.
        None => (1..shards).map(|part| vec![(0x2f + part * 0x4c / shards) as u8].into()).collect(),
    };
    change_directory(task, |view| {
        let next = view.directory.first_ranges(&bounds, replicas, &view.members)?;
        // A running node cannot add range loops to its layout. Beside data clients, the cores belong to the data loops.
        let stays_beside_root = view.level.0 >= RANGE_LOOPS_LEVEL
            && (view.directory.has_event_loops() || task.config().has_data_clients);
        Ok(if view.level >= RESERVATIONS && !stays_beside_root {
            next.with_ranges_in_loops(task.config().event_loops)
        } else {
            next
        })
    })
    .await
}

/// Splits a shard in two. The split of a large one is only planned: see `halves.rs`.
pub(crate) async fn split(
    task: &Task,
    group: Option<GroupId>,
    at: Option<Bytes>,
    cause: Cause,
) -> Result<(), Error> {
    let at = match (group, at) {
        (_, Some(at)) if at.len() > KEY_BYTES_MAX => {
            return Err(Error::Refused("a split at so long a key"));
        }
        (_, Some(at)) => at,
        (Some(group), None) => {
            let directory = task.view(true, Some(Vec::new())).await?.directory;
            let range = directory.keys_of(group).ok_or(Error::Refused(
                "a change of a shard that does not exist; see quorate shards list",
            ))?;
            let middle = dividers(task, &range, 2).await?.and_then(|mut bounds| bounds.pop());
            middle.ok_or(Error::Refused(
                "a split of a shard with fewer than two keys, unless a key is named",
            ))?
        }
        (None, None) => return Err(Error::Refused("a split that names no shard and no key")),
    };
    let is_large = is_large(task, &at).await;
    change_directory(task, |view| {
        let next = if is_large && view.level >= RESERVATIONS {
            view.directory.plan_range_split(group, &at)?
        } else {
            let next = view.directory.split_range(group, &at, &view.members)?;
            if view.level.0 >= recovery::LEVEL { next.with_origins() } else { next }
        };
        let is_marked = cause == Cause::Cluster && view.level.0 >= load::LEVEL;
        Ok(if is_marked { next.with_automatic_range_split(&at) } else { next })
    })
    .await
}

/// Whether requests would wait too long for a copy of a key's shard.
async fn is_large(task: &Task, key: &Bytes) -> bool {
    let (directory, bytes_max) = (task.directory(), task.config().placement.split_directly_bytes);
    let shard = directory.ranges().iter().rfind(|shard| shard.start() <= key);
    let Some(shard) = shard.filter(|_| bytes_max < u64::MAX) else { return false };
    let reply = task.ask(shard.group(), Kind::Status(())).await;
    // A shard that does not answer serves no request that the copy could hold up.
    reply.is_ok_and(|reply| reply.is_some_and(|it| it.replica.bytes > bytes_max))
}

/// Makes the next directory again if another change came first.
pub(crate) async fn change_directory(
    task: &Task,
    next: impl Fn(&View) -> Result<Directory, &'static str>,
) -> Result<(), Error> {
    task.attempts(async |_| {
        let next = next(&task.view(true, Some(Vec::new())).await?).map_err(Error::Refused)?;
        match task.change_directory(next).await {
            Err(Error::Store(StoreError::DirectoryChanged)) => Err(StoreError::Conflict.into()),
            outcome => outcome,
        }
    })
    .await
}

/// Splits a shard in the middle of its keys and values, if each part has so many bytes of them. Returns whether it did. Old
/// versions don't count: a key that is written again and again is a matter for compaction.
pub(crate) async fn split_by_size(
    task: &Task,
    group: GroupId,
    bytes_min: u64,
) -> Result<bool, Error> {
    let Some(range) = task.directory().keys_of(group) else { return Ok(false) };
    let (sample, total) = sample(task, &range, true).await?;
    let middle = sample.into_iter().min_by_key(|(before, _)| before.abs_diff(total / 2));
    let Some((_, key)) =
        middle.filter(|(before, _)| (total - before).min(*before) >= bytes_min.max(1))
    else {
        return Ok(false);
    };
    split(task, Some(group), Some(key), Cause::Cluster).await.map(|()| true)
}

/// The keys that divide a range into so many parts with about as many keys each; none if it has too few.
async fn dividers(
    task: &Task,
    range: &KeyRange,
    parts: usize,
) -> Result<Option<Vec<Bytes>>, Error> {
    let sample = if parts > 1 { sample(task, range, false).await?.0 } else { Vec::new() };
    let divider = |part: usize| sample[part * sample.len() / parts].1.clone();
    Ok((parts == 1 || sample.len() >= parts).then(|| (1..parts).map(divider).collect()))
}

/// Keys that are evenly spread over a range, each with the weight of those before it; and the weight of all. A key weighs 1, or
/// as much as it has bytes with its value.
async fn sample(
    task: &Task,
    range: &KeyRange,
    is_by_size: bool,
) -> Result<(Vec<(u64, Bytes)>, u64), Error> {
    // The step between two kept keys doubles whenever there are too many.
    let (mut sample, mut step, mut total) = (Vec::<(u64, Bytes)>::new(), 1, 0);
    let mut scan = Scan::new(range, ReadPoint::exact(Revision::LAST));
    while let Some((kvs, _)) = scan.next(task, usize::MAX, !is_by_size).await? {
        for kv in kvs {
            if sample.last().is_none_or(|(before, _)| total >= before + step) {
                sample.push((total, Bytes::copy_from_slice(&kv.key)));
            }
            total += if is_by_size { (kv.key.len() + kv.value.len()) as u64 } else { 1 };
            if sample.len() == 2 * SAMPLE {
                sample = sample.into_iter().step_by(2).collect();
                step = (2 * step).max(total / SAMPLE as u64);
            }
        }
    }
    Ok((sample, total))
}
