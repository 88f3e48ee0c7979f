//! Compares addresses, so that a login goes only where it belongs.

use std::net::IpAddr;

use quorate_client::proto::shards::ApiPort;

/// A port as `HOST:PORT`.
pub(crate) fn of_port(ApiPort { host, port, .. }: &ApiPort) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Whether a host is this machine, whichever machine says it.
pub(crate) fn is_local_host(host: &str) -> bool {
    host == "localhost"
        || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback() || it.is_unspecified())
}

/// The same for `HOST:PORT`, or for the URL of a port or a socket.
pub fn is_local(address: &str) -> bool {
    address.starts_with("unix:") || is_local_host(host_and_port(address).0)
}

/// Whether two addresses name one port, with or without a scheme.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|address| match host_and_port(address) {
        ("localhost", port) => ("127.0.0.1", port),
        parts => parts,
    });
    one.0.eq_ignore_ascii_case(other.0) && one.1 == other.1
}

fn host_and_port(address: &str) -> (&str, &str) {
    let address = address.trim().trim_start_matches("http://").trim_start_matches("https://");
    let (host, port) = address.trim_end_matches('/').rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_its_host_and_its_port() {
        assert!(is_same("https://localhost:2379/", "127.0.0.1:2379") && is_same("DB:1", "db:1"));
        assert!(!is_same("db:1", "db:2") && !is_same("unix:///a", "unix:///b"));
        assert!(is_local("[::1]:1") && is_local("unix:///a") && !is_local("http://db:1"));
    }
}
