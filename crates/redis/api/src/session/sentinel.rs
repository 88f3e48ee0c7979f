//! `SENTINEL`: each node answers as a Sentinel that watches the [primary](crate::sentinel), with the other nodes as Sentinels.

use std::net::IpAddr;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::config::shown;
use super::state::Session;
use crate::keyspace::{Keyspace, Member, Topology};
use crate::parse::words::wrong_arity;
use crate::port::Port;
use crate::resp::value::Value;
use crate::sentinel::primary;

/// `SENTINEL subcommand …`
pub(super) fn respond(session: &Session, request: &[Bytes]) -> Value {
    if session.port == Port::Cluster {
        return Value::error("ERR SENTINEL is not answered on the port for cluster clients");
    }
    let (service, topology) = (&session.service, session.access.topology());
    service.sentinel.was_asked.store(true, Ordering::Relaxed);
    let names = &service.settings.startup.sentinel_names;
    let subcommand = shown(&request[1]).to_ascii_lowercase();
    let query = match subcommand.as_str() {
        "get-master-addr-by-name" | "get-primary-addr-by-name" => Query::Address,
        "master" | "primary" => Query::Primary,
        "masters" | "primaries" => Query::All,
        "replicas" | "slaves" => Query::Replicas,
        "sentinels" => Query::Sentinels,
        "ckquorum" => Query::Quorum,
        "myid" => Query::Id,
        _ => return refusal(&subcommand),
    };
    let name = match (query, &request[2..]) {
        (Query::Id, []) => return Value::bulk(topology.me().to_string()),
        (Query::All, []) => {
            let all = names.iter().filter_map(|name| describe_primary(session, &topology, name));
            return Value::Array(all.collect());
        }
        (Query::Id | Query::All, _) | (_, [] | [_, _, ..]) => {
            return Value::Error(wrong_arity(&format!("sentinel|{subcommand}")));
        }
        (_, [name]) => name,
    };
    let Some(name) = names.iter().find(|known| known.as_bytes() == name) else {
        if service.log_throttle.is_news("unknown primary") {
            tracing::warn!(
                name = shown(name),
                "a Sentinel client asks for an unknown primary; add its name to --redis-sentinel-names"
            );
        }
        let unknown = Value::error("ERR No such master with that name");
        return if query == Query::Address { Value::NullArray } else { unknown };
    };
    let answer = match query {
        // The client then asks its other Sentinels, which may belong to the cluster that takes writes.
        Query::Address if service.keyspace.is_read_only() => Some(Value::NullArray),
        Query::Address => primary(&topology).map(|member| {
            let port = Value::bulk(member.port.to_string());
            Value::Array(vec![Value::bulk(host(session, member)), port])
        }),
        Query::Replicas if service.keyspace.is_read_only() => {
            let describe = |it: &Member| map(fields(session, it, &it.id.to_string(), "slave"));
            Some(Value::Array(topology.members().iter().map(describe).collect()))
        }
        // A client would send its reads to a replica, and some check that it says so in `ROLE`.
        Query::Replicas => Some(Value::Array(Vec::new())),
        Query::Sentinels => {
            let others = topology.members().iter().filter(|member| member.id != topology.me());
            let describe = |it: &Member| map(fields(session, it, &it.id.to_string(), "sentinel"));
            Some(Value::Array(others.map(describe).collect()))
        }
        Query::Quorum if is_available(&topology) => {
            Some(Value::Simple("OK Quorum and failover authorization can be reached"))
        }
        Query::Quorum => Some(Value::error("NOQUORUM Not enough members for a majority")),
        Query::Primary | Query::All | Query::Id => describe_primary(session, &topology, name),
    };
    answer.unwrap_or_else(|| Value::error("CLUSTERDOWN no primary is known yet"))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Query {
    Address,
    All,
    Id,
    Primary,
    Quorum,
    Replicas,
    Sentinels,
}

fn refusal(subcommand: &str) -> Value {
    const CHANGES: &str = "config debug failover flushconfig info-cache is-master-down-by-addr is-primary-down-by-addr monitor \
        pending-scripts remove reset set simulate-failure";
    Value::error(match CHANGES.split(' ').any(|known| known == subcommand) {
        true => format!(
            "ERR SENTINEL {} is refused: the cluster elects its leaders by itself",
            subcommand.to_uppercase()
        ),
        false => format!("ERR unknown subcommand '{subcommand}'. Try SENTINEL HELP."),
    })
}

/// Whether the primary's shard has a majority, by the last survey.
fn is_available(topology: &Topology) -> bool {
    let first = topology.shard_of(quorate_redis::Slot::FIRST);
    first.is_some_and(|shard| topology.is_available(shard))
}

fn describe_primary(session: &Session, topology: &Topology, name: &str) -> Option<Value> {
    let flags =
        if session.service.keyspace.is_read_only() { "s_down,o_down,master" } else { "master" };
    let mut fields = fields(session, primary(topology)?, name, flags);
    let voters = topology.shard_of(quorate_redis::Slot::FIRST)?.replicas.len();
    fields.extend([
        ("role-reported", "master".into()),
        ("num-slaves", "0".into()),
        ("num-other-sentinels", topology.members().len().saturating_sub(1).to_string()),
        ("quorum", (voters / 2 + 1).to_string()),
    ]);
    Some(map(fields))
}

fn fields(
    session: &Session,
    member: &Member,
    name: &str,
    flags: &str,
) -> Vec<(&'static str, String)> {
    vec![
        ("name", name.into()),
        ("ip", host(session, member)),
        ("port", member.port.to_string()),
        ("runid", member.id.to_string()),
        ("flags", flags.into()),
    ]
}

fn map(fields: Vec<(&'static str, String)>) -> Value {
    Value::Map(
        fields.into_iter().map(|(key, text)| (Value::bulk(key), Value::bulk(text))).collect(),
    )
}

/// A member's host. If this node advertises `0.0.0.0`, it names the address at which the client has reached it.
fn host(session: &Session, member: &Member) -> String {
    let is_unspecified = member.host.parse().is_ok_and(|host: IpAddr| host.is_unspecified());
    match session.client.local_ip {
        Some(ip) if is_unspecified && member.id == session.access.topology().me() => ip.to_string(),
        _ => member.host.clone(),
    }
}
