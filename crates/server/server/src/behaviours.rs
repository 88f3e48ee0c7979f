//! Finds the [earlier behaviours](quorate_node::behaviours) that a node starts with, before it has opened a port.
//!
//! The file `BEHAVIOURS` in the data directory has one line, such as `known 15`: how sure the node is, and the bits of the kept
//! behaviours. It is written before the node's first log. So data without that file comes from an earlier version or from a
//! backup, and its feature level decides.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_core::Mutants;
use quorate_engine::{EngineOptions, LsmEngine};
use quorate_kv::request::Command;
use quorate_kv::store::Store;
use quorate_kv::wire;
use quorate_loops::engines;
use quorate_loops::recovery::{draw_log_id, log_options, read_log};
use quorate_members::behaviours::Certainty;
use quorate_node::behaviours::{
    Behaviours, EARLIER, EARLIER_UPTO, LEVEL, RECENT, TRUSTS_EXPIRED, kept_at,
};
use quorate_node::{DEFAULT_GROUP, Durable};
use quorate_storage::data_dir::{self, DataDir, DataDirError, Identity, LOG_NAME, Origin};
use quorate_storage::vfs::DiskVfs;
use tracing::warn;

use crate::config::{ClusterState, Config};
use crate::files::replace_file;
use crate::standby::StandbyFolder;
use crate::{ownership, rebuild, wal_dir};

pub(crate) const NAME: &str = "BEHAVIOURS";
const WORDS: [(&str, Certainty); 3] = [
    ("known", Certainty::Known),
    ("bootstrapping", Certainty::Bootstrapping),
    ("unknown", Certainty::Unknown),
];
/// An entry that raises the level is shorter than this.
const RAISE_BYTES_MAX: usize = 64;

/// The earlier behaviours that a node starts with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartBehaviours {
    pub(crate) kept: Behaviours,
    pub(crate) certainty: Certainty,
}

impl StartBehaviours {
    /// The behaviours of a cluster that is known to keep these.
    pub(crate) const fn known(kept: Behaviours) -> Self {
        StartBehaviours { kept, certainty: Certainty::Known }
    }

    /// What the data directory says. With an empty disk it is a guess, unless the node is the only member.
    pub(crate) fn on_disk(config: &Config) -> Self {
        let dir = &config.data_dir;
        let identity = data_dir::identity_at(&DiskVfs, dir).ok().flatten();
        let folder = StandbyFolder::of(dir);
        if identity.is_none() && (config.standby.is_on() || folder.exists()) {
            // A standby is new, but has the behaviours of its source.
            let unknown = StartBehaviours { kept: Behaviours::NONE, certainty: Certainty::Unknown };
            return read(&folder.node()).unwrap_or(unknown);
        }
        if let Some(saved) = identity.and_then(|_| read(dir)) {
            return saved;
        }
        let has_data = [LOG_NAME, engines::DIRECTORY].iter().any(|name| dir.join(name).exists());
        if let Some(identity) = identity.filter(|_| has_data) {
            let unknown = StartBehaviours { kept: EARLIER, certainty: Certainty::Unknown };
            return in_data(config, &identity).map_or(unknown, StartBehaviours::known);
        }
        let certainty = match config.cluster_state {
            ClusterState::New if config.members.len() == 1 => Certainty::Known,
            ClusterState::New => Certainty::Bootstrapping,
            ClusterState::Existing => Certainty::Unknown,
        };
        StartBehaviours { kept: Behaviours::NONE, certainty }
    }

    /// Tells the TLS of this process whether expired authorities count. They do until the node knows its cluster's behaviours,
    /// because a node with an empty disk could not ask an upgraded cluster otherwise.
    pub(crate) fn apply_to_tls(self) {
        let is_known = self.certainty == Certainty::Known;
        quorate_tls::refuse_expired_authorities(is_known && !self.kept.has(TRUSTS_EXPIRED));
    }

