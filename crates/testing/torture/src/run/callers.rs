//! Tells which node has opened a connection to a relay, for systems whose nodes do not say. All come from 127.0.0.1, so
//! this asks Linux, which takes milliseconds.

use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use quorate_core::{SortedMap, lock};

use crate::NodeIndex;

/// The node of each of our processes.
#[derive(Clone, Debug, Default)]
pub(super) struct Callers(Arc<Mutex<SortedMap<NodeIndex, Vec<u32>>>>);

impl Callers {
    pub(super) fn set(&self, node: NodeIndex, pids: Vec<u32>) {
        lock(&self.0).insert(node, pids);
    }

    /// The [`name`] of the node that has the socket with this address. It is empty if that is none of ours.
    pub(super) fn identify(&self, address: SocketAddr) -> String {
        let nodes = lock(&self.0).clone();
        // The table is no snapshot: a read can miss a line while sockets come and go.
        let found = (0..3).find_map(|_| {
            let sockets = sockets_at(address.port());
            nodes.iter().find(|(_, pids)| pids.iter().any(|pid| has_one_of(*pid, &sockets)))
        });
        found.map_or_else(String::new, |(node, _)| name(*node))
    }
}

/// A name that is no part of another node's.
pub(super) fn name(node: NodeIndex) -> String {
    format!("<{node}>")
}

/// The sockets with this local port, as the links in `/proc/PID/fd` name them.
fn sockets_at(port: u16) -> Vec<String> {
    let suffix = format!(":{port:04X}");
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(fs::read_to_string);
    let lines = tables.iter().flatten().flat_map(|table| table.lines());
    let sockets = lines.filter_map(|line| {
        let mut fields = line.split_whitespace();
        fields.nth(1).filter(|local| local.ends_with(&suffix))?;
        Some(format!("socket:[{}]", fields.nth(7)?))
    });
    sockets.collect()
}

/// Whether the process has one of the sockets.
fn has_one_of(pid: u32, sockets: &[String]) -> bool {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let mut links = files.filter_map(|file| fs::read_link(file.path()).ok());
    links.any(|link| sockets.iter().any(|socket| link.as_os_str() == socket.as_str()))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_is_told_by_its_process() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let caller = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (callers, from) = (Callers::default(), caller.local_addr().unwrap());
        assert_eq!(callers.identify(from), "");
        callers.set(NodeIndex(2), vec![std::process::id()]);
        assert_eq!(callers.identify(from), "<n3>");
    }
}
