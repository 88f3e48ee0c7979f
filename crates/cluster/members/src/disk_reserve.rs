//! Keeps a reserve on the disk of the data directory.
//!
//! To free space takes space: tombstones are flushed, and files are rewritten before the old ones go. So the disk counts as full
//! while some is left, and deletions can still make room.
//!
//! The *data keyspaces*, which are all but etcd's, stop first. Root and etcd's shards may then borrow up to half of the reserve,
//! but no more than the data keyspaces occupy. So a disk that etcd's keys have filled keeps its whole reserve.

use std::sync::Arc;
use std::time::Duration;

use quorate_duties::disk_pressure::DiskPressure;
use quorate_duties::rest::Changing;
use quorate_duties::until;
use quorate_engine::DiskSpace;
use quorate_multiraft::care::DiskUsage;
use quorate_multiraft::directory::Kind;
use quorate_root::error::Error;

use crate::vitals::DiskCapacity;
use crate::{Hardware, LocalMember};

const CHECK_DISK_EVERY: Duration = Duration::from_millis(200);
/// The interval while the disk fills up near its reserve. The writes of one interval still get in.
const CHECK_FILLING_DISK_EVERY: Duration = Duration::from_millis(40);
/// The interval while the node writes nothing, and the disk has room. Only other programs can fill it then.
const CHECK_IDLE_DISK_EVERY: Duration = Duration::from_secs(1);
/// How long a check waits for a busy event loop, until it uses the last sizes.
const SIZES_WITHIN: Duration = Duration::from_millis(500);

/// What the replicas of a node say about their space.
#[derive(Clone, Copy, Default)]
struct ReplicaSpace {
    unflushed_bytes: u64,
    /// The size of the data keyspaces.
    data_bytes: u64,
    /// Whether the system has refused a write of any replica, and of root or an etcd shard.
    is_refused: bool,
    is_root_refused: bool,
}

/// The state of the reserve after a check.
#[derive(Clone, Copy, Default)]
struct Reserve {
    is_touched: bool,
    is_short_for_root: bool,
    stops_followers: bool,
    is_filling: bool,
    /// The free space once all is flushed.
    left_bytes: u64,
    /// The most of that since the reserve was touched.
    left_bytes_max: u64,
    /// What root may borrow. It does not fall while the reserve is touched: deleted data keeps its files for a moment.
    loan_bytes: u64,
    /// The free space after the last defragmentation since the reserve was touched.
    defragmented_left_bytes: Option<u64>,
}

/// Ends when the node has stopped.
pub(crate) async fn keep(local: LocalMember, hardware: Arc<dyn Hardware>) -> Result<(), Error> {
    let (mut space, mut reserve) = (ReplicaSpace::default(), Reserve::default());
    let (mut was_full, mut told) = (false, None);
    loop {
        if (was_full || local.node.is_changing(Changing::STORAGE))
            && let Some(usage) = local.node.timeout(SIZES_WITHIN, local.node.disk_usage()).await
        {
            space = ReplicaSpace::of(&usage?);
        }
        let measured = hardware.clone();
        // A disk that hangs must not stop the event loop.
        let disk = local.node.run_blocking(move || measured.disk_space()).await.ok().flatten();
        reserve = disk.map(|it| reserve.next(it, space)).unwrap_or_default();
        if local.node.take_defragmented() && reserve.is_touched {
            reserve.defragmented_left_bytes = Some(reserve.left_bytes);
        }
        let is_full = space.is_refused
            || reserve.is_touched
            || (was_full && local.node.mutants().has("stays_full"));
        if std::mem::replace(&mut was_full, is_full) != is_full {
            hardware.note_disk_full(is_full);
        }
        let is_root_full =
            reserve.is_short_for_root || space.is_root_refused || hardware.is_first_log_full();
        let pressure = DiskPressure {
            spares_root: local.node.is_disk_full() && !is_root_full,
            stops_followers: reserve.stops_followers,
        };
        let news = (pressure, local.node.loop_count());
        if told.replace(news) != Some(news) {
            local.node.set_disk_pressure(pressure);
        }
        let (free_bytes, size_bytes) = disk.map_or((0, 0), |it| (it.free_bytes, it.total_bytes));
        local.vitals.disk.send_replace(DiskCapacity {
            free_bytes,
            size_bytes,
            is_full: local.node.is_disk_full(),
        });
        let pause = if reserve.is_filling { CHECK_FILLING_DISK_EVERY } else { CHECK_DISK_EVERY };
        let has_room = !reserve.is_filling && !is_full && !local.node.is_disk_full();
        let rest = local.node.rest_if(has_room, pause, Changing::STORAGE);
        until(local.node.next_round(CHECK_IDLE_DISK_EVERY), rest).await;
    }
}

