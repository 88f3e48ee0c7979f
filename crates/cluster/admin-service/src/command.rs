//! Passes each [`Command`] to its handler, and names its subject for the audit log.

use bytes::Bytes;
use prost::Message;
use quorate_access::UsersBarrier;
use quorate_admin::audit::{member, part};
use quorate_admin::command::{Command, CommandCall, Executing};
use quorate_admin::endpoints::Endpoints;
use quorate_admin::wire::{self, configure_request::Change};
use quorate_frontend::node_client::NodeClient;
use quorate_root::error::Error as NodeError;

use crate::{
    archive, behaviours, certificates, connections, health, quotas, recovery, restored, shards,
    topology, users, version,
};

/// Executes a command. `leader` passes changes of members on to root's leader.
pub fn execute<'a>(
    call: &'a CommandCall<'_>,
    leader: &'a NodeClient,
    barrier: Option<&'a UsersBarrier>,
) -> Executing<'a> {
    let CommandCall { endpoints, node, .. } = *call;
    match call.command {
        Command::ReplicaMove => call.run(|it| shards::replica_move(node, it)),
        Command::Placement => call.run(|it| shards::placement(node, it)),
        Command::PlacementChange => call.run(|it| shards::placement_change(node, it)),
        Command::PartitionList => call.run(|it| shards::partition_list(endpoints, node, it)),
        Command::Topology => call.run(|it| topology::topology(endpoints, node, it)),
        Command::Openings => call.run(|it| openings(endpoints, it)),
        Command::ReplicasSet => call.run(|it| topology::set_replicas(node, it)),
        Command::DataNodeAdd => call.run(|it| topology::add_data_node(leader, it)),
        Command::Health => call.run(|it| health::health(endpoints, node, it)),
        Command::ShardRecover => call.run(|it| recovery::recover(endpoints, node, it)),
        Command::MemberGiveUp => call.run(|it| topology::give_up_member(leader, it)),
        Command::Version => call.run(|it| version::version(endpoints, node, it)),
        Command::UpgradeFinalize => call.run(|it| version::finalize(endpoints, node, leader, it)),
        Command::BehaviourList => call.run(|it| std::future::ready(behaviours::list(node, it))),
        Command::BehaviourAdopt => call.run(|it| behaviours::adopt(node, it)),
        Command::TokenKeyRotate => call.run(|it| restored::rotate_token_key(node, barrier, it)),
        Command::CertificateRevoke => call.run(|it| certificates::revoke(call, barrier, it)),
        Command::CertificateList => call.run(|it| certificates::list(node, it)),
        Command::TimeRelease => call.run(|it| restored::release_time(node, it)),
        Command::Purge => call.run(|it| crate::purge::purge(endpoints, node, it)),
        Command::UserChange => call.run(|it| users::change(call, leader, barrier, it)),
        Command::UserDescribe => call.run(|it| users::describe(call, it)),
        Command::UserCheck => call.run(|it| users::check(call, it)),
        Command::RoleChange => call.run(|it| users::roles::change(call, barrier, it)),
        Command::RoleDescribe => call.run(|it| users::roles::describe(call, it)),
        Command::AccessApply => call.run(|it| users::apply::apply(call, barrier, it)),
        Command::AccessExport => call.run(|it| users::apply::export(call, it)),
        Command::ConnectionList => call.run(|it| connections::list(endpoints, it)),
        Command::QuotaSet => call.run(|it| quotas::set(node, leader, it)),
        Command::QuotaList => call.run(|it| quotas::list(node, it)),
        Command::ArchiveSet => call.run(|it| archive::set(endpoints, node, leader, it)),
        Command::ArchiveStatus => call.run(|it| archive::show(endpoints, node, it)),
        _ => endpoints.keyspaces.iter().find_map(|it| it.execute(call)).unwrap_or_else(|| {
            Box::pin(async { Err(NodeError::Unsupported("this command's keyspace").into()) })
        }),
    }
}

