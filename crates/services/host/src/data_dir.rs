//! The agent's directory. Its files hold tokens, so they are private. `docs/internals/formats.md` describes them.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use quorate_api_consul::decode::uuid;
use serde_json::Value;

use crate::definitions::Definitions;
use crate::local::LocalState;
use crate::reports::{Absence, Reports};

const UUID: &str = "node-id";
/// An empty file. Without it, the keys that earlier releases ignored wait, and expired authorities count.
const ADOPTED: &str = "settings-adopted";
pub(crate) const DEFINITIONS: &str = "registrations.json";
pub(crate) const QUEUE: &str = "queued.json";
pub(crate) const REPORTS: &str = "checks.json";
pub(crate) const CLUSTER: &str = "cluster.json";

pub(crate) struct DataDir {
    path: PathBuf,
    /// The directory itself, which this process has locked.
    directory: File,
    /// The last text of each file that this process has written, and whether it is durable.
    written: BTreeMap<&'static str, (String, bool)>,
}

/// What an agent finds at its start.
pub(crate) struct Stored {
    pub(crate) uuid: String,
    pub(crate) local: LocalState,
    /// Why a check may lack its report.
    pub(crate) absence: Absence,
    /// Null if nothing is known.
    pub(crate) cluster: Value,
}

impl DataDir {
    /// Whether an agent of an earlier release has made the directory, and its operator has not adopted the settings yet.
    pub(crate) fn is_waiting(path: &Path) -> bool {
        path.join(DEFINITIONS).exists() && !path.join(ADOPTED).exists()
    }

    /// Creates the directory if there is none. Unless the agent `is_waiting`, the settings count as adopted from now on.
    pub(crate) fn open(path: &Path, is_waiting: bool, now_ms: u64) -> io::Result<(Self, Stored)> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        let mut data =
            DataDir { path: path.into(), directory: File::open(path)?, written: BTreeMap::new() };
        data.directory.try_lock().map_err(|_| io::Error::other("another agent uses it"))?;
        let is_new = data.read(DEFINITIONS)?.is_none();
        if !is_waiting {
            data.read_or_create(ADOPTED, "")?;
        }
        if is_new {
            data.read_or_create(REPORTS, "{}")?;
        }
        let drawn = uuid(rand::random());
        let mut uuid = data.read_or_create(UUID, &drawn)?.trim().to_owned();
        // An empty or zeroed file names no host, and the members would refuse each heartbeat.
        if uuid.bytes().all(|byte| byte == 0) {
            data.save(UUID, drawn.clone(), true)?;
            uuid = drawn;
        }
        let unreadable = |name, why| {
            io::Error::other(format!(
                "{name}: {why}; delete the file to start without its registrations"
            ))
        };
        let definitions = data.read_or_create(DEFINITIONS, "[]")?;
        let definitions = Definitions::decode(definitions.as_bytes())
            .map_err(|why| unreadable(DEFINITIONS, why))?;
        let queue = LocalState::decode_queue(&json(&data.read_or_create(QUEUE, "[]")?))
            .map_err(|why| unreadable(QUEUE, why))?;
        let (reports, absence) =
            match data.read(REPORTS)?.map(|text| Reports::decode(&json(&text), now_ms)) {
                None => (Reports::default(), Absence::Upgrade),
                Some(None) => (Reports::default(), Absence::Damage),
                Some(Some(reports)) => (reports, Absence::New),
            };
        let cluster = json(&data.read(CLUSTER)?.unwrap_or_default());
        let local = LocalState { definitions, reports, queue, ..LocalState::default() };
        Ok((data, Stored { uuid, local, absence, cluster }))
    }

    /// Replaces a file, unless it has this text. After a power cut, a file that `is_durable` has it still.
    pub(crate) fn save(
        &mut self,
        name: &'static str,
        text: String,
        is_durable: bool,
    ) -> io::Result<()> {
        if self
            .written
            .get(name)
            .is_some_and(|(old, was_durable)| *old == text && (*was_durable || !is_durable))
        {
            return Ok(());
        }
        self.written.remove(name);
        let draft = self.path.join(format!("{name}.new"));
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
        file.write_all(text.as_bytes())?;
        if is_durable {
            file.sync_all()?;
        }
        fs::rename(draft, self.path.join(name))?;
        if is_durable {
            self.directory.sync_all()?;
        }
        self.written.insert(name, (text, is_durable));
        Ok(())
    }

    fn read(&self, name: &str) -> io::Result<Option<String>> {
        match fs::read(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => Ok(Some(String::from_utf8_lossy(&read?).into())),
        }
    }

    fn read_or_create(&mut self, name: &'static str, initial: &str) -> io::Result<String> {
        match self.read(name)? {
            Some(text) => Ok(text),
            None => self.save(name, initial.into(), true).map(|()| initial.into()),
        }
    }
}

/// Null if the text is no JSON.
fn json(text: &str) -> Value {
    serde_json::from_slice(text.as_bytes()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_or_zeroed_id_is_replaced_for_good() {
        let folder = tempfile::tempdir().unwrap();
        let id = || DataDir::open(folder.path(), false, 0).unwrap().1.uuid;
        for text in ["", "\0\0\0"] {
            fs::write(folder.path().join(UUID), text).unwrap();
            let first = id();
            assert_eq!((first.len(), id()), (36, first));
        }
    }
}