    /// Brings the file of an open data directory up to date. Existing data starts on a full disk too.
    pub(crate) fn keep_in(self, data_dir: &DataDir<DiskVfs>) -> Result<(), DataDirError> {
        if read(data_dir.path()) == Some(self) {
            return Ok(());
        }
        match self.write(data_dir.path()) {
            Err(source) if !data_dir.log_dir().exists() => {
                let (path, op) = (data_dir.path().to_owned(), "write BEHAVIOURS into");
                return Err(DataDirError::Io { path, op, source });
            }
            Err(error) => warn!(%error, "cannot write the file {NAME}; the next start tries again"),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Writes the file as a whole, or leaves it as it was.
    pub(crate) fn write(self, dir: &Path) -> io::Result<()> {
        let word = WORDS.iter().find(|(_, it)| *it == self.certainty).map_or("", |(word, _)| word);
        replace_file(dir, NAME, format!("{word} {}\n", self.kept.0))
    }
}

fn read(dir: &Path) -> Option<StartBehaviours> {
    let text = fs::read_to_string(dir.join(NAME)).ok()?;
    let (word, bits) = text.strip_suffix('\n')?.split_once(' ')?;
    let (_, certainty) = WORDS.into_iter().find(|(known, _)| *known == word)?;
    Some(StartBehaviours { kept: Behaviours(bits.parse().ok()?), certainty })
}

/// The behaviours by root's store and log. None if those cannot tell; the start itself reports and repairs what is wrong.
fn in_data(config: &Config, identity: &Identity) -> Option<Behaviours> {
    let path = &config.data_dir;
    let engine_dir = path.join(engines::DIRECTORY).join(DEFAULT_GROUP.0.to_string());
    // Opening the data may write to it, and the start refuses these directories unchanged.
    if rebuild::is_unfinished(path)
        || rebuild::is_superseded(path)
        || ownership::check(config, &[]).is_err()
    {
        return None;
    }
    let data_dir = DataDir::open(&DiskVfs, path, identity, draw_log_id()).ok()?;
    // An earlier version has given it a layout, so the level is at least 17.
    if data_dir.layout().is_some() && identity.origin != Origin::Restored {
        return Some(RECENT);
    }
    let engine =
        LsmEngine::open(engine_dir.exists().then_some(&engine_dir)?, EngineOptions::default());
    let store = Store::open(engine.ok()?.into(), Mutants::NONE).ok()?;
    let (mut level, mut kept) = (store.level(), store.auth().kept_behaviours());
    let mut is_whole = !store.applied().is_empty();
    let mut durable = Durable::new([(DEFAULT_GROUP, store.into_engine())].into());
    // After a crash, only the log may have the entry that has raised the level.
    if level <= EARLIER_UPTO && data_dir.log_dir().exists() {
        wal_dir::prepare(&data_dir, config.wal_dir.as_deref()).ok()?;
        let (dir, options) = (data_dir.log_dir(), log_options(data_dir.log_id(), 0));
        let recovered = read_log(dir, options, durable, Arc::default());
        durable = recovered.ok()?.durable;
        if let Some(log) = durable.logs.groups.get(&DEFAULT_GROUP).map(|group| &group.log) {
            let entries = log.slice(log.first_index()..=log.last_index());
            is_whole |= log.base().index.0 == 0 && !entries.is_empty();
            for entry in entries.iter().filter(|it| it.payload.len() < RAISE_BYTES_MAX) {
                if let Ok(Command::RaiseLevel(raise)) = wire::decode(entry.payload.clone())
                    && raise.level > level
                {
                    (level, kept) = (raise.level, raise.kept);
                }
            }
        }
    }
    durable.engines.remove(&DEFAULT_GROUP)?.close().ok()?;
    is_whole.then(|| if level >= LEVEL { kept } else { kept_at(level) })
}

#[cfg(test)]
mod tests {
    use quorate_kv::request::{Level, RaiseLevelRequest};

    use super::*;
    use crate::config::Settings;

    const IDENTITY: Identity = Identity { cluster_id: 1, node_id: 2, origin: Origin::Founded };

    fn config(dir: &Path) -> Config {
        Config::from_settings(Settings { data_dir: Some(dir.into()), ..Settings::default() })
            .expect("the defaults are right")
    }

    /// A directory without the file, whose store has this level.
    fn stored(level: u32, kept: Behaviours) -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a directory");
        DataDir::open(&DiskVfs, dir.path(), &IDENTITY, draw_log_id()).expect("it is empty");
        let path = dir.path().join(engines::DIRECTORY).join(DEFAULT_GROUP.0.to_string());
        let engine = LsmEngine::open(path, EngineOptions::default()).expect("there is room");
        let mut store = Store::open(engine.into(), Mutants::NONE).expect("it is empty");
        let raise = RaiseLevelRequest { level: Level(level), term: 1, kept };
        store.apply(&Command::RaiseLevel(raise)).expect("it applies");
        store.commit_with(b"applied");
        store.into_engine().close().expect("there is room");
        dir
    }

    #[test]
    fn data_without_the_file_keeps_the_earlier_behaviours_up_to_level_14() {
        let (none, some) = (Behaviours::NONE, Behaviours(5));
        for (level, in_entry, kept) in [
            (0, none, EARLIER),
            (14, none, EARLIER),
            (15, none, RECENT),
            (20, none, RECENT),
            (21, some, some),
        ] {
            let dir = stored(level, in_entry);
            let found = StartBehaviours::on_disk(&config(dir.path()));
            assert_eq!(found, StartBehaviours::known(kept), "level {level}");
        }
    }

    #[test]
    fn the_file_wins_over_the_level() {
        for (level, kept) in [(0, Behaviours::NONE), (18, EARLIER)] {
            for (_, certainty) in WORDS {
                let (dir, saved) =
                    (stored(level, Behaviours::NONE), StartBehaviours { kept, certainty });
                saved.write(dir.path()).expect("there is room");
                assert_eq!(StartBehaviours::on_disk(&config(dir.path())), saved);
            }
        }
    }

    #[test]
    fn a_first_start_that_has_left_only_its_identity_is_still_new() {
        let dir = tempfile::tempdir().expect("a directory");
        DataDir::open(&DiskVfs, dir.path(), &IDENTITY, draw_log_id()).expect("it is empty");
        let found = StartBehaviours::on_disk(&config(dir.path()));
        assert_eq!(found, StartBehaviours::known(Behaviours::NONE));
    }
}
