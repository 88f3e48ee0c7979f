//! What a node leaves open, each with the command that closes it. The start log, `quorate status` and the console show one list.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_duties::LocalNode;
use quorate_frontend::port_tls::TlsConfig;
use quorate_frontend::ports::Listener;
use quorate_kv::auth::{AuthAnswer, AuthQuery};
use quorate_members::LocalMember;
use quorate_root::error::Error;
use quorate_tls::{Acceptor, Blocklist, CertificateId, Dialer, Expiry};
use tracing::{info, warn};

use crate::wire;

const RETRY_EVERY: Duration = Duration::from_secs(1);

const NO_LOGIN: Risk = Risk {
    kind: "no-login",
    text: "clients need no login",
    fix: "run `quorate user add root && quorate auth enable`",
};
const PLAIN_CLIENTS: Risk = Risk {
    kind: "no-client-tls",
    text: "the traffic of clients is not encrypted",
    fix: "run `quorate cert node NAME HOST`, and restart with its flags and only https:// client URLs",
};
const ANY_PEER: Risk = Risk {
    kind: "no-peer-authentication",
    text: "any program that reaches the peer port can act as a member",
    fix: "run `quorate cert node NAME HOST`, restart all members with its flags, then move each with \
          `quorate member update NAME --peer-urls https://HOST:PORT` and restart it with that URL in `--listen-peer-urls`",
};
const CLIENT_AS_PEER: Risk = Risk {
    kind: "client-as-peer",
    text: "a client's certificate also lets it act as a member",
    fix: "restart with `--peer-cert-allowed-cn NAMES`, or with another authority in --peer-trusted-ca-file",
};

/// One way in which a port can be open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Risk {
    /// A name for scripts, which does not change.
    pub kind: &'static str,
    /// What is open.
    pub text: &'static str,
    /// How to close it, in the imperative.
    pub fix: &'static str,
}

/// When a port has a risk.
#[derive(Clone)]
pub enum OpenWhile {
    /// For as long as the node runs.
    Running,
    /// Until authentication is enabled.
    AuthenticationIsOff,
    /// While this function of an API returns true.
    ApiSays(Arc<dyn Fn() -> bool + Send + Sync>),
}

/// The risks of a node's ports, and its certificates. The server and the plug-ins fill it in at the start.
#[derive(Clone, Default)]
pub struct PortSecurity {
    risks: Vec<(Risk, SocketAddr, OpenWhile)>,
    /// The TLS of each kind of port, by its label in the metrics.
    pub acceptors: Vec<(&'static str, Acceptor)>,
    /// The TLS with which the node connects to its peers.
    pub peer_dialer: Option<Dialer>,
}

impl PortSecurity {
    /// Adds a risk of one port.
    pub fn add(&mut self, risk: Risk, address: SocketAddr, open_while: OpenWhile) {
        self.risks.push((risk, address, open_while));
    }

    /// Adds the risks of a port for clients. A certificate that is demanded counts as a login.
    pub fn add_client_port(
        &mut self,
        at: Listener,
        demands_certificate: bool,
        needs_no_login: OpenWhile,
    ) {
        if !(at.is_tls && demands_certificate) {
            self.add(NO_LOGIN, at.address, needs_no_login);
        }
        if !at.is_tls {
            self.add(PLAIN_CLIENTS, at.address, OpenWhile::Running);
        }
    }

    /// Adds the risks of a port for peers, from the TLS settings for peers and for clients.
    pub fn add_peer_port(
        &mut self,
        at: Listener,
        peers: Option<&TlsConfig>,
        clients: Option<&TlsConfig>,
    ) {
        let Some(peers) = peers.filter(|tls| at.is_tls && tls.port.demands_certificate) else {
            return self.add(ANY_PEER, at.address, OpenWhile::Running);
        };
        let shares_authority =
            clients.is_some_and(|tls| tls.port.authorities == peers.port.authorities);
        if shares_authority && peers.skips_callers_hosts && peers.port.allowed.is_everyone() {
            self.add(CLIENT_AS_PEER, at.address, OpenWhile::Running);
        }
    }