impl ReplicaSpace {
    fn of(usage: &DiskUsage) -> Self {
        let is_data = |kind: &Option<Kind>| !matches!(*kind, None | Some(Kind::RANGES));
        ReplicaSpace {
            unflushed_bytes: usage.unflushed_bytes,
            data_bytes: usage.bytes.iter().filter(|it| is_data(it.0)).map(|it| it.1).sum(),
            is_refused: !usage.refused.is_empty(),
            is_root_refused: !usage.refused.iter().all(is_data),
        }
    }
}

impl Reserve {
    fn next(self, disk: DiskSpace, space: ReplicaSpace) -> Self {
        let (reserve, left_bytes) =
            (disk.reserve_bytes(), disk.free_bytes.saturating_sub(space.unflushed_bytes));
        let margin = reserve / 16;
        // A disk that was below a mark must gain a little more, so that the state does not flap.
        let is_below =
            |mark: u64, was_below| left_bytes < mark + if was_below { margin } else { 0 };
        let is_filling = left_bytes < self.left_bytes.min(2 * reserve);
        if !is_below(reserve, self.is_touched) {
            return Reserve { is_filling, left_bytes, ..Reserve::default() };
        }
        let loan_bytes = space.data_bytes.max(self.loan_bytes).min(reserve / 2);
        let left_bytes_max = self.left_bytes_max.max(left_bytes);
        // Deletions reach a follower through its log. So it gets some room, also if another program has filled the disk.
        let followers_mark = (reserve / 4 * 3).min(left_bytes_max.saturating_sub(margin));
        // An operator defragments after deletions. A stopped follower must catch up to see those, even at the cost of puts.
        let catch_up_mark =
            self.defragmented_left_bytes.map_or(reserve, |left| (left / 2).max(reserve / 8));
        Reserve {
            is_touched: true,
            is_short_for_root: is_below(reserve - loan_bytes, self.is_short_for_root),
            stops_followers: left_bytes < followers_mark.min(catch_up_mark),
            is_filling,
            left_bytes,
            left_bytes_max,
            loan_bytes,
            defragmented_left_bytes: self.defragmented_left_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether data, followers and root are stopped after some checks. Sizes are in MiB, and 5 MiB are unflushed.
    fn stopped(total: u64, data: u64, free: &[u64]) -> [bool; 3] {
        let space = ReplicaSpace {
            unflushed_bytes: 5 << 20,
            data_bytes: data << 20,
            ..ReplicaSpace::default()
        };
        let disks =
            free.iter().map(|free| DiskSpace { free_bytes: free << 20, total_bytes: total << 20 });
        let reserve = disks.fold(Reserve::default(), |reserve, disk| reserve.next(disk, space));
        [reserve.is_touched, reserve.stops_followers, reserve.is_short_for_root]
    }

    #[test]
    fn a_disk_is_full_when_what_is_unflushed_would_touch_its_reserve() {
        assert_eq!(stopped(10_000, 0, &[265]), [false; 3]);
        assert_eq!(stopped(10_000, 0, &[260]), [true, false, true]);
        assert_eq!(stopped(10_000, 0, &[260, 265]), [true, false, true]);
        assert_eq!(stopped(400, 0, &[105]), [false; 3], "a small disk has a smaller reserve");
    }

    #[test]
    fn a_defragmentation_gives_stopped_followers_half_of_the_free_space() {
        let check = |reserve: Reserve, free: u64| {
            reserve.next(
                DiskSpace { free_bytes: free << 20, total_bytes: 10 << 30 },
                ReplicaSpace::default(),
            )
        };
        let mut reserve = check(check(Reserve::default(), 250), 190);
        assert!(reserve.stops_followers);
        reserve.defragmented_left_bytes = Some(reserve.left_bytes);
        assert_eq!([100, 90].map(|free| check(reserve, free).stops_followers), [false, true]);
        assert_eq!(check(reserve, 300).defragmented_left_bytes, None);
    }

    #[test]
    fn data_keyspaces_stop_before_their_followers_and_those_before_root() {
        assert_eq!(stopped(10_000, 9_000, &[260]), [true, false, false]);
        assert_eq!(stopped(10_000, 9_000, &[260, 190]), [true, true, false]);
        assert_eq!(stopped(10_000, 9_000, &[260, 130]), [true; 3]);
        assert_eq!(stopped(10_000, 9_000, &[900, 130]), [true, false, true]);
        assert_eq!(stopped(10_000, 9_000, &[260, 130, 280]), [false; 3]);
    }
}
