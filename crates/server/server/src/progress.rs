//! Runs the duty that [judges this member](quorate_members::progress), and ends a process whose disk hangs or whose data is gone.
//!
//! The duty has a thread of its own, which touches no disk. So it goes on while any event loop hangs, and its own delays are
//! pauses of the whole process.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use std::{fs, io, thread};

use nix::sys::socket::{Shutdown, shutdown};
use quorate_core::{NodeId, SortedSet};
use quorate_duties::table::CallTable;
use quorate_engine::DiskSpace;
use quorate_members::LocalMember;
use quorate_members::progress::{Ended, Machine, SAMPLE_EVERY, Sample};
use quorate_members::vitals::{DiskRoom, Vitals};
use quorate_runtime::{Metrics, Routes, log_output, run_as_task, tasks};
use tracing::error;

use crate::stand_in::StandIn;

const CHECK_DISKS_EVERY: Duration = Duration::from_secs(1);
/// A node that becomes a standby moves its own files after it has stopped. One check may overlap with that.
const MISSED_CHECKS_MAX: u32 = 2;

struct ThisMachine {
    metrics: Arc<Metrics>,
    routes: Routes,
    vitals: Vitals,
    stand_in: StandIn,
}

/// `dirs` are the data directory and the directory of the first log.
///
/// # Errors
/// If the system refuses a thread or a file.
pub(crate) fn start(
    member: &LocalMember,
    (metrics, routes): (Arc<Metrics>, Routes),
    dirs: [PathBuf; 2],
    stand_in: StandIn,
    services: &mut CallTable,
) -> io::Result<()> {
    member.serve_progress(services);
    let (local, machine) =
        (member.clone(), ThisMachine { metrics, routes, vitals: member.vitals.clone(), stand_in });
    let runtime = move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build_local(tokio::runtime::LocalOptions::default())
    };
    let (built, is_built) = std::sync::mpsc::channel();
    thread::Builder::new().name("progress".into()).spawn(move || {
        let runtime = match runtime() {
            Ok(runtime) => runtime,
            Err(error) => return drop(built.send(error)),
        };
        drop(built);
        let duty = async move { local.judge_progress(&machine).await };
        let ended = tasks::supervise("progress", || run_as_task(&runtime, duty));
        if let Ended::Hung(time) = ended {
            error!(
                seconds = time.as_secs(),
                "an event loop hangs in its disk, and the other members can do without this one, so this node ends; repair or \
                 replace the disk, and start the node again"
            );
            end_process();
        }
    })?;
    tasks::spawn("disk room", measure_disks(member.clone(), dirs));
    is_built.recv().map_or(Ok(()), Err)
}

impl Machine for ThisMachine {
    fn sample(&self) -> Sample {
        let room = *self.vitals.room.borrow();
        Sample {
            slowest_sync: self.metrics.take_slowest_sync(),
            blocked: self.metrics.watched_pulses.sample_blocked(SAMPLE_EVERY),
            lacks_inodes: room.lacks_inodes(),
            is_log_disk_full: room.is_log_disk_full(),
        }
    }

    fn waited_for(&self, peer: NodeId) -> Duration {
        Duration::from_micros(self.metrics.peer(peer).waited_micros.load(Relaxed))
    }

    fn tcp_segments(&self) -> Option<(u64, u64)> {
        // A line of names, and one of values: see proc_net(5).
        let text = fs::read_to_string("/proc/net/snmp").ok()?;
        let mut lines = text.lines().filter(|it| it.starts_with("Tcp:")).map(str::split_whitespace);
        let counters = lines.next()?.zip(lines.next()?);
        let value = |name| counters.clone().find(|it| it.0 == name)?.1.parse().ok();
        value("RetransSegs").zip(value("OutSegs"))
    }

    fn on_hung(&self) {
        self.stand_in.on_hung();
    }

    fn note_round_trip(&self, peer: NodeId, took: Duration) {
        self.metrics.peer(peer).round_trips.add(took);
    }

    fn route_around(&self, impaired: SortedSet<NodeId>, lossy_links: SortedSet<NodeId>) {
        self.routes.set_doubts(impaired, lossy_links);
    }
}

/// Ends when the node has stopped.
async fn measure_disks(LocalMember { node, vitals, .. }: LocalMember, dirs: [PathBuf; 2]) {
    // For how many checks the data has been missing; none until it was seen, because a standby's member has no identity.
    let mut missed = None;
    while node.status().await.is_ok() {
        let [data_dir, log_dir] = dirs.clone();
        let check = move || (room_of(&data_dir, &log_dir), is_gone(&data_dir, &log_dir));
        let Ok((room, is_gone)) = node.run_blocking(check).await else { return };
        vitals.room.send_replace(room);
        missed = if is_gone { missed.map(|it| it + 1) } else { Some(0) };
        if missed >= Some(MISSED_CHECKS_MAX) {
            error!(
                data_dir = %dirs[0].display(),
                "the data directory or the log's directory was deleted or moved, so this node ends; move it back, or replace this \
                 member's disk"
            );
            end_process();
        }
        node.next_round(CHECK_DISKS_EVERY).await;
    }
}

/// The open files of a deleted directory still take writes and syncs, so the node would acknowledge what no restart finds.
fn is_gone(data_dir: &Path, log_dir: &Path) -> bool {
    [&data_dir.join("IDENTITY"), log_dir].iter().any(|it| it.try_exists().is_ok_and(|is| !is))
}

fn room_of(data_dir: &Path, log_dir: &Path) -> DiskRoom {
    let inodes = |dir| {
        // A file system without a fixed number of inodes reports none.
        let found = rustix::fs::statvfs(dir).ok().filter(|it| it.f_files > 0)?;
        Some((found.f_favail, found.f_files))
    };
    let device = |dir| fs::metadata(dir).ok().map(|it| it.dev());
    let log = DiskSpace::at(log_dir).filter(|_| device(log_dir) != device(data_dir));
    let both = [data_dir, log_dir].into_iter().filter_map(inodes);
    DiskRoom {
        inodes: both.min_by_key(|(free, all)| u128::from(*free) * 1_000 / u128::from(*all)),
        log_bytes: log.map(|it| (it.free_bytes, it.total_bytes)),
    }
}

/// Ends as in a crash, because an orderly stop would wait for the disk.
fn end_process() -> ! {
    log_output::flush_all();
    // A thread that waits for a disk may not be killable. It would keep the sockets of the process open, and clients waiting.
    let files = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    for file in files.filter_map(|it| it.file_name().to_str()?.parse().ok()).filter(|it| *it > 2) {
        // This fails for a file that is no socket.
        let _ = shutdown(file, Shutdown::Both);
    }
    std::process::exit(1)
}
