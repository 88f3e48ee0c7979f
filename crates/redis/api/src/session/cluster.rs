//! `CLUSTER`: nodes, shards and slots, in the forms that cluster clients read.
//!
//! A node leads some shards and has replicas of others, where a node of Redis Cluster is one or the other. So `SLOTS` and `NODES`
//! name leaders only. `SHARDS` names the replicas too.

use std::fmt::Write;

use bytes::Bytes;
use quorate_redis::{Slot, SlotRange};

use super::info::health_lines;
use super::state::Session;
use crate::keyspace::{Member, MemberId, Shard, Topology};
use crate::operation::Walk;
use crate::parse::words::{integer, wrong_arity};
use crate::resp::value::Value;

/// Answers, or says which keys must be looked at for the answer.
pub(crate) fn respond(session: &Session, request: &[Bytes]) -> Result<Value, Walk> {
    let topology = session.service.keyspace.topology();
    let subcommand = request[1].to_ascii_lowercase();
    Ok(match (subcommand.as_slice(), &request[2..]) {
        (b"myid", []) => Value::bulk(topology.me().to_string()),
        (b"keyslot", [key]) => Value::Integer(Slot::of(key).number().into()),
        (b"info", []) => Value::Text(info(&topology, session.service.has_eventual_keys())),
        (b"nodes", []) => Value::Text(nodes(&topology)),
        (b"slots", []) => Value::Array(slots(&topology)),
        (b"shards", []) => {
            let is_tls = session.client.endpoints.is_tls;
            Value::Array(topology.shards().iter().map(|it| shard(&topology, it, is_tls)).collect())
        }
        (b"countkeysinslot", [slot]) => match slot_of(slot) {
            Some(slot) => return Err(Walk::CountIn(slot)),
            None => Value::error("ERR Invalid slot"),
        },
        (b"getkeysinslot", [slot, count]) => match (slot_of(slot), integer(count)) {
            (Some(slot), Ok(count @ 0..)) => {
                return Err(Walk::KeysIn(slot, u32::try_from(count).unwrap_or(u32::MAX)));
            }
            _ => Value::error("ERR Invalid slot or number of keys"),
        },
        (
            name @ (b"myid" | b"keyslot" | b"info" | b"nodes" | b"slots" | b"shards"
            | b"countkeysinslot" | b"getkeysinslot"),
            _,
        ) => Value::Error(wrong_arity(&format!("cluster|{}", String::from_utf8_lossy(name)))),
        _ => {
            let name = String::from_utf8_lossy(&request[1]);
            Value::error(format!("ERR unknown subcommand '{name}'. Try CLUSTER HELP."))
        }
    })
}

fn slot_of(text: &[u8]) -> Option<Slot> {
    integer(text).ok().and_then(|number| Slot::new(u16::try_from(number).ok()?))
}

fn count(slots: &[SlotRange]) -> usize {
    slots.iter().map(|range| range.iter().count()).sum()
}

/// Some clients send nothing to a cluster in the state `fail`. One with eventual keys serves those in every slot.
fn info(topology: &Topology, has_eventual_keys: bool) -> String {
    let available = topology.shards().iter().filter(|shard| topology.is_available(shard));
    let served: usize = available.map(|shard| count(&shard.slots)).sum();
    let assigned: usize = topology.shards().iter().map(|shard| count(&shard.slots)).sum();
    let is_whole = served == SlotRange::ALL.iter().count();
    let leaders = leaders(topology).count();
    format!(
        "cluster_enabled:1\r\ncluster_state:{}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{served}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:{}\r\ncluster_known_nodes:{}\r\ncluster_size:{leaders}\r\n\
         cluster_current_epoch:1\r\ncluster_my_epoch:1\r\n{}",
        if is_whole || has_eventual_keys { "ok" } else { "fail" },
        assigned - served,
        topology.members().len(),
        health_lines(topology),
    )
}

fn leaders(topology: &Topology) -> impl Iterator<Item = &Member> {
    let leads = |id: MemberId| topology.shards().iter().any(|shard| shard.leader == Some(id));
    topology.members().iter().filter(move |member| leads(member.id))
}

fn nodes(topology: &Topology) -> String {
    let mut text = String::new();
    for Member { id, host, cluster_port, .. } in topology.members() {
        let myself = if *id == topology.me() { "myself," } else { "" };
        // The second port is that of Redis Cluster's own messages, which there are none of.
        let _ = write!(text, "{id} {host}:{cluster_port}@0 {myself}master - 0 0 1 connected");
        for SlotRange { first, last } in topology.led_by(*id) {
            let _ = match first == last {
                true => write!(text, " {first}"),
                false => write!(text, " {first}-{last}"),
            };
        }
        text.push('\n');
    }
    text
}

fn slots(topology: &Topology) -> Vec<Value> {
    let number = |slot: Slot| Value::Integer(slot.number().into());
    let of_member = |member: &Member| {
        let port = Value::Integer(member.cluster_port.into());
        let id = Value::bulk(member.id.to_string());
        let row = vec![Value::bulk(member.host.clone()), port, id, Value::Array(Vec::new())];
        topology.led_by(member.id).into_iter().map(move |SlotRange { first, last }| {
            Value::Array(vec![number(first), number(last), Value::Array(row.clone())])
        })
    };
    leaders(topology).flat_map(of_member).collect()
}

/// All nodes have the same TLS, so a client that has come with it needs it for each of them.
fn shard(topology: &Topology, shard: &Shard, is_tls: bool) -> Value {
    let bounds = shard.slots.iter().flat_map(|range| [range.first, range.last]);
    let bounds = bounds.map(|slot| Value::Integer(slot.number().into())).collect();
    let forwarder = shard.leader.iter().filter(|id| !shard.replicas.contains(id));
    let replicas = forwarder.chain(&shard.replicas).filter_map(|id| topology.member(*id));
    let nodes = replicas.map(|member| {
        let role = if shard.leader == Some(member.id) { "master" } else { "replica" };
        let pairs = [
            ("id", Value::bulk(member.id.to_string())),
            ("port", Value::Integer(member.cluster_port.into())),
            ("ip", Value::bulk(member.host.clone())),
            ("endpoint", Value::bulk(member.host.clone())),
            ("role", Value::bulk(role)),
            ("replication-offset", Value::Integer(0)),
            ("health", Value::bulk("online")),
        ];
        let tls_port = is_tls.then(|| ("tls-port", Value::Integer(member.cluster_port.into())));
        Value::Map(
            pairs
                .into_iter()
                .chain(tls_port)
                .map(|(key, value)| (Value::bulk(key), value))
                .collect(),
        )
    });
    Value::Map(vec![
        (Value::bulk("slots"), Value::Array(bounds)),
        (Value::bulk("nodes"), Value::Array(nodes.collect())),
    ])
}
