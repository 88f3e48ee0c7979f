//! The service registry of a local cluster: whether it is served, and on which ports DNS is.
//!
//! Only the cluster on the default ports takes Consul's DNS port 8600. So clusters on other base ports can run side by side, each
//! within its own ports.

use std::net::{Ipv4Addr, UdpSocket};

use clap::{ArgAction, Args};

use crate::error::CliError;
use crate::numbers;
use crate::up::layout::{DEFAULT_BASE_PORT, Layout, Member};
use crate::up::redis::{is_inherited, setting};

/// From the default base port to 8600.
const USUAL_OFFSET: u16 = 8600 - DEFAULT_BASE_PORT;
/// Where `quorate lab serve` listens. It would be the fifth node's usual DNS port.
const LAB_PORT: u16 = 8640;
/// Offsets among the ten ports of each node.
const NEAR_OFFSETS: [u16; 8] = [8, 9, 7, 6, 5, 4, 3, 2];
const LOOPBACK: &str = "127.0.0.0/8,::1/128";

#[derive(Debug, Args)]
pub(super) struct ServicesFlags {
    /// Serve the service registry and its DNS [default: QUORATE_CONSUL, or what DIR has, or true]
    #[arg(long, value_name = "BOOL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    consul: Option<bool>,

    /// How far above its client port a node's DNS port is [default: 6221 on the default base port, for 8600; else 8]
    #[arg(long, value_name = "N")]
    dns_port_offset: Option<u16>,
}

impl ServicesFlags {
    /// Records the choice in the layout, whose other ports are settled. Returns a notice if the usual ports are taken, or a flag
    /// has no effect. An explicit offset never moves.
    pub(super) fn apply(&self, layout: &mut Layout) -> Result<Option<String>, CliError> {
        let is_asked = setting(self.consul, "CONSUL", "true or false", numbers::switch)?;
        layout.consul = is_asked.unwrap_or(layout.consul);
        if !layout.consul {
            let notice = "The registry is off, so --dns-port-offset has no effect; add --consul.\n";
            return Ok(self.dns_port_offset.map(|_| notice.into()));
        }
        let default = match layout.members[0].client_port {
            DEFAULT_BASE_PORT => USUAL_OFFSET,
            _ => NEAR_OFFSETS[0],
        };
        let wanted = self.dns_port_offset.or(layout.dns_port_offset).unwrap_or(default);
        let Err(conflict) = check_offset(layout, wanted) else {
            layout.dns_port_offset = Some(wanted);
            return Ok(None);
        };
        let mut others = [default].into_iter().chain(NEAR_OFFSETS);
        let free = others
            .find(|offset| self.dns_port_offset.is_none() && check_offset(layout, *offset).is_ok());
        let offset = free.ok_or_else(|| {
            let advice = "give another --dns-port-offset, or --consul=false";
            CliError::NotDone(format!("DNS {conflict}; {advice}"))
        })?;
        layout.dns_port_offset = Some(offset);
        Ok(Some(format!(
            "DNS {conflict}. This cluster now has --dns-port-offset {offset}. \
             To go back, give --dns-port-offset {wanted}.\n"
        )))
    }
}

/// How far above its client port a node's DNS port is, in a cluster with this offset.
pub(super) fn offset_of(member: &Member, offset: u16) -> u16 {
    offset + u16::from(offset == USUAL_OFFSET && member.client_port == LAB_PORT - USUAL_OFFSET)
}

/// A node's arguments for the registry. Probes stay on this machine, unless the node inherits a variable that says otherwise.
pub(super) fn arguments(layout: &Layout, member: &Member) -> Vec<String> {
    let mut arguments = vec![format!("--consul={}", layout.consul)];
    arguments.extend(layout.dns_port(member).map(|port| format!("--listen-dns=127.0.0.1:{port}")));
    if layout.consul && !is_inherited("PROBE_NETWORKS") {
        arguments.push(format!("--probe-networks={LOOPBACK}"));
    }
    arguments
}

/// Commands that register a service and look it up, as lines of the introduction.
pub(super) fn examples(layout: &Layout) -> String {
    let first = &layout.members[0];
    layout.dns_port(first).map_or_else(String::new, |port| {
        format!(
            "  curl -X PUT -d '{{\"Name\": \"web\", \"Port\": 8080}}' {}/v1/agent/service/register\n  \
             dig @127.0.0.1 -p {port} +short web.service.consul SRV\n",
            first.client_url()
        )
    })
}

/// Checks the DNS port of every node, for TCP and UDP. The error continues a sentence that begins with "DNS".
fn check_offset(layout: &Layout, offset: u16) -> Result<(), String> {
    for member in &layout.members {
        let port = layout.free_port(member, offset_of(member, offset))?;
        if let Some(owner) = layout.members.iter().find(|it| layout.kafka_port(it) == Some(port)) {
            return Err(format!("cannot use port {port}, which {} needs", owner.name));
        }
        UdpSocket::bind((Ipv4Addr::LOCALHOST, port))
            .map_err(|error| format!("cannot use port {port}: {error}"))?;
    }
    Ok(())
}
