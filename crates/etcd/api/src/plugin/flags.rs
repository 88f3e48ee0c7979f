//! The flags that concern only the etcd API and its shards.

use std::time::Duration;

use clap::{ArgAction, Args};
use quorate_frontend::flags::{BadValue, bad, count_or_none, duration, units};
use quorate_multiraft::directory::RANGES_MAX;

/// The flags of `quorate serve` for the etcd API.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct EtcdFlags {
    /// Put the keys of the etcd API into so many shards, up to 64, once all members run with this flag; it can't be undone
    #[arg(long, value_name = "N", env = "QUORATE_SHARDS")]
    #[arg(default_value_t = 0)]
    pub shards: usize,

    /// The interval between progress notifications, for watches that request them
    #[arg(long, value_name = "TIME", env = "QUORATE_WATCH_PROGRESS_NOTIFY_INTERVAL")]
    #[arg(default_value = "10m")]
    pub watch_progress_notify_interval: String,

    /// Serve the JSON gateway below /v3/; without it, the console shows neither etcd's keys nor the details of shards
    #[arg(long, env = "QUORATE_ENABLE_GRPC_GATEWAY", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    // It is text, because earlier releases started with any value.
    #[arg(default_value = "true", value_name = "BOOL")]
    pub enable_grpc_gateway: String,

    /// The type of login tokens: simple, or jwt and its options
    #[arg(long, value_name = "TYPE", env = "QUORATE_AUTH_TOKEN")]
    #[arg(default_value = "simple")]
    pub auth_token: String,

    /// How long a login token is valid, in seconds
    #[arg(long, value_name = "SECONDS", env = "QUORATE_AUTH_TOKEN_TTL")]
    #[arg(default_value_t = 300)]
    #[arg(value_parser = units::whole(units::Unit::Seconds, 0..=u64::MAX))]
    pub auth_token_ttl: u64,
}

/// A node's configuration of the etcd API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdKeyspaceConfig {
    /// The number of first shards, if the keyspace has none yet; 0 leaves the keys in root.
    pub shards: u32,
    /// The interval between a watcher's progress notifications.
    pub progress_notify_interval: Duration,
    /// Whether the node serves the JSON gateway.
    pub has_gateway: bool,
    /// The kind of tokens that users get.
    pub auth_token: AuthToken,
    /// The lifetime of a simple token.
    pub auth_token_ttl: Duration,
}

/// How users prove who they are once they have logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthToken {
    /// etcd's simple tokens.
    Simple,
    /// JSON Web Tokens, with etcd's options as they were written.
    Jwt(Vec<(String, String)>),
}

impl EtcdFlags {
    /// Checks the flags, without reading the files that they name. `is_waiting` says whether the cluster still ignores the
    /// settings that earlier releases ignored.
    pub fn check(&self, is_waiting: bool) -> Result<EtcdKeyspaceConfig, BadValue> {
        let (flag, text) = ("watch-progress-notify-interval", &self.watch_progress_notify_interval);
        let progress_notify_interval = duration(flag, text)?;
        if progress_notify_interval < Duration::from_millis(100) {
            return Err(bad(flag, text, "give 100ms or more"));
        }
        Ok(EtcdKeyspaceConfig {
            progress_notify_interval,
            has_gateway: is_waiting || self.enable_grpc_gateway != "false",
            auth_token: auth_token(&self.auth_token)?,
            auth_token_ttl: Duration::from_secs(self.auth_token_ttl),
            shards: count_or_none("shards", self.shards, RANGES_MAX)?,
        })
    }
}

/// Reads `simple`, or `jwt` with its options.
fn auth_token(text: &str) -> Result<AuthToken, BadValue> {
    const FLAG: &str = "auth-token";
    let mut parts = text.split(',');
    match parts.next() {
        Some("simple") if text == "simple" => Ok(AuthToken::Simple),
        Some("jwt") => {
            let options = parts.map(|part| {
                let (key, value) = part.split_once('=')?;
                Some((key.to_string(), value.to_string()))
            });
            let fault = "write the options as NAME=VALUE, as in jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256";
            let options: Option<Vec<_>> = options.collect();
            options.map(AuthToken::Jwt).ok_or_else(|| bad(FLAG, text, fault))
        }
        _ => Err(bad(FLAG, text, "write 'simple', or 'jwt' and its options")),
    }
}
