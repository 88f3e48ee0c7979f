//! Logs which member does not answer at the peer URL that the cluster knows, and the command that changes that URL.
//!
//! A node that is started at another address calls the others, and tells them where to call it back. So it may serve as before,
//! but the list of members is out of date. If the node cannot say where it is, because it listens at `0.0.0.0`, the others never
//! reach it, and it finds no leader.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_duties::LocalNode;
use quorate_duties::peers::PeerError;
use quorate_duties::service::Member;
use quorate_frontend::ports::Listener;
use quorate_frontend::url::HttpUrl;
use quorate_members::calls::ReadClock;
use quorate_members::known_members;
use quorate_quoting::shell_word;
use quorate_runtime::Metrics;
use quorate_tls::LogThrottle;
use tracing::warn;

/// The name under which operators find and filter these lines of the log.
const LOG_TARGET: &str = "quorate_admin::address_check";
/// Stands for what only the person who runs the node knows.
const UNKNOWN: &str = "http://ADDRESS:PORT";
const CHECK_PEERS_EVERY: Duration = Duration::from_secs(10);
/// How often a node checks whether it is at its own peer URL, until it is.
const FIND_SELF_EVERY: Duration = Duration::from_secs(3);

/// Where this node is, as far as it can tell.
#[derive(Clone, Debug)]
pub struct Whereabouts {
    /// The address that it tells its peers; empty if it has none to tell.
    pub announced: String,
    /// Where it listens for them.
    pub listeners: Vec<Listener>,
}

impl Whereabouts {
    /// The peer URL that the node has now, if that is none of the known ones.
    fn moved_from(&self, known: &[HttpUrl]) -> Option<String> {
        if let Some(url) = url_of(&self.announced).filter(|url| !known.contains(url)) {
            return Some(url.to_string());
        }
        let is_listened_at =
            |url: &HttpUrl| self.listeners.iter().any(|at| at.address.port() == url.port);
        if known.iter().any(is_listened_at) {
            return None;
        }
        let Listener { address, is_tls } = self.listeners.first()?;
        let scheme = if *is_tls { "https" } else { "http" };
        Some(match address.ip().is_unspecified() {
            true => format!("{scheme}://ADDRESS:{}", address.port()),
            false => format!("{scheme}://{address}"),
        })
    }
}

/// Compares where members are with what the cluster knows.
struct AddressCheck {
    node: LocalNode,
    metrics: Arc<Metrics>,
    log_throttle: LogThrottle,
}

/// Starts the checks. `peer_url` is this node's, by its flags.
pub fn start(
    node: &LocalNode,
    metrics: Arc<Metrics>,
    whereabouts: Whereabouts,
    peer_url: &HttpUrl,
) {
    let log_throttle = LogThrottle::default();
    let check = Arc::new(AddressCheck { node: node.clone(), metrics, log_throttle });
    node.spawn("peer addresses", check.clone().check_peers());
    // Without a listener, another program may have that port.
    if !whereabouts.listeners.is_empty() && peer_url.port != 0 {
        node.spawn("own address", check.find_self(whereabouts));
    }
}

impl AddressCheck {
    /// Root's leader checks the members that call it.
    async fn check_peers(self: Arc<Self>) {
        while let Ok(status) = self.node.status().await {
            let me = self.node.me();
            if status.leader == Some(me) {
                for member in known_members(&self.node).await.iter().filter(|it| it.node != me) {
                    self.check_peer(member).await;
                }
            }
            self.node.next_round(CHECK_PEERS_EVERY).await;
        }
    }

    async fn check_peer(&self, member: &Member) {
        // A member that starts during the calls has not moved.
        if self.metrics.peer(member.node).calls_from().is_none() {
            return;
        }
        for address in self.node.peer_addresses(member) {
            let answer = self.node.call_address(&address, &ReadClock::CALL).await;
            if !matches!(answer, Err(PeerError::Unreachable(_))) {
                return;
            }
        }
        self.warn_of_unreachable(member);
    }

