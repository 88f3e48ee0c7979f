//! Memory, files and processor time of this process, as the system reports them.

use std::fs;
use std::sync::OnceLock;

/// Only the program knows its allocator.
static RETURN_FREED_MEMORY: OnceLock<fn()> = OnceLock::new();

/// The state of this process at one moment. A value is missing if the system doesn't report it.
#[derive(Clone, Debug, PartialEq)]
pub struct ProcessStats {
    /// Memory that is in RAM.
    pub resident_bytes: Option<i64>,
    /// The most that was ever in RAM.
    pub resident_peak_bytes: Option<i64>,
    /// All memory.
    pub virtual_bytes: Option<i64>,
    /// Files that are open.
    pub open_files: Option<i64>,
    /// How many files may be open.
    pub files_max: Option<i64>,
    /// Its times.
    pub times: Option<Times>,
}

/// In seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Times {
    /// For how long processors have worked for the process.
    pub worked: f64,
    /// The part of that in the kernel.
    pub in_system: f64,
    /// When the process started, since 1970.
    pub started: f64,
}

impl ProcessStats {
    /// Reads them from the system.
    pub fn read() -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
        let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
        let system = fs::read_to_string("/proc/stat").unwrap_or_default();
        let ticks_per_second = rustix::param::clock_ticks_per_second();
        // The look itself opens one.
        let open = fs::read_dir("/proc/self/fd").map(|files| files.count().saturating_sub(1));
        ProcessStats {
            resident_bytes: bytes_at(&status, "VmRSS:"),
            resident_peak_bytes: bytes_at(&status, "VmHWM:"),
            virtual_bytes: bytes_at(&status, "VmSize:"),
            open_files: open.ok().and_then(|open| i64::try_from(open).ok()),
            files_max: files_max(&limits),
            times: times(&stat, &system, ticks_per_second as f64),
        }
    }
}

/// The memory that is in RAM. This call is cheaper than [`ProcessStats::read`], which lists all open files.
pub fn resident_bytes() -> Option<i64> {
    let pages: i64 =
        fs::read_to_string("/proc/self/statm").ok()?.split(' ').nth(1)?.parse().ok()?;
    pages.checked_mul(rustix::param::page_size() as i64)
}

/// Sets what [`return_freed_memory`] calls. Only the first call counts.
pub fn return_freed_memory_by(function: fn()) {
    RETURN_FREED_MEMORY.get_or_init(|| function);
}

/// Returns all freed memory to the system, so that [`resident_bytes`] is only what is in use. It may take many milliseconds.
pub fn return_freed_memory() {
    if let Some(function) = RETURN_FREED_MEMORY.get() {
        function();
    }
}

/// For how many seconds processors have worked for the process. This call is cheaper than [`ProcessStats::read`].
pub fn worked_seconds() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // Only the start of the process depends on the time of the boot.
    Some(times(&stat, "btime 0", rustix::param::clock_ticks_per_second() as f64)?.worked)
}

/// A number of kilobytes in `/proc/self/status`.
fn bytes_at(status: &str, name: &str) -> Option<i64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: i64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1024)
}

/// The limit that is in force; it need not be a number.
fn files_max(limits: &str) -> Option<i64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// From `/proc/self/stat` and `/proc/stat`.
fn times(stat: &str, system: &str, ticks_per_second: f64) -> Option<Times> {
    // The second field is the program's name, in brackets, and may hold anything.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
    let booted: f64 =
        system.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()?;
    Some(Times {
        worked: (ticks(14)? + ticks(15)?) / ticks_per_second,
        in_system: ticks(15)? / ticks_per_second,
        started: booted + ticks(22)? / ticks_per_second,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_system_says_is_read_field_by_field() {
        let status = "VmPeak:\t  900 kB\nVmSize:\t  800 kB\nVmRSS:\t   12 kB\n";
        assert_eq!(bytes_at(status, "VmRSS:"), Some(12 * 1024));
        let limits = "Max processes   5  6  processes\nMax open files  1024   4096   files\n";
        assert_eq!(files_max(limits), Some(1024));
        assert_eq!(files_max("Max open files  unlimited  unlimited  files\n"), None);
        let stat = "7 (a ) name) S 1 7 7 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 9 0 3000 9 9";
        let system = "cpu 1 2 3\nbtime 1000\n";
        assert_eq!(
            times(stat, system, 100.0),
            Some(Times { worked: 2.0, in_system: 0.5, started: 1030.0 })
        );
        assert_eq!(times("", system, 100.0), None);
    }

    #[test]
    fn this_process_is_seen_at_work() {
        let process = ProcessStats::read();
        assert!(process.resident_bytes > Some(0) && process.open_files > Some(0), "{process:?}");
        assert!(process.virtual_bytes >= process.resident_bytes, "{process:?}");
        assert!(process.files_max >= process.open_files, "{process:?}");
        let started = process.times.expect("the system tells the time").started;
        let now = std::time::SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970");
        assert!((now.as_secs_f64() - started).abs() < 24.0 * 3600.0, "started at {started}");
    }
}
