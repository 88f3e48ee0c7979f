//! The settings that only tune how Redis does its work. A node keeps their values for `CONFIG GET`, and they have no effect.

use std::sync::LazyLock;

use super::setting::{bytes, integer_in, switch};

/// The names of each setting, with `|` between them, and the value that it has in Valkey.
const ALL: &str = "active-defrag-cycle-max=25 active-defrag-cycle-min=1 active-defrag-cycle-us=500 \
    active-defrag-ignore-bytes=104857600 active-defrag-max-scan-fields=1000 active-defrag-threshold-lower=10 \
    active-defrag-threshold-upper=100 active-expire-effort=1 activedefrag=no activerehashing=yes aof-load-truncated=yes \
    aof-rewrite-incremental-fsync=yes aof-use-rdb-preamble=yes array-slice-size=4096 array-sparse-kmax=10 array-sparse-kmin=5 \
    auto-aof-rewrite-min-size=67108864 auto-aof-rewrite-percentage=100 dynamic-hz=yes \
    hash-max-listpack-entries|hash-max-ziplist-entries=512 hash-max-listpack-value|hash-max-ziplist-value=64 \
    hll-sparse-max-bytes=3000 hz=10 io-threads=1 jemalloc-bg-thread=yes lazyfree-lazy-eviction=yes lazyfree-lazy-expire=yes \
    lazyfree-lazy-server-del=yes lazyfree-lazy-user-del=yes lazyfree-lazy-user-flush=yes list-compress-depth=0 \
    list-max-listpack-size|list-max-ziplist-size=-2 lookahead=16 max-new-connections-per-cycle=10 \
    max-new-tls-connections-per-cycle=1 maxmemory-eviction-tenacity=10 maxmemory-samples=5 no-appendfsync-on-rewrite=no \
    prefetch-batch-max-size=16 rdb-save-incremental-fsync=yes rdbcompression=yes repl-backlog-size=10485760 \
    repl-backlog-ttl=3600 repl-disable-tcp-nodelay=no repl-diskless-sync=yes \
    repl-diskless-sync-delay=5 replica-lazy-flush|slave-lazy-flush=yes replica-priority|slave-priority=100 \
    replica-read-only|slave-read-only=yes replica-serve-stale-data|slave-serve-stale-data=yes set-max-intset-entries=512 \
    set-max-listpack-entries=128 set-max-listpack-value=64 stream-node-max-bytes=4096 stream-node-max-entries=100 \
    zset-max-listpack-entries|zset-max-ziplist-entries=128 zset-max-listpack-value|zset-max-ziplist-value=64";

static TABLE: LazyLock<Vec<(Vec<&'static str>, &'static str)>> = LazyLock::new(|| {
    let entries = ALL.split(' ').filter_map(|entry| entry.split_once('='));
    entries.map(|(names, default)| (names.split('|').collect(), default)).collect()
});

/// One such setting with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuning {
    pub(crate) place: usize,
    /// 1 and 0 stand for `yes` and `no`.
    value: i64,
}

impl Tuning {
    pub(super) fn defaults() -> impl Iterator<Item = Tuning> {
        (0..TABLE.len()).map(|place| Tuning { place, value: 0 }.at_default())
    }

    pub(crate) fn at_default(self) -> Tuning {
        self.with_value(TABLE[self.place].1.as_bytes()).unwrap_or(self)
    }

    pub(super) fn names(self) -> &'static [&'static str] {
        &TABLE[self.place].0
    }

    pub(super) fn with_value(self, text: &[u8]) -> Result<Tuning, String> {
        let least = if TABLE[self.place].1.starts_with('-') { i32::MIN.into() } else { 0 };
        let value = match bytes(text).and_then(|bytes| i64::try_from(bytes).ok()) {
            _ if self.is_switch() => switch(text)?.into(),
            Some(bytes) if text.first().is_some_and(u8::is_ascii_digit) => bytes,
            _ => integer_in(text, least..=i64::MAX)?,
        };
        Ok(Tuning { value, ..self })
    }

    pub(super) fn text(self) -> String {
        match (self.is_switch(), self.value) {
            (true, 0) => "no".into(),
            (true, _) => "yes".into(),
            (false, number) => number.to_string(),
        }
    }

    fn is_switch(self) -> bool {
        matches!(TABLE[self.place].1, "yes" | "no")
    }
}
