//! How much memory this process may use: that of the machine, or less in a container or a unit of systemd.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_runtime::memory::DEFAULT_BYTES;

use crate::flags::{BadValue, bad};

/// The least memory budget of a node.
pub const BUDGET_BYTES_MIN: usize = 128 << 20;
const MEMINFO: &str = "/proc/meminfo";

/// The budget for a value of `--memory`. Without a value it is three quarters of the [limit](bytes).
pub fn budget(flag: Option<&str>) -> Result<usize, BadValue> {
    let Some(text) = flag.filter(|text| !text.is_empty()) else {
        let limit = bytes().and_then(|bytes| usize::try_from(bytes).ok());
        return Ok(limit.map_or(DEFAULT_BYTES, |bytes| bytes / 4 * 3).max(BUDGET_BYTES_MIN));
    };
    let fault = match parse(text) {
        Some(bytes) if bytes >= BUDGET_BYTES_MIN => return Ok(bytes),
        Some(_) => "a node needs at least 128MiB; a number without a unit counts bytes",
        None => "write a size such as 512MiB or 1.5GiB",
    };
    Err(bad("memory", &text.escape_debug().to_string(), fault))
}

/// Reads a size as Kubernetes, Docker, systemd or Redis write it. All units are powers of 1,024.
pub fn parse(text: &str) -> Option<usize> {
    usize::try_from(quorate_terminal::units::read_size(text)?).ok()
}

/// The limit in bytes. Returns none if the system does not report it as Linux does.
pub fn bytes() -> Option<u64> {
    bytes_by(&|path| fs::read_to_string(path).ok())
}

/// How much more all processes may take before less than an eighth of the machine, or of a control group, is left. It is negative
/// if that is so already. Cached files count as free.
pub fn spare_bytes() -> Option<i64> {
    spare_bytes_by(&|path| fs::read_to_string(path).ok())
}

/// Reads a file of the system.
type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

fn bytes_by(read: Read<'_>) -> Option<u64> {
    let machine = read(Path::new(MEMINFO)).and_then(|text| field(&text, "MemTotal:"));
    limited_groups(read).into_iter().map(|(_, limit)| limit).chain(machine).min()
}

fn spare_bytes_by(read: Read<'_>) -> Option<i64> {
    let spare = |limit: u64, used: u64| (limit - limit / 8).checked_signed_diff(used);
    let machine = read(Path::new(MEMINFO)).and_then(|text| {
        let total = field(&text, "MemTotal:")?;
        spare(total, total.saturating_sub(field(&text, "MemAvailable:")?))
    });
    let groups = limited_groups(read).into_iter().filter_map(|(group, limit)| {
        let text = read(&group.join("memory.stat"))?;
        spare(limit, field(&text, "anon").or_else(|| field(&text, "total_rss"))?)
    });
    groups.chain(machine).min()
}

/// The folders of the control groups that limit this process, each with its limit.
fn limited_groups(read: Read<'_>) -> Vec<(PathBuf, u64)> {
    let mut limits = Vec::new();
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        // The limit of each group above counts too. One without a limit says "max".
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let group = Path::new(root).join(group);
            let limit = read(&group.join(file)).and_then(|text| text.trim().parse().ok());
            limits.extend(limit.map(|limit| (group, limit)));
        }
    }
    limits
}

/// The bytes in the line of a text that begins with a name.
fn field(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?.trim();
    match value.strip_suffix(" kB") {
        Some(kib) => kib.parse::<u64>().ok()?.checked_mul(1024),
        None => value.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:        8 kB\nMemFree: 1 kB\n");

    fn with(files: &[(&str, &str)]) -> Option<u64> {
        bytes_by(&|path| read(files, path))
    }

    fn read(files: &[(&str, &str)], path: &Path) -> Option<String> {
        files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned())
    }

    #[test]
    fn the_spare_memory_is_the_least_that_the_machine_and_the_control_groups_leave() {
        let files = [
            (MEMINFO, "MemTotal:  80 kB\nMemAvailable:  30 kB\n"),
            ("/proc/self/cgroup", "0::/\n"),
            ("/sys/fs/cgroup/memory.max", "8000\n"),
            ("/sys/fs/cgroup/memory.stat", "anon_thp 0\nanon 7500\nfile 400\n"),
        ];
        let spare = |count: usize| spare_bytes_by(&|path| read(&files[..count], path));
        assert_eq!([spare(0), spare(1), spare(4)], [None, Some(20 << 10), Some(-500)]);
    }

    #[test]
    fn a_budget_is_read_as_people_write_it() {
        for text in ["512MiB", "512Mi", "512m", " 512 MB ", "0.5g", "536870912", "524_288k"] {
            assert_eq!(budget(Some(text)), Ok(512 << 20), "{text}");
        }
        for text in ["512", "0", "127MiB", "-1g", "GiB", "1,5g", "1e9", "50%", "99999999999t"] {
            assert!(budget(Some(text)).is_err(), "{text}");
        }
    }

    #[test]
    fn the_lowest_limit_of_the_machine_and_the_control_groups_counts() {
        assert_eq!(with(&[]), None);
        assert_eq!(with(&[MACHINE]), Some(8192));
        let unit = [
            MACHINE,
            ("/proc/self/cgroup", "0::/system.slice/quorate.service\n"),
            ("/sys/fs/cgroup/system.slice/quorate.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "4096\n"),
        ];
        assert_eq!(with(&unit), Some(4096));
        let container = [
            MACHINE,
            ("/proc/self/cgroup", "5:cpu:/docker/a\n4:memory:/docker/a\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "2048\n"),
        ];
        assert_eq!(with(&container), Some(2048));
    }
}
