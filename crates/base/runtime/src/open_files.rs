//! How many files the process may have open, connections included, and how many of them are for clients.
//!
//! The log needs a file for its next segment, the engine for its tables, and a peer for its connection. Clients can open
//! any number of connections, so theirs are bounded, and the rest of the node keeps a reserve.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// What the log, the engine and peers keep: the engine has up to 256 tables open, and as many files again are for merges,
/// the log and connections of peers.
const RESERVE: usize = 512;

/// How many connections of peers that covers. Each event loop has four with each peer.
const PEER_CONNECTIONS_COVERED: usize = 128;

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

/// How many connections clients may have under a limit on open files. `links` is the number of peers times that of event loops.
pub fn for_clients(limit: usize, links: usize) -> usize {
    limit - (RESERVE + (4 * links).saturating_sub(PEER_CONNECTIONS_COVERED)).min(limit / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_never_have_all_files() {
        assert_eq!(for_clients(1_048_576, 4), 1_048_064);
        assert_eq!(for_clients(1024, 4), 512);
        assert_eq!(for_clients(256, 4), 128);
        assert_eq!(for_clients(4096, 49 * 4), 4096 - 384 - 784);
    }

    #[test]
    fn the_limit_is_raised_as_far_as_it_can_be() {
        let limit = raise_limit();
        let now = getrlimit(Resource::Nofile);
        assert_eq!(now.current, now.maximum);
        assert_eq!(now.maximum.map_or(usize::MAX, |files| files as usize), limit);
    }
}
