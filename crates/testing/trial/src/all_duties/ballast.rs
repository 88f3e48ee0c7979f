//! A client that fills the quota of the Redis keyspace, and frees it again.
//!
//! It writes until it is refused while a member has the quota's alarm. Then all acknowledged keys must be there, and the refused
//! key must not. The client deletes its keys, and writes again. All other clients of the run meet the full keyspace too.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_core::NodeId;
use quorate_duties::LocalNode;
use quorate_duties::service::Alarm;
use quorate_node::directory::Kind;
use quorate_node::error::Error;
use quorate_redis::command::{Expiry, Set, SetCondition};
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_duties::SlotsClient;

use super::AllDuties;
use crate::duties::lock;

/// Several times what the other clients keep, so that the deletion of the ballast is enough to end the alarm.
pub(super) const QUOTA_BYTES: u64 = 256 << 10;
const VALUE_BYTES: usize = 8 << 10;
/// Only so many keys have a value, because the alarm can wait for long for a leader of root.
const HEAVY_KEYS: usize = 5 * QUOTA_BYTES as usize / 4 / VALUE_BYTES;
const TAG: &str = "ballast";

/// See the module. It has one step in flight at a time, and the task of that step holds a clone of the state.
#[derive(Default)]
pub(super) struct Ballast(Arc<Mutex<Progress>>);

#[derive(Clone, Copy, Default)]
struct Progress {
    stage: Stage,
    /// How many keys were acknowledged. Each try writes the next key.
    acknowledged: usize,
    /// Whether a write of the next key may have happened.
    is_next_in_doubt: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Filling,
    Counting,
    Deleting,
    Writing,
    Done,
}

impl Ballast {
    /// Takes the next step through a machine. Nothing happens if that is down.
    pub(super) fn act(&self, duties: &AllDuties, machine: NodeId) {
        if Arc::strong_count(&self.0) == 1
            && self.unsettled().is_some()
            && let Some(member) = duties.member(machine)
        {
            let step = step(member.node.clone(), self.0.clone(), duties.clone());
            member.node.spawn("ballast", step.boxed());
        }
    }

    pub(super) fn unsettled(&self) -> Option<&'static str> {
        match lock(&self.0).stage {
            Stage::Filling => Some("no alarm stops the writes beyond the quota"),
            Stage::Counting => Some("keys cannot be read beyond the quota"),
            Stage::Deleting => Some("keys cannot be deleted beyond the quota"),
            Stage::Writing => Some("writes are refused after the quota was freed"),
            Stage::Done => None,
        }
    }
}

async fn step(node: LocalNode, shared: Arc<Mutex<Progress>>, duties: AllDuties) -> Option<()> {
    let before @ Progress { stage, acknowledged, is_next_in_doubt } = *lock(&shared);
    let send = |command| SlotsClient(&node).command(Slot::of(TAG.as_bytes()), command).boxed();
    let count = async |command| match send(command).await {
        Ok(Reply::Integer(count)) => usize::try_from(count).ok(),
        _ => None,
    };
    let keys = |count| Vec::from_iter((0..count).map(key));
    let next = match stage {
        Stage::Filling => {
            // A crash may end this task before the reply.
            lock(&shared).is_next_in_doubt = true;
            let bytes = if acknowledged < HEAVY_KEYS { VALUE_BYTES } else { 0 };
            match send(set(key(acknowledged), bytes)).await {
                Ok(Reply::Done) => {
                    let acknowledged = acknowledged + 1;
                    *lock(&shared) = Progress { stage, acknowledged, is_next_in_doubt: false };
                    return None;
                }
                Err(Error::NoSpace) => *lock(&shared) = before,
                _ => return None,
            }
            // A full disk refuses writes too.
            has_alarm(&node).await.then_some(Stage::Counting)?
        }
        Stage::Counting => {
            let next = count(Command::Exists { keys: vec![key(acknowledged)] }).await?;
            let kept =
                count(Command::Exists { keys: [keys(acknowledged), vec![unused_key()]].concat() })
                    .await?;
            if kept < acknowledged {
                duties.complain(format!("{kept} of {acknowledged} keys are left beyond the quota"));
            } else if next > 0 && !is_next_in_doubt {
                duties.complain("a write was refused for the quota, and has happened".into());
            }
            duties.count("quotas filled");
            Stage::Deleting
        }
        Stage::Deleting => {
            count(Command::Delete { keys: keys(acknowledged + 1) }).await.map(|_| Stage::Writing)?
        }
        Stage::Writing | Stage::Done => {
            (send(set(key(0), 0)).await == Ok(Reply::Done)).then_some(())?;
            duties.count("quotas freed");
            Stage::Done
        }
    };
    lock(&shared).stage = next;
    Some(())
}

async fn has_alarm(node: &LocalNode) -> bool {
    let members = node.members(false).await.map(|it| it.members).unwrap_or_default();
    members.iter().any(|it| it.info.alarms().any(|alarm| alarm == Alarm::OverQuota(Kind::SLOTS)))
}

fn key(number: usize) -> Bytes {
    format!("{{{TAG}}}{number}").into()
}

/// A key in the same slot that is never written. It keeps a list of keys from being empty.
fn unused_key() -> Bytes {
    key(usize::MAX)
}

pub(super) fn set(key: Bytes, value_bytes: usize) -> Command {
    let (value, expiry) = (vec![b'.'; value_bytes].into(), Expiry::Never);
    Command::Set(Set { key, value, expiry, condition: SetCondition::Always, gives_old: false })
}
