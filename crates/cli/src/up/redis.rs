//! The Redis API of a local cluster: whether it is served, and on which ports.
//!
//! All nodes must have the same port offset, since each derives the others' ports from it. Unlike the peer ports, the offset
//! is no part of a member's identity, so it may change between two runs.

use std::net::{Ipv4Addr, TcpListener};

use clap::{ArgAction, Args};
use quorate_server::Settings;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::error::CliError;
use crate::numbers;
use crate::up::layout::Layout;

const REPLY_BYTES_MAX: u64 = 1024;
/// More than `serve` begins with, so that a local cluster shows how shards and their leaders spread.
const SHARDS: usize = 4;

#[derive(Debug, Args)]
pub(super) struct RedisFlags {
    /// Serve the Redis API; --redis=false switches it off [default: QUORATE_REDIS, or what DIR has, or true]
    #[arg(long, value_name = "BOOL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    redis: Option<bool>,

    /// How far above its client port a node's Redis port is [default: QUORATE_REDIS_PORT_OFFSET, or what DIR has, or 4000]
    #[arg(long, value_name = "N")]
    redis_port_offset: Option<u16>,
}

impl RedisFlags {
    /// Records the choice in the layout. Returns a notice if the ports had to move, or a flag has no effect.
    /// An explicit offset never moves.
    pub(super) fn apply(&self, layout: &mut Layout) -> Result<Option<String>, CliError> {
        let is_on = setting(self.redis, "REDIS", "true or false", numbers::switch)?;
        layout.redis = is_on.unwrap_or(layout.redis);
        if !layout.redis {
            let notice =
                "The Redis API is off, so --redis-port-offset has no effect; add --redis.\n";
            return Ok(self.redis_port_offset.map(|_| notice.into()));
        }
        let number = |text: &str| numbers::whole(text)?.try_into().ok();
        let explicit =
            setting(self.redis_port_offset, "REDIS_PORT_OFFSET", "a number up to 65535", number)?;
        let default = Settings::default().redis_port_offset;
        let wanted = explicit.or(layout.redis_port_offset).unwrap_or(default);
        let Err(conflict) = check_offset(layout, wanted) else {
            layout.redis_port_offset = Some(wanted);
            return Ok(None);
        };
        let mut others = (default..2 * default).chain(2..default).step_by(2);
        let free =
            others.find(|offset| explicit.is_none() && check_offset(layout, *offset).is_ok());
        let offset = free.ok_or_else(|| {
            CliError::NotDone(format!(
                "the Redis API {conflict}; give another --redis-port-offset, or --redis=false"
            ))
        })?;
        layout.redis_port_offset = Some(offset);
        Ok(Some(format!(
            "The Redis API {conflict}. This cluster now has --redis-port-offset {offset}. \
             To go back, give --redis-port-offset {wanted}.\n"
        )))
    }
}

/// The argument that gives a node its first number of shards. There is none if the node inherits a variable for that.
pub(super) fn shards_argument() -> Option<String> {
    (!is_inherited("REDIS_SHARDS")).then(|| format!("--redis-shards={SHARDS}"))
}

/// Whether the nodes inherit a variable for this setting.
pub(super) fn is_inherited(name: &str) -> bool {
    let value = |prefix| std::env::var_os(format!("{prefix}_{name}"));
    ["QUORATE", "ETCD"].into_iter().filter_map(value).any(|value| !value.is_empty())
}

/// The value of a flag, or else of its variable, as `serve` would read it.
pub(super) fn setting<T>(
    flag: Option<T>,
    name: &str,
    expected: &str,
    parse: fn(&str) -> Option<T>,
) -> Result<Option<T>, CliError> {
    let variable = |prefix| {
        let variable = format!("{prefix}_{name}");
        let value = std::env::var_os(&variable).filter(|value| !value.is_empty())?;
        let parsed = parse(&value.to_string_lossy());
        Some(parsed.ok_or_else(|| CliError::Misuse(format!("{variable} must be {expected}"))))
    };
    flag.map(Ok).or_else(|| variable("QUORATE")).or_else(|| variable("ETCD")).transpose()
}

/// Checks both Redis ports of every node. The error continues a sentence that begins with "the Redis API".
fn check_offset(layout: &Layout, offset: u16) -> Result<(), String> {
    for member in &layout.members {
        let last = member.client_port.checked_add(offset).and_then(|port| port.checked_add(1));
        let last = last.ok_or_else(|| format!("needs ports beyond 65535 with offset {offset}"))?;
        for port in [last - 1, last] {
            if let Some(owner) =
                layout.members.iter().find(|it| [it.client_port, it.peer_port].contains(&port))
            {
                return Err(format!("cannot use port {port}, which {} needs", owner.name));
            }
            TcpListener::bind((Ipv4Addr::LOCALHOST, port))
                .map_err(|error| format!("cannot use port {port}: {error}"))?;
        }
    }
    Ok(())
}

/// Whether all shards answer through this port. A node that demands a login counts as ready.
pub(super) async fn is_ready(port: u16) -> bool {
    let mut reply = String::new();
    let ask = async {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.write_all(b"DBSIZE\r\n").await?;
        BufReader::new(stream.take(REPLY_BYTES_MAX)).read_line(&mut reply).await
    };
    ask.await.is_ok() && (reply.starts_with(':') || reply.starts_with("-NOAUTH"))
}