    /// The node may have been started at another peer URL than the cluster knows, or that URL may have been changed.
    async fn find_self(self: Arc<Self>, whereabouts: Whereabouts) {
        let mut found_at = Vec::new();
        while self.node.status().await.is_ok() {
            self.node.next_round(FIND_SELF_EVERY).await;
            let members = known_members(&self.node).await;
            let Some(own) = members.iter().find(|it| it.node == self.node.me()) else { continue };
            if found_at != own.info.peer_urls && self.check_own(own, &whereabouts).await {
                found_at.clone_from(&own.info.peer_urls);
            }
        }
    }

    /// Warns if this node does not answer at its own peer URL. Returns whether it does.
    async fn check_own(&self, own: &Member, whereabouts: &Whereabouts) -> bool {
        let (known, ticket) = (urls_of(own), self.node.open_ticket());
        for url in &known {
            if self.node.confirm_ticket(&url.address(), ticket.number).await == Ok(Some(true)) {
                return true;
            }
        }
        if let Some(now) = whereabouts.moved_from(&known)
            && self.is_news(own.node, &now)
        {
            warn!(
                target: LOG_TARGET,
                known = own.info.peer_urls.join(","),
                now,
                "this node is not at the peer URL that the cluster knows; start it there again, or change the URL while a majority \
                 of the members runs: {}",
                update(own, &now)
            );
        }
        false
    }

    /// Warns if a member that calls this node cannot be reached at its peer URL.
    fn warn_of_unreachable(&self, member: &Member) {
        let Some(calls_from) = self.metrics.peer(member.node).calls_from() else { return };
        let known = urls_of(member);
        let moved_to = url_of(&calls_from).filter(|url| !known.contains(url));
        let now = moved_to.map_or(UNKNOWN.to_owned(), |url| url.to_string());
        if self.is_news(member.node, &now) {
            warn!(
                target: LOG_TARGET,
                member = member.info.name,
                known = member.info.peer_urls.join(","),
                now,
                "a member calls this node, and does not answer at the peer URL that the cluster knows; if it has moved, change the \
                 URL: {}",
                update(member, &now)
            );
        }
    }

    fn is_news(&self, node: NodeId, now: &str) -> bool {
        self.log_throttle.is_news(&format!("{node} moved to {now}"))
    }
}

/// The command that tells the cluster where a member is.
fn update(member: &Member, url: &str) -> String {
    let name = match member.info.name.as_str() {
        "" => format!("{:x}", member.node.0),
        name => name.to_owned(),
    };
    format!("quorate member update {} --peer-urls {}", shell_word(&name), shell_word(url))
}

fn urls_of(member: &Member) -> Vec<HttpUrl> {
    member.info.peer_urls.iter().filter_map(|url| url.parse().ok()).collect()
}

/// The URL of an address as the runtime has it: `HOST:PORT`, with `https://` before it for TLS.
fn url_of(address: &str) -> Option<HttpUrl> {
    match address.contains("://") {
        true => address.parse().ok(),
        false => format!("http://{address}").parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_moved_if_it_says_so_or_listens_at_no_known_port() {
        let moved = |announced: &str, listens_at: &str, known: &str| {
            let address = listens_at.parse().expect("it is an address");
            let listeners = vec![Listener { address, is_tls: false }];
            let whereabouts = Whereabouts { announced: announced.into(), listeners };
            whereabouts.moved_from(&[known.parse().expect("it is a URL")])
        };
        let (old, new) = ("10.0.0.1:2380", "10.0.0.1:7380");
        let known = "http://10.0.0.1:2380";
        assert_eq!(moved(old, old, known), None);
        assert_eq!(moved(new, new, known), Some("http://10.0.0.1:7380".into()));
        assert_eq!(moved("", "0.0.0.0:2380", known), None, "it may be reached there");
        assert_eq!(moved(old, "0.0.0.0:7380", known), Some("http://ADDRESS:7380".into()));
        assert_eq!(moved(old, new, known), Some("http://10.0.0.1:7380".into()));
        assert_eq!(
            moved("https://10.0.0.1:2380", old, known),
            Some("https://10.0.0.1:2380".into())
        );
    }
}
