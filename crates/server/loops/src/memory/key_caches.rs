//! Sizes the two caches of keys, etcd's and Redis', so that they take the memory that nothing else needs.
//!
//! Many uses of memory are not counted exactly, so the sizes follow the resident size of the process. The caches may fill the
//! budget but for a reserve, which lets other uses grow until the next check. Several nodes on one host may each have a budget of
//! most of its memory, so the caches also leave the host a reserve. Either cache can have half of the room, and more if the other
//! leaves it.

use quorate_engine::Resources;
use quorate_frontend::{memory_size, process_stats};
use quorate_runtime::memory::{MemoryShare, NodeMemory};

/// The reserve is an eighth of the budget, and at least this or half of the budget.
const RESERVE_BYTES_MIN: u64 = 256 << 20;
/// The caches keep their share of the budget whatever else takes memory, up to this size. Only a severe shortage halves it.
const ASSURED_BYTES_MAX: u64 = 512 << 20;
/// While the caches do not grow, the host's memory is read at one of so many checks.
const CHECKS_PER_HOST_CHECK: u32 = 4;
/// How much is evicted from a cache in one go, so that the next check is not late.
const TRIM_BYTES: u64 = 256 << 20;
/// Writers evict by themselves, so a cache may exceed its size by this for a moment.
const EXCESS_BYTES_MAX: u64 = 1 << 20;

/// A number of bytes for each cache of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheBytes {
    /// For root and etcd's shards.
    pub etcd: u64,
    /// For all other shards.
    pub redis: u64,
}

/// Decides the sizes of the caches.
#[derive(Clone, Copy, Debug)]
pub struct CacheSizer {
    /// The resident size that the caches may cause.
    resident_max: u64,
    /// The caches keep this distance from their room, so that they do not shrink at each small peak.
    margin: u64,
    assured: u64,
    /// The size of Redis' cache if the operator has set one. That cache is then like any other use of memory.
    fixed_redis: Option<u64>,
    /// The most that the host's memory allows.
    host_max: u64,
    /// The size of the caches that follow the memory, together.
    total: u64,
}

/// The caches of a running node.
pub struct KeyCaches {
    etcd: Resources,
    redis: Resources,
    sizer: CacheSizer,
    sizes: CacheBytes,
    /// The most that the caches have taken since their freed memory was last returned to the system.
    peak_bytes: u64,
    /// What the caches that follow the memory took when the host's memory was last read.
    bytes_at_host_check: u64,
    checks: u32,
}

impl CacheSizer {
    /// `fixed_redis` is the value of `--redis-cache-bytes`, and `spare_bytes` is [what the host has](memory_size::spare_bytes).
    pub fn new(memory: &NodeMemory, fixed_redis: Option<u64>, spare_bytes: Option<i64>) -> Self {
        let budget = memory.bytes() as u64;
        let resident_max = budget - (budget / 8).max(RESERVE_BYTES_MIN.min(budget / 2));
        // No check runs while a node replays its log, and the other nodes of its host may be starting too.
        let first_max = spare_bytes.map_or(u64::MAX, |spare| spare.max(0).unsigned_abs() / 5);
        CacheSizer {
            resident_max,
            margin: budget / 32,
            assured: (memory.share(MemoryShare::Caches) as u64 / 2).min(ASSURED_BYTES_MAX),
            fixed_redis,
            host_max: u64::MAX,
            total: first_max.min(resident_max.saturating_sub(fixed_redis.unwrap_or(0)) / 2),
        }
    }

    /// The sizes until the first check.
    pub fn first_sizes(&self) -> CacheBytes {
        self.sizes(CacheBytes::default(), 0)
    }

    /// What the caches that follow the memory take together.
    fn flexible(&self, used: CacheBytes) -> u64 {
        used.etcd + if self.fixed_redis.is_some() { 0 } else { used.redis }
    }

    /// Notes how much memory the host has beyond its reserve. Other nodes see the same, so this node takes only half.
    fn note_host(&mut self, used: CacheBytes, spare_bytes: Option<i64>) {
        let max = |spare: i64| self.flexible(used).saturating_add_signed(spare.min(spare / 2));
        self.host_max = spare_bytes.map_or(u64::MAX, max);
    }

    fn note_resident(&mut self, used: CacheBytes, resident: u64, may_grow: bool) {
        let room = (self.resident_max + self.flexible(used)).saturating_sub(resident);
        let room = room.min(self.host_max);
        let wanted = room.saturating_sub(self.margin);
        if self.total > room || (may_grow && self.total < wanted) {
            self.total = wanted;
        }
    }

    fn sizes(&self, used: CacheBytes, halvings: u32) -> CacheBytes {
        let total = self.total.max(self.assured >> halvings);
        if let Some(fixed) = self.fixed_redis {
            return CacheBytes { etcd: total, redis: fixed.div_ceil(1 << halvings) };
        }
        // Both may grow until the next check, so each gets half of what is free.
        let free = total.saturating_sub(used.etcd + used.redis);
        let beside = |other: u64| total.saturating_sub(other + free / 2).max(total / 2);
        CacheBytes { etcd: beside(used.redis), redis: beside(used.etcd) }
    }
}

impl KeyCaches {
    /// The caches of these resources, which have the sizer's [first sizes](CacheSizer::first_sizes).
    pub fn new(etcd: Resources, redis: Resources, sizer: CacheSizer) -> Self {
        let sizes = sizer.first_sizes();
        KeyCaches { etcd, redis, sizer, sizes, peak_bytes: 0, bytes_at_host_check: 0, checks: 0 }
    }

    /// The memory that the caches give up as soon as anything else needs it.
    pub(super) fn surplus_bytes(&self) -> u64 {
        self.sizer.flexible(self.used()).saturating_sub(self.sizer.assured)
    }

