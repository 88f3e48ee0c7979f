//! How much memory caches the keys of the Redis API.

use quorate_runtime::memory::NodeMemory;
use tracing::{info, warn};

use super::RedisKeyspaceConfig;

/// A smaller size was probably meant in other units.
const PLAUSIBLE_BYTES_MIN: u64 = 1 << 20;

/// The size in bytes, unless the cache follows the free memory. The log says it, and what is doubtful about it.
pub(crate) fn fixed(config: &RedisKeyspaceConfig, memory: &NodeMemory) -> Option<u64> {
    let bytes = config.cache_bytes?;
    let has_redis = config.api.is_some();
    if has_redis {
        info!(bytes, "the cache for keys of the Redis API has this size");
    }
    if let Some(doubt) = doubt(bytes, memory, has_redis) {
        warn!("--redis-cache-bytes {bytes} {doubt}");
    }
    Some(bytes)
}

fn doubt(bytes: u64, memory: &NodeMemory, has_redis: bool) -> Option<&'static str> {
    if !has_redis {
        Some("is for the Redis API, which this node does not serve; add --redis")
    } else if (1..PLAUSIBLE_BYTES_MIN).contains(&bytes) {
        Some("holds few keys; the unit is bytes, so 512 MiB is 536870912")
    } else if bytes >= memory.bytes() as u64 {
        Some("is all the memory that this process may use, or more; choose less, or raise --memory")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_that_was_hardly_meant_is_doubted() {
        let said = |bytes, has_redis| {
            doubt(bytes, &NodeMemory::new(1 << 30), has_redis).unwrap_or_default()
        };
        assert_eq!([said(0, true), said(100 << 20, true)], ["", ""]);
        assert!(said(512, true).contains("the unit is bytes"));
        assert!(said(u64::MAX, true).contains("choose less"));
        assert!(said(100 << 20, false).contains("add --redis"));
    }
}
