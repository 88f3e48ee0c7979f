//! The founding members of a node's cluster, in its data directory.
//!
//! The log does not name the founding members, since they are members before its first entry. At the first start,
//! `--initial-cluster` names them. At later starts the flag may have other values, as in etcd. So the file `FOUNDERS` keeps the
//! first value:
//!
//! ```text
//! quorate founders
//! n1=http://10.0.0.1:2380
//! n2=http://10.0.0.2:2380
//! token shop
//! ```
//!
//! A member has a line for each of its peer URLs. The file needs no checksum. The ids of the node and of its cluster are
//! computed from its content, and must match the directory's [`Identity`].
//!
//! Directories of earlier versions have no such file. They get one at the first start with the flags of the founding. Until
//! then, the members are read from the log or the store ([`first_in`]).

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_engine::EngineError;
use quorate_node::{DEFAULT_GROUP, Durable, membership_in};
use quorate_raft::{Entry, Membership};
use quorate_storage::data_dir::{DataDirError, Identity};

use crate::config::{Config, HttpUrl, Member, cluster_id};
use crate::files::replace_file;

const NAME: &str = "FOUNDERS";
const TITLE: &str = "quorate founders";

/// The founding members, if the directory at `dir` has them.
pub(crate) fn read(dir: &Path, identity: &Identity) -> Option<Vec<Member>> {
    let text = fs::read_to_string(dir.join(NAME)).ok()?;
    decode(&text)
        .filter(|(token, members)| {
            cluster_id(token, members).0 == identity.cluster_id
                && members.iter().any(|member| member.id.0 == identity.node_id)
        })
        .map(|(_, members)| members)
}

/// Writes the founding members into the directory at `dir`, unless it has them, or the flags are not those of the founding any
/// more.
pub(crate) fn keep(dir: &Path, config: &Config, identity: &Identity) -> Result<(), DataDirError> {
    if config.cluster.0 != identity.cluster_id || read(dir, identity).is_some() {
        return Ok(());
    }
    let (path, op) = (dir.to_owned(), "write FOUNDERS into");
    write(dir, config).map_err(|source| DataDirError::Io { path, op, source })
}

fn write(dir: &Path, config: &Config) -> io::Result<()> {
    replace_file(dir, NAME, encode(&config.token, &config.members))
}

fn encode(token: &str, members: &[Member]) -> String {
    let members = members
        .iter()
        .flat_map(|member| member.peer_urls().map(|url| format!("{}={url}\n", member.name)));
    // The token is last because it may have any character, even a line break.
    format!("{TITLE}\n{}token {token}\n", members.collect::<String>())
}

fn decode(text: &str) -> Option<(String, Vec<Member>)> {
    let mut rest = text.strip_prefix(TITLE)?.strip_prefix('\n')?;
    let mut lines = Vec::new();
    let token = loop {
        if let Some(token) = rest.strip_prefix("token ") {
            break token.strip_suffix('\n')?;
        }
        let (line, behind) = rest.split_once('\n')?;
        let (name, url) = line.split_once('=')?;
        lines.push((name, HttpUrl::with_any_port(url).ok()?));
        rest = behind;
    };
    Some((token.into(), Member::all(token, &lines)))
}

/// The first membership in a node's log, or else the one in its store; none if neither has one.
///
/// # Errors
/// If the store could not be read.
pub(crate) fn first_in(durable: &Durable) -> Result<Option<Arc<Membership>>, EngineError> {
    named_in(durable, |entries| entries.iter().find_map(|entry| entry.membership.clone()))
}

/// The last membership in a node's log, or else the one in its store.
///
/// # Errors
/// As with [`first_in`].
pub(crate) fn last_in(durable: &Durable) -> Result<Option<Arc<Membership>>, EngineError> {
    named_in(durable, |entries| entries.iter().rev().find_map(|entry| entry.membership.clone()))
}

/// The membership that `pick` finds in the log, or else the one in the store.
fn named_in(
    durable: &Durable,
    pick: impl FnOnce(&[Entry]) -> Option<Arc<Membership>>,
) -> Result<Option<Arc<Membership>>, EngineError> {
    let log = durable.logs.groups.get(&DEFAULT_GROUP).map(|group| &group.log);
    let named = log.and_then(|log| pick(log.slice(log.first_index()..=log.last_index())));
    match (named, durable.engines.get(&DEFAULT_GROUP)) {
        (None, Some(engine)) => membership_in(engine),
        (named, _) => Ok(named),
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::data_dir::Origin;

    use super::*;
    use crate::config::Settings;

    fn config(token: &str) -> Config {
        let initial_cluster =
            ["n1=http://127.0.0.1:2380", "n2=https://db-2.example:2380", "n2=http://10.0.0.2:2380"];
        let settings = Settings {
            name: "n1".into(),
            initial_cluster: initial_cluster.map(String::from).into(),
            initial_cluster_token: token.into(),
            ..Settings::default()
        };
        Config::from_settings(settings).expect("it is right")
    }

    #[test]
    fn a_directory_remembers_who_founded_its_cluster_and_believes_no_other_file() {
        let dir = tempfile::tempdir().expect("a directory");
        for token in ["shop", "", "two\nlines\n", "token =x "] {
            let config = config(token);
            let identity = Identity {
                cluster_id: config.cluster.0,
                node_id: config.node.0,
                origin: Origin::Founded,
            };
            write(dir.path(), &config).expect("there is room");
            assert_eq!(read(dir.path(), &identity), Some(config.members.clone()), "{token:?}");
            for other in [
                Identity { cluster_id: identity.cluster_id ^ 1, ..identity },
                Identity { node_id: identity.node_id ^ 1, ..identity },
            ] {
                assert_eq!(read(dir.path(), &other), None);
            }
        }
        let text = encode("shop", &config("shop").members);
        for cut in 0..text.len() {
            assert_eq!(decode(&text[..cut]), None, "cut at {cut}");
        }
    }
}
