//! What the processes use, as Linux reports it. The nodes' own metrics could share the fault that is looked for.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::run::fleet::Fleet;

/// The name of each folder that has the write-ahead log of an event loop.
const WAL_FOLDER: &str = "log";
const MIB: f64 = (1 << 20) as f64;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gauge {
    /// The resident memory that no file backs, with what was swapped out, in MiB.
    Memory,
    /// The number of threads.
    Threads,
    /// The number of open files and sockets.
    Files,
    /// The disk space without the write-ahead logs, in MiB.
    Disk,
    /// The disk space of the largest write-ahead log, in MiB.
    Wal,
    /// The mean latency of an API without a fault, in milliseconds. It is computed from a history.
    MeanLatency,
    /// The 99th percentile of the same latencies.
    TailLatency,
}

/// One measurement.
#[derive(Clone, Debug)]
pub struct Reading {
    /// What is measured.
    pub gauge: Gauge,
    /// The node, the API, `standby`, `archive`, or `torture` for this process.
    pub subject: String,
    /// Whether it must level off. A restart or a wipe resets the other nodes, so their curves show no trend.
    pub is_judged: bool,
    /// The value, in the gauge's unit.
    pub value: f64,
}

/// Measures the nodes, the standby, the archive and this process. What cannot be read is left out.
pub(super) fn measure(fleet: &Fleet<'_>) -> Vec<Reading> {
    let mut readings = Vec::new();
    let mut add = |subject: &str, is_judged, pid: Option<u32>, folder: Option<&Path>| {
        let mut add = |gauge, value: Option<f64>| {
            if let Some(value) = value {
                readings.push(Reading { gauge, subject: subject.into(), is_judged, value });
            }
        };
        if let Some(pid) = pid {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            let swapped_kib = number_after(&status, "VmSwap:").unwrap_or(0.0);
            add(
                Gauge::Memory,
                number_after(&status, "RssAnon:").map(|kib| (kib + swapped_kib) / 1024.0),
            );
            add(Gauge::Threads, number_after(&status, "Threads:"));
            add(
                Gauge::Files,
                fs::read_dir(format!("/proc/{pid}/fd")).ok().map(|it| it.count() as f64),
            );
        }
        if let Some(folder) = folder {
            let mut wal_bytes = None;
            add(Gauge::Disk, Some(disk_bytes(folder, &mut wal_bytes) as f64 / MIB));
            add(Gauge::Wal, wal_bytes.map(|bytes| bytes as f64 / MIB));
        }
    };
    for node in fleet.all() {
        let is_lasting = node.0 < fleet.options.lasting_nodes();
        add(&node.to_string(), is_lasting, fleet.pid(node), Some(&fleet.folder(node)));
    }
    add("standby", true, fleet.pid(fleet.standby()), Some(&fleet.folder(fleet.standby())));
    add("archive", true, None, Some(&fleet.archive()));
    add("torture", false, Some(std::process::id()), None);
    readings
}

/// The number in the line that begins with `name`, as in a process's status or in a node's metrics.
pub(super) fn number_after(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// The space below a folder, without the write-ahead logs. `wal_bytes` gets the largest log. Files may vanish meanwhile.
fn disk_bytes(folder: &Path, wal_bytes: &mut Option<u64>) -> u64 {
    let mut sum = 0;
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        let below = if metadata.is_dir() { disk_bytes(&entry.path(), wal_bytes) } else { 0 };
        match entry.file_name() == WAL_FOLDER {
            true => *wal_bytes = Some(below.max(wal_bytes.unwrap_or(0))),
            false => sum += below + metadata.blocks() * 512,
        }
    }
    sum
}
