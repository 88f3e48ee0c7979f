//! A keyspace's part in the administration of a node.

use std::fmt;

use bytes::Bytes;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
pub use quorate_backup::BackupPart;
use quorate_core::GroupId;
use quorate_duties::{BoxFuture, LocalNode};
use quorate_frontend::node_client::NodeClient;
use quorate_kv::request::Level;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::health::ShardHealth;
use quorate_multiraft::recovery::Finding;
use quorate_root::error::Error;
use quorate_root::members::Member;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::command::{CommandCall, CommandError, Executing};
use crate::endpoints::Endpoints;
use crate::wire;

/// The commands, metrics, probes and reports of a keyspace. A node registers all keyspaces in [`Endpoints::keyspaces`], also
/// those whose API it does not serve.
pub trait KeyspaceAdmin: fmt::Debug + Send + Sync {
    /// The name of a kind of shards, if the kind is this keyspace's.
    fn kind_name(&self, _: Kind) -> Option<&'static str> {
        None
    }

    /// Executes a command, if the command is this keyspace's.
    fn execute<'a>(&self, _: &'a CommandCall<'_>) -> Option<Executing<'a>> {
        None
    }

    /// Answers a call that needs no message in `shards.proto`, if the call is this keyspace's.
    fn answer<'a>(&'a self, _: &'a KeyspaceCall<'_>) -> Option<Replying<'a>> {
        None
    }

    /// A member's ports of an API, if the API is this keyspace's and this node serves it. The caller fills in the member.
    fn ports(&self, _: &Endpoints, _api: &str, _: &Member) -> Vec<wire::ApiPort> {
        Vec::new()
    }

    /// Asks the node about this keyspace's shards for one scrape, if the cluster's feature level has such shards.
    fn shard_metrics<'a>(&self, _: &'a Endpoints, _: Level) -> Option<Collecting<'a>> {
        None
    }

    /// Encodes the metrics that this keyspace's background tasks keep. Only the encoder can fail.
    fn encode_metrics(
        &self,
        _: &Endpoints,
        _: MetricsSection,
        _: &mut DescriptorEncoder,
    ) -> fmt::Result {
        Ok(())
    }

    /// The prefix of the Redis keys that a feed has copied to a topic, if the topic is this keyspace's and has such keys.
    fn fed_redis_prefix(&self, _: &Directory, _topic: &str) -> Option<Bytes> {
        None
    }

    /// A check below `/readyz/` that `/readyz` itself does not run.
    fn probe(&self) -> Option<KeyspaceProbe> {
        None
    }

    /// The text of `/readyz` while the node waits only for this group, if the group is this keyspace's and is no shard.
    fn why_not_ready(&self, _: GroupId) -> Option<&'static str> {
        None
    }

    /// Adds to a node's findings what takes this keyspace's disk space, and why space is not freed.
    fn check_space<'a>(
        &self,
        _: &'a Endpoints,
        _: &'a NodeClient,
        _: &'a mut Vec<wire::Finding>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// The names in the directory that only root may see in listings, metrics and events.
    fn private_names(&self) -> Option<PrivateNames> {
        None
    }

    /// Adds this keyspace's fields to an unhealthy shard in the reply to a command.
    fn describe_health(&self, _: &ShardHealth, _: &mut wire::ShardHealth) {}

    /// Adds this keyspace's fields to an unhealthy shard in the console's report.
    fn report_health(&self, _: &ShardHealth, _: &mut Value) {}

    /// The part that [names](BackupPart::concerns) what the recovery of this keyspace's shards may leave inconsistent.
    fn backup_part(&self) -> Option<&'static dyn BackupPart> {
        None
    }

    /// Adds this keyspace's fields to the shards of a planned recovery. An error stops the recovery before it changes anything.
    fn describe_recovery<'a>(
        &self,
        _: &'a LocalNode,
        _: &'a Directory,
        _: &'a mut [(Finding, wire::ShardRecovery)],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }
}

/// A request `POST /keyspaces/KEYSPACE/NAME` in JSON. Its client may send the commands that change the cluster.
#[derive(Debug)]
pub struct KeyspaceCall<'a> {
    /// `KEYSPACE`
    pub keyspace: &'a str,
    /// `NAME`
    pub name: &'a str,
    /// The JSON.
    pub body: &'a [u8],
    /// Calls the node.
    pub node: &'a NodeClient,
}

impl KeyspaceCall<'_> {
    /// Parses the JSON. The error says what is wrong with it.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, CommandError> {
        crate::console::parse(self.body).map_err(|why| CommandError::Invalid(why.to_string()))
    }
}

/// The future of [`KeyspaceAdmin::answer`].
pub type Replying<'a> = BoxFuture<'a, Result<Value, CommandError>>;

/// The future of [`KeyspaceAdmin::shard_metrics`].
pub type Collecting<'a> = BoxFuture<'a, Box<dyn Collector>>;

/// A place in `/metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsSection {
    /// After the metrics of the client APIs.
    Apis,
    /// After the number of missing votes.
    Readiness,
}

/// A keyspace's own readiness check.
#[derive(Clone, Copy, Debug)]
pub struct KeyspaceProbe {
    /// The last part of the check's path.
    pub name: &'static str,
    /// Takes the URL's query, and says why the check fails, if it does. It runs only if the node's event loop answers.
    pub failure: fn(&Endpoints, &str) -> Option<String>,
}

/// Keyspace names that users have chosen.
#[derive(Clone, Copy, Debug)]
pub struct PrivateNames {
    /// The beginning of the names.
    pub prefix: &'static str,
    /// The text that replaces such a name in an event.
    pub placeholder: &'static str,
}
