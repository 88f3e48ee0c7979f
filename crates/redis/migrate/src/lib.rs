//! Imports an RDB file into a cluster, or follows a running Redis or Valkey: the work behind `quorate redis`.
//!
//! | module | what it does |
//! |---|---|
//! | `snapshot` | checks an RDB file, and turns its keys into commands |
//! | `target` | has the cluster carry out each command exactly once |
//! | `follow`, `changes` | import a running server's snapshot, and then apply its commands |
//! | `restore` | copies the keys with one prefix from the states of a backup |
//! | `rewrite` | turns the forms that only a replica takes into those of a client |
//! | `skipped`, `keys` | list the keys that the cluster can't take, and find the commands that use them |
//! | `source`, `backlog` | receive both as a replica does, and keep them on disk until they are applied |
//! | `deadlines` | keeps keys from expiring here while the source decides on that |
//! | `guard` | lets them expire again if `follow` is killed |
//! | `server` | the address and the login of a server |
//!
//! What must never live here: access to a node's store. The cluster is written to as any client does.
//!
//! Open first: `snapshot.rs`, `target.rs`, `follow.rs`.

mod backlog;
mod changes;
mod deadlines;
mod error;
mod follow;
mod guard;
mod keys;
mod restore;
mod rewrite;
mod server;
mod skipped;
mod snapshot;
mod source;
mod target;

use std::fs::File;

use quorate_api_redis::settings::dialect::set_database_count;
use quorate_quoting as quoting;
use quorate_redis::command::KEY_BYTES_MAX;
use quorate_redis::database::DATABASES;
use quorate_terminal::print;

pub use error::MigrateError;
pub use follow::run as follow;
pub use guard::HeldSlots;
pub use restore::{PrefixRestore, SavedKeys};
pub use server::Server;
use snapshot::Loader;
pub use snapshot::{Choice, Contents, check};
pub use target::Target;

/// Connects to a cluster. Refuses one that has keys, unless they may be replaced.
pub fn connect(servers: Vec<Server>, choice: &Choice) -> Result<Target, MigrateError> {
    let mut target = Target::connect(servers.into())?;
    let sizes = target.sizes()?.into_iter().filter(|(database, _)| choice.writes_to(*database));
    // This process parses each command before it sends it.
    set_database_count(target.databases.max(DATABASES));
    match sizes.map(|(_, keys)| keys).fold(0, i64::saturating_add) {
        keys if keys > 0 && !choice.replace => Err(MigrateError::NotDone(format!(
            "the cluster has {keys} keys already, and nothing was written. With --replace, \
                 keys of the same name are replaced and the others stay"
        ))),
        _ => Ok(target),
    }
}

/// Writes the keys of a file that has passed [`check`], and prints a summary. After an error, some keys may have been written.
pub fn import(
    file: &File,
    contents: &Contents,
    mut target: Target,
    choice: &Choice,
) -> Result<(), MigrateError> {
    contents.check_databases(&target)?;
    if contents.has_long_names {
        target.learn_name_limit()?;
    }
    let mut skipped = &contents.skipped;
    let rechecked;
    if target.name_bytes_max == KEY_BYTES_MAX {
        let name = "the file, until the cluster has finished its upgrade";
        rechecked = snapshot::check_within(file, name, choice, KEY_BYTES_MAX)?;
        for line in rechecked.skipped.lines().filter(|it| !skipped.has(it.database, it.key)) {
            print(&format!("skipped: {line}\n"))?;
        }
        skipped = &rechecked.skipped;
    }
    let loaded = Loader::new(&mut target, None).file(file, choice, skipped).map_err(|error| {
        let advice = "Some keys may have been written. Import the file again with --replace.";
        MigrateError::NotDone(format!("{error}\n{advice}"))
    })?;
    Ok(print(&format!("{loaded}\n"))?)
}

/// A key or a word of a command in a message.
fn shown(bytes: &[u8]) -> String {
    const SHOWN_BYTES: usize = 100;
    let more = if bytes.len() > SHOWN_BYTES { "…" } else { "" };
    format!("{}{more}", quoting::bytes(&bytes[..bytes.len().min(SHOWN_BYTES)]))
}

/// The name and the first argument of a command in a message. Values are left out, since they may be secret.
fn shown_command(words: &[bytes::Bytes]) -> String {
    words.iter().take(2).map(|word| shown(word)).collect::<Vec<_>>().join(" ")
}
