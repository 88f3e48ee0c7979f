//! What a node measures of its own clients' commands, and what operators can do to these clients.
//!
//! A command that is neither slow nor large takes no lock and allocates nothing here, unless a client monitors.
//!
//! | module | what it does |
//! |---|---|
//! | `call.rs` | describes one request |
//! | `counters.rs`, `histogram.rs`, `rates.rs` | count calls, errors and bytes, for `INFO` |
//! | `lookups.rs` | tells hits from misses |
//! | `command_log.rs`, `latency.rs` | keep slow and large commands, for `SLOWLOG`, `COMMANDLOG` and `LATENCY` |
//! | `monitors.rs` | sends each command to the clients of `MONITOR` |
//! | `shown.rs` | shortens a request, and hides its passwords |
//! | `pause.rs` | holds the state of `CLIENT PAUSE` |

pub(crate) mod call;
pub(crate) mod command_log;
pub(crate) mod counters;
pub(crate) mod histogram;
pub(crate) mod latency;
mod lookups;
pub(crate) mod monitors;
pub(crate) mod pause;
pub(crate) mod rates;
pub(crate) mod shown;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use crate::resp::value::Value;
use command_log::CommandLogs;
use counters::Counters;
use latency::Latency;
use monitors::Monitors;
use pause::Pauses;
use rates::Rates;

/// See the module.
pub(crate) struct Monitoring {
    pub(crate) counters: Arc<Counters>,
    pub(crate) rates: Rates,
    pub(crate) command_logs: CommandLogs,
    pub(crate) latency: Latency,
    pub(crate) monitors: Monitors,
    pub(crate) pauses: Pauses,
    /// 40 random digits. Tools see a restart by them.
    pub(crate) run_id: String,
    /// Whether the keyspace had a memory limit when its shards last answered `INFO`.
    pub(crate) is_limited: AtomicBool,
}

impl Monitoring {
    pub(crate) fn new() -> Self {
        let digits = |_| format!("{:08x}", getrandom::u32().unwrap_or_default());
        Monitoring {
            counters: Arc::default(),
            rates: Rates::default(),
            command_logs: CommandLogs::new(),
            latency: Latency::default(),
            monitors: Monitors::default(),
            pauses: Pauses::default(),
            run_id: (0..5).map(digits).collect(),
            is_limited: AtomicBool::new(false),
        }
    }
}

/// The time since 1970 by this machine's clock, which its logs have too.
pub(crate) fn system_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// A count as a reply.
fn integer(number: u64) -> Value {
    Value::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}
