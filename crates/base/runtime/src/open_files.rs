//! How many files the process may have open, connections included, and how many of them are for clients.
//!
//! The log needs a file for its next segment, the engine for its tables, and a peer for its connection. Clients can open
//! any number of connections, so theirs are bounded, and the rest of the node keeps a reserve.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The engines have up to 256 tables open, and as many files again are for merges and the logs.
const FOR_STORAGE: usize = 512;
/// Each event loop has so many connections with each peer.
const PER_PEER_AND_LOOP: usize = 4;
/// The reserve is for the largest cluster, because members and event loops are added while clients hold their connections.
pub const PEERS_RESERVED: usize = 120;
/// See [`PEERS_RESERVED`].
pub const EVENT_LOOPS_RESERVED: usize = 16;
const RESERVE: usize = FOR_STORAGE + PER_PEER_AND_LOOP * PEERS_RESERVED * EVENT_LOOPS_RESERVED;

/// Raises the soft limit on open files to the hard limit, and returns it. Many systems start a process with 1,024, for
/// programs that use `select`, and let it raise the limit itself.
pub fn raise_limit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let limit = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        // The node works with fewer files too.
        Err(_) => limit.current,
    };
    limit.map_or(usize::MAX, |files| usize::try_from(files).unwrap_or(usize::MAX))
}

/// How many connections clients may have under a limit on open files.
pub fn for_clients(limit: usize) -> usize {
    limit - RESERVE.min(limit / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_never_have_all_files() {
        assert_eq!(for_clients(1_048_576), 1_040_384);
        assert_eq!(for_clients(1024), 512);
        assert_eq!(for_clients(256), 128);
    }

    #[test]
    fn the_limit_is_raised_as_far_as_it_can_be() {
        let limit = raise_limit();
        let now = getrlimit(Resource::Nofile);
        assert_eq!(now.current, now.maximum);
        assert_eq!(now.maximum.map_or(usize::MAX, |files| files as usize), limit);
    }
}
