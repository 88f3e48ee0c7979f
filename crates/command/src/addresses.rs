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
    has_same_host(one, other) && host_and_port(one).1 == host_and_port(other).1
}

/// Whether two addresses name one host.
pub(crate) fn has_same_host(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|address| match host_and_port(address).0 {
        "localhost" => "127.0.0.1",
        host => host,
    });
    one.eq_ignore_ascii_case(other)
}

/// The addresses that the nodes at `asked` advertise, as this machine names them. A remote node's 127.0.0.1 is that node's host.
pub(crate) fn seen_from_here(asked: &[String], advertised: Vec<String>) -> Vec<String> {
    if asked.iter().any(|it| is_local(it)) {
        return advertised;
    }
    let mut seen = Vec::new();
    for address in advertised {
        if is_local(&address) {
            let port = host_and_port(&address).1;
            seen.extend(asked.iter().map(|it| format!("{}:{port}", host_and_port(it).0)));
        } else {
            seen.push(address);
        }
    }
    seen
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

    #[test]
    fn the_loopback_address_of_a_remote_node_is_not_this_machine() {
        let advertised = vec!["http://localhost:6".to_string(), "other:7".to_string()];
        assert_eq!(seen_from_here(&["db:1".into()], advertised.clone()), ["db:6", "other:7"]);
        assert_eq!(seen_from_here(&["127.0.0.1:1".into()], advertised.clone()), advertised);
    }
}
