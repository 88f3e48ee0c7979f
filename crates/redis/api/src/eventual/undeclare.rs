//! Undeclares a prefix without keys.
//!
//! A scan cannot prove that a prefix is empty: any one member may have the only copy of a write. So the prefix is first closed
//! to new values, and then every member searches its own disk.

use std::time::Duration;

use quorate_redis_eventual::machine::Reply;
use quorate_redis_eventual::{DeclarationStep, EventualPrefix, PrefixDirectory};
use quorate_root::error::WRONG_REPLY;
use tokio::time::{Instant, sleep};

use super::prefixes::{Declarations, not_done};
use crate::resp::value::Value;

const NOT_EMPTY: &str = "ERR the prefix has keys; only an empty prefix can be undeclared";
const REOPENED: &str = "ERR the prefix stays eventual, because a member is silent or still has a key of it; \
                        start or remove the members that are down, and try again";
/// How long a prefix stays closed at most. That is enough to delete its expired keys.
const VACANT_WITHIN: Duration = Duration::from_secs(90);
/// How often the wait looks for a reason to give up early.
const CHECK_EVERY: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(50);

impl Declarations<'_> {
    /// Succeeds also if the prefix is not declared, so that a client may repeat it.
    pub(super) async fn undeclare(&self, name: &[u8]) -> Result<(), Value> {
        let Some(prefix) = self.declared(name).await? else { return Ok(()) };
        // A prefix that is in use must not have its writes refused, not even for a moment.
        if self.has_eventual_keys(&prefix).await? {
            return Err(Value::error(NOT_EMPTY));
        }
        self.change(DeclarationStep::Close(prefix.id())).await?;
        let directory = self.settle().await?;
        let stays = directory.eventual_overlap(name).is_some_and(|it| it.id() == prefix.id());
        if stays { Err(Value::error(REOPENED)) } else { Ok(()) }
    }

    /// Withdraws or reopens a closed prefix, unless the catalog leaves this version first.
    pub(super) async fn decide_closed(
        &self,
        prefix: &EventualPrefix,
        version: u64,
    ) -> Result<(), Value> {
        let (began, mut check_at) = (Instant::now(), CHECK_EVERY);
        while self.client.version() == version {
            let stats = self.client.last_stats().unwrap_or_default();
            if stats.vacant_in == Some(version) {
                return self.change(DeclarationStep::Withdraw(prefix.id(), version)).await;
            }
            if began.elapsed() >= check_at {
                if check_at >= VACANT_WITHIN
                    || stats.suspected_peers > 0
                    || self.has_eventual_keys(prefix).await.unwrap_or(true)
                {
                    return self.change(DeclarationStep::Reopen(prefix.id())).await;
                }
                check_at = began.elapsed() + CHECK_EVERY;
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn has_eventual_keys(&self, prefix: &EventualPrefix) -> Result<bool, Value> {
        let mut from = 0;
        loop {
            let response = self.client.scan(prefix.id(), from, 1).await.map_err(not_done)?;
            let Reply::Keys { keys, cursor } = response.map_err(not_done)? else {
                return Err(not_done(WRONG_REPLY));
            };
            if !keys.is_empty() || cursor == 0 {
                return Ok(!keys.is_empty());
            }
            from = cursor;
        }
    }
}