/// The subject of a request in the audit log; none if it changes nothing or does not parse.
pub fn subject(command: Command, message: Bytes) -> Option<String> {
    Some(match command {
        Command::KeyspaceCreate => {
            let create = wire::CreateRequest::decode(message).ok()?;
            format!("{} shards, {} replicas", create.shards, create.replicas)
        }
        Command::ShardSplit => {
            let split = wire::SplitRequest::decode(message).ok()?;
            format!("shard {} at {}", split.id, split.at)
        }
        Command::RangeSplit => {
            let split = wire::SplitRangeRequest::decode(message).ok()?;
            format!("shard {} before {}", split.id, part(&split.key))
        }
        Command::ReplicasSet => {
            let set = wire::SetReplicasRequest::decode(message).ok()?;
            format!("replicas {} in {}", set.replicas, part(&set.keyspace))
        }
        Command::DataNodeAdd => {
            let add = wire::AddDataNodeRequest::decode(message).ok()?;
            add.peer_urls.iter().map(part).collect::<Vec<_>>().join(" ")
        }
        Command::UpgradeFinalize => format!("level {}", quorate_root::levels::LEVEL.0),
        Command::MemberGiveUp => member(wire::GiveUpMemberRequest::decode(message).ok()?.id),
        Command::ShardRecover => recovery::subject(&wire::RecoverRequest::decode(message).ok()?),
        Command::ReplicaMove => {
            let moved = wire::MoveRequest::decode(message).ok()?;
            format!("shard {} from {} to {}", moved.id, member(moved.from), member(moved.to))
        }
        Command::PlacementChange => match wire::ConfigureRequest::decode(message).ok()?.change? {
            Change::Replicas(count) => format!("replicas {count}"),
            Change::IsBalancing(is_on) => format!("balancing {is_on}"),
            Change::SplitBytes(bytes) => format!("split bytes {bytes}"),
            Change::SplitLoad(load) => format!("split load {load}"),
            Change::MoveBytesPerSecond(bytes) => format!("move bytes a second {bytes}"),
            Change::MergeAfterSeconds(seconds) => format!("merge after {seconds} seconds"),
            Change::Merge(shard) => format!("merge shard {shard}"),
            Change::Cancel(shard) => format!("cancel the change of shard {shard}"),
            Change::MoveToLoop(it) => format!("shard {} to data loop {}", it.id, it.data_loop),
            Change::Drain(id) => format!("drain {}", member(id)),
            Change::Undrain(id) => format!("undrain {}", member(id)),
            Change::Unpin(shard) => format!("unpin shard {shard}"),
        },
        Command::FeedCreate | Command::FeedRestart => {
            let feed = wire::CreateFeedRequest::decode(message).ok()?;
            format!("{} {} to {}", part(&feed.keyspace), part(&feed.prefix), part(&feed.topic))
        }
        Command::QuotaSet => {
            let set = wire::SetQuotaRequest::decode(message).ok()?;
            format!(
                "{} requests {} bytes {}",
                part(&set.user),
                set.requests_per_second,
                set.bytes_per_second
            )
        }
        Command::ArchiveSet => archive::subject(&wire::SetArchiveRequest::decode(message).ok()?),
        Command::BehaviourAdopt => {
            behaviours::subject(&wire::AdoptBehavioursRequest::decode(message).ok()?)
        }
        Command::TokenKeyRotate => "the key for tokens".into(),
        Command::CertificateRevoke => {
            certificates::subject(&wire::RevokeCertificatesRequest::decode(message).ok()?)
        }
        Command::TimeRelease => "the hold of time".into(),
        Command::Purge => "the deleted data".into(),
        Command::UserChange => users::subject(&wire::ChangeUserRequest::decode(message).ok()?),
        Command::RoleChange => {
            users::roles::subject(wire::ChangeRoleRequest::decode(message).ok()?)
        }
        Command::AccessApply => {
            users::apply::subject(&wire::ApplyAccessRequest::decode(message).ok()?)?
        }
        Command::FeedDelete => part(&wire::DeleteFeedRequest::decode(message).ok()?.topic),
        Command::ShardList
        | Command::FeedList
        | Command::UserDescribe
        | Command::UserCheck
        | Command::RoleDescribe
        | Command::AccessExport
        | Command::Placement
        | Command::RangeList
        | Command::PartitionList
        | Command::Topology
        | Command::Openings
        | Command::ConnectionList
        | Command::ServiceList
        | Command::CertificateList
        | Command::BehaviourList
        | Command::Version
        | Command::QuotaList
        | Command::ArchiveStatus
        | Command::Health => {
            return None;
        }
    })
}

async fn openings(
    endpoints: &Endpoints,
    _: wire::OpeningsRequest,
) -> Result<wire::OpeningsResponse, NodeError> {
    Ok(wire::OpeningsResponse {
        openings: endpoints.security.openings(&endpoints.node, true).await?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_shards_have_a_subject() {
        let split = wire::SplitRangeRequest { id: 7, key: "k\n".into() };
        let named = subject(Command::RangeSplit, split.encode_to_vec().into());
        assert_eq!(named.as_deref(), Some(r#"shard 7 before "k\n""#));
        let drain = wire::ConfigureRequest { change: Some(Change::Drain(0xab)) };
        let named = subject(Command::PlacementChange, drain.encode_to_vec().into());
        assert_eq!(named.as_deref(), Some("drain ab"));
    }
}