    /// Logs what is open, once the node knows the users. A port that other machines can reach gives a warning.
    pub async fn log(self, member: LocalMember) {
        // The waits cannot fail, because `member` owns the senders.
        let _ = member.vitals.missing_votes.subscribe().wait_for(Vec::is_empty).await;
        if member.serves_redis {
            let _ = member.vitals.admits_redis_clients.subscribe().wait_for(|admits| *admits).await;
        }
        let openings = loop {
            match self.openings(&member.node, false).await {
                Ok(openings) => break openings,
                Err(Error::Stopped) => return,
                Err(_) => tokio::time::sleep(RETRY_EVERY).await,
            }
        };
        for wire::Opening { risk, fix, addresses, is_local, .. } in openings {
            let at = addresses.join(", ");
            match is_local {
                true => info!(at, "open to this machine: {risk}; to close it, {fix}"),
                false => warn!(at, "open to the network: {risk}; to close it, {fix}"),
            }
        }
    }

    /// When the certificates in use expire, by their usage.
    pub async fn expiries(&self) -> Vec<(&'static str, Expiry)> {
        let mut expiries = Vec::new();
        for (usage, acceptor) in &self.acceptors {
            expiries.push((*usage, acceptor.expiry().await));
        }
        if let Some(dialer) = &self.peer_dialer {
            // The peer port has the same authorities.
            expiries.push(("peer-client", Expiry { authority: None, ..dialer.expiry().await }));
        }
        expiries
    }

    /// The certificates that the node shows now.
    pub async fn shown(&self) -> Vec<CertificateId> {
        let mut shown = Vec::new();
        for (_, acceptor) in &self.acceptors {
            shown.extend(acceptor.shown().await);
        }
        if let Some(dialer) = &self.peer_dialer {
            shown.extend(dialer.shown().await);
        }
        shown
    }

    /// The blocklists of the ports for clients, and those of the connections from and to peers.
    pub fn blocklists(&self) -> [Vec<Arc<Blocklist>>; 2] {
        let mut of_clients = Vec::new();
        let mut of_peers = Vec::from_iter(self.peer_dialer.iter().map(Dialer::blocklist).cloned());
        for (usage, acceptor) in &self.acceptors {
            let lists = if *usage == "peer" { &mut of_peers } else { &mut of_clients };
            lists.push(acceptor.blocklist().clone());
        }
        [of_clients, of_peers]
    }

    /// What is open now, with one item for each risk. A serializable answer needs no majority.
    pub async fn openings(
        &self,
        node: &LocalNode,
        is_serializable: bool,
    ) -> Result<Vec<wire::Opening>, Error> {
        // This query needs no user. There is a key if authentication is enabled.
        let response = node.ask(AuthQuery::TokenKey, is_serializable).await?.1;
        let is_enabled = matches!(response.answer, AuthAnswer::TokenKey(Some(_)));
        let open = self.risks.iter().filter(|(_, _, open_while)| match open_while {
            OpenWhile::Running => true,
            OpenWhile::AuthenticationIsOff => !is_enabled,
            OpenWhile::ApiSays(is_open) => is_open(),
        });
        let mut openings: Vec<wire::Opening> = Vec::new();
        for (risk, address, _) in open {
            let is_local = address.ip().to_canonical().is_loopback();
            match openings.iter_mut().find(|it| it.kind == risk.kind) {
                Some(known) => {
                    known.addresses.push(address.to_string());
                    known.is_local &= is_local;
                }
                None => openings.push(wire::Opening {
                    kind: risk.kind.into(),
                    risk: risk.text.into(),
                    fix: risk.fix.into(),
                    addresses: vec![address.to_string()],
                    is_local,
                }),
            }
        }
        Ok(openings)
    }
}

impl fmt::Debug for PortSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PortSecurity").finish_non_exhaustive()
    }
}
