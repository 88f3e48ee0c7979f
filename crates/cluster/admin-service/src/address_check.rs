//! Logs the findings of the [check of peer URLs](quorate_members::address_check), with the command that changes such a URL.

use std::sync::Arc;

use quorate_core::NodeId;
use quorate_duties::service::Member;
use quorate_frontend::ports::Listener;
use quorate_frontend::url::HttpUrl;
use quorate_members::address_check::AddressWatch;
use quorate_quoting::shell_word;
use quorate_runtime::Metrics;
use quorate_tls::LogThrottle;
use tracing::warn;

/// The name under which operators find and filter these lines of the log.
const LOG_TARGET: &str = "quorate_admin::address_check";
/// Stands for what only the person who runs the node knows.
const UNKNOWN: &str = "http://ADDRESS:PORT";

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
pub struct AddressLog {
    metrics: Arc<Metrics>,
    whereabouts: Whereabouts,
    is_listening: bool,
    log_throttle: LogThrottle,
}

impl AddressLog {
    /// `peer_url` is this node's, by its flags.
    pub fn new(metrics: Arc<Metrics>, whereabouts: Whereabouts, peer_url: &HttpUrl) -> Self {
        let is_listening = !whereabouts.listeners.is_empty() && peer_url.port != 0;
        AddressLog { metrics, whereabouts, is_listening, log_throttle: LogThrottle::default() }
    }

    fn is_news(&self, node: NodeId, now: &str) -> bool {
        self.log_throttle.is_news(&format!("{node} moved to {now}"))
    }
}

impl AddressWatch for AddressLog {
    fn is_listening(&self) -> bool {
        self.is_listening
    }

    fn is_calling(&self, peer: NodeId) -> bool {
        self.metrics.peer(peer).calls_from().is_some()
    }

    fn known_addresses(&self, member: &Member) -> Vec<String> {
        urls_of(member).iter().map(HttpUrl::address).collect()
    }

    fn on_own_unreachable(&self, own: &Member) {
        if let Some(now) = self.whereabouts.moved_from(&urls_of(own))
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
    }

    fn on_unreachable(&self, member: &Member) {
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