    /// Sets the sizes for a process of this resident size. The assured and fixed sizes are halved so many times.
    pub(super) fn resize(&mut self, resident: u64, may_grow: bool, halvings: u32) {
        let used = self.used();
        self.checks = (self.checks + 1) % CHECKS_PER_HOST_CHECK;
        let flexible = self.sizer.flexible(used);
        let is_due = self.checks == 0 || flexible > self.bytes_at_host_check;
        // The host does not limit small caches, so a node with few keys reads none of its files.
        if is_due && flexible > self.sizer.assured / 4 {
            self.bytes_at_host_check = flexible;
            self.sizer.note_host(used, memory_size::spare_bytes());
        }
        self.sizer.note_resident(used, resident, may_grow);
        self.sizes = self.sizer.sizes(used, halvings);
        self.etcd.resize_rows(self.sizes.etcd);
        self.redis.resize_rows(self.sizes.redis);
    }

    /// Evicts what does not fit, and returns what the caches have freed to the system. Until then, that memory would look like
    /// another use, and the caches would shrink again.
    pub(super) async fn release(&mut self) {
        let used = self.used();
        let excess =
            used.etcd.saturating_sub(self.sizes.etcd) + used.redis.saturating_sub(self.sizes.redis);
        self.peak_bytes = self.peak_bytes.max(used.etcd + used.redis);
        if excess > EXCESS_BYTES_MAX || self.peak_bytes > used.etcd + used.redis + self.sizer.margin
        {
            let caches = [self.etcd.clone(), self.redis.clone()];
            let release = move || {
                caches.iter().for_each(|cache| cache.trim_rows(TRIM_BYTES));
                process_stats::return_freed_memory();
            };
            // Evicting takes too long for an event loop. The call fails only if the process is ending.
            let _ = tokio::task::spawn_blocking(release).await;
            self.peak_bytes = 0;
        }
    }

    fn used(&self) -> CacheBytes {
        CacheBytes { etcd: self.etcd.rows_bytes(), redis: self.redis.rows_bytes() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn sizer(fixed_redis: Option<u64>) -> CacheSizer {
        CacheSizer::new(&NodeMemory::new(8 << 30), fixed_redis, None)
    }

    /// The MiB of both caches after many checks, if they want so many MiB, and other uses take so many.
    fn settled(sizer: &mut CacheSizer, wanted: [u64; 2], others: u64) -> [u64; 2] {
        let mut used = CacheBytes::default();
        for _ in 0..50 {
            sizer.note_resident(used, others * MIB + used.etcd + used.redis, true);
            let CacheBytes { etcd, redis } = sizer.sizes(used, 0);
            used =
                CacheBytes { etcd: etcd.min(wanted[0] * MIB), redis: redis.min(wanted[1] * MIB) };
        }
        [used.etcd, used.redis].map(|bytes| bytes.div_ceil(MIB))
    }

    #[test]
    fn the_caches_take_what_other_uses_leave_and_each_can_have_half() {
        let sizer = &mut sizer(None);
        assert_eq!(settled(sizer, [100, 9_000], 912), [100, 5_900]);
        assert_eq!(settled(sizer, [9_000, 9_000], 912), [3_000, 3_000]);
        assert_eq!(settled(sizer, [9_000, 0], 4_912), [2_000, 0]);
        assert_eq!(settled(sizer, [0, 9_000], 8_000), [0, 512], "their share is assured");
        assert_eq!(sizer.sizes(CacheBytes::default(), 2).redis, 64 * MIB);
    }

    #[test]
    fn a_size_that_the_operator_has_set_stays() {
        assert_eq!(settled(&mut sizer(Some(1_000 * MIB)), [0, 9_000], 912), [0, 1_000]);
        assert_eq!(settled(&mut sizer(Some(1_000 * MIB)), [0, 9_000], 7_000), [0, 1_000]);
        assert_eq!(settled(&mut sizer(Some(0)), [9_000, 9_000], 912), [6_000, 0]);
    }

    #[test]
    fn a_host_that_is_short_of_memory_limits_them_below_the_budget() {
        let sizer = &mut sizer(None);
        sizer.note_host(CacheBytes { etcd: 0, redis: 3_256 * MIB }, Some(-1_000 * MIB as i64));
        assert_eq!(settled(sizer, [0, 9_000], 912), [0, 2_000]);
    }

    #[test]
    fn five_nodes_that_each_have_a_budget_of_their_whole_host_stay_within_its_memory() {
        let spare = 7_000 * MIB as i64;
        let first = CacheSizer::new(&NodeMemory::new(8 << 30), None, Some(spare));
        assert!(5 * first.total <= spare as u64, "they may all start at the same time");
        let mut nodes = [(first, CacheBytes::default()); 5];
        let mut left = spare;
        for _ in 0..50 {
            left = spare - nodes.iter().map(|(_, it)| it.redis as i64).sum::<i64>();
            assert!(left > -512 * MIB as i64, "half of the host's reserve stays free: {left}");
            for (sizer, used) in &mut nodes {
                sizer.note_host(*used, Some(left));
                sizer.note_resident(*used, used.redis, true);
                // A gigabyte a second is more than a warm-up reads.
                used.redis = sizer.sizes(*used, 0).redis.min(used.redis + 256 * MIB);
            }
        }
        assert!(left < spare / 2, "the caches use the host's memory: {left}");
    }

    #[test]
    fn they_do_not_grow_back_between_peaks() {
        let mut sizer = sizer(None);
        sizer.note_resident(CacheBytes::default(), 7_000 * MIB, false);
        sizer.note_resident(CacheBytes::default(), 100 * MIB, false);
        assert_eq!(sizer.total, 0);
    }
}
