//! Restores the Consul keys with one prefix from the stores of a backup into a running cluster.

use std::collections::BTreeSet;

use quorate_command::counted;
use quorate_host::KeyWriter;
use quorate_registry::layout::{self, Section};
use quorate_registry::records::{Lock, Value, decode};
use quorate_server::restore::{UnpackedPart, WantedPart};

use super::etcd_keys::pages;
use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::quoting::printable;
use crate::{print, waiting_runtime};

pub(super) struct ConsulRestore {
    pub(super) from: String,
    pub(super) to: String,
    pub(super) replaces: bool,
    pub(super) detaches_leases: bool,
}

impl ConsulRestore {
    pub(super) fn run(
        &self,
        endpoints: &EndpointArgs,
        unpack: &dyn Fn(WantedPart) -> Result<UnpackedPart, CliError>,
    ) -> Result<(), CliError> {
        let (runtime, writer) = (waiting_runtime()?, KeyWriter::new(endpoints)?);
        runtime.block_on(self.check(&writer))?;
        let (keys, skipped) = self.read(unpack(WantedPart::EtcdKeys(layout::everything()))?)?;
        if skipped > 0 {
            eprintln!(
                "warning: skipped {} that the end of a session deletes; --detach-leases restores them",
                counted(skipped, "key")
            );
        }
        if keys.is_empty() {
            return Err(CliError::NotDone(format!(
                "the backup has no Consul key to restore under `{}`; check the prefix, or use an earlier backup",
                printable(&self.from)
            )));
        }
        if keys.iter().any(|(key, _)| key.is_empty() || key.len() > layout::NAME_BYTES_MAX) {
            return Err(CliError::misuse(
                "with this --as, a key would be empty or too long, so nothing was written",
            ));
        }
        // Clients may have written while the backup was read.
        runtime.block_on(self.check(&writer))?;
        let restored = counted(keys.len() as u64, "Consul key");
        runtime.block_on(writer.write(keys, self.replaces)).map_err(|why| {
            CliError::NotDone(format!(
                "{}\nSome keys may have been written. Run the command again with --replace.",
                printable(&why)
            ))
        })?;
        print(&format!("restored {restored}\n"))
    }

    /// Fails if the cluster does not answer, or has keys that may not be replaced.
    async fn check(&self, writer: &KeyWriter) -> Result<(), CliError> {
        let found = writer.first_key(&self.to).await;
        match found.map_err(|why| CliError::NotDone(printable(&why)))?.filter(|_| !self.replaces) {
            Some(present) => Err(CliError::NotDone(format!(
                "`{}` exists, so nothing was written; give another prefix with --as, or add --replace",
                printable(&present)
            ))),
            None => Ok(()),
        }
    }

    /// The values under their new keys, and how many are skipped. A registry always fits into memory.
    fn read(&self, part: UnpackedPart) -> Result<(Vec<(String, Value)>, u64), CliError> {
        let (mut values, mut ephemeral) = (Vec::<(String, Value)>::new(), BTreeSet::new());
        for page in pages(part.stores) {
            for kv in page? {
                let Some((section, key)) = Section::of(&kv.key) else { continue };
                let Some(key) =
                    key.strip_prefix(&self.from).map(|rest| format!("{}{rest}", self.to))
                else {
                    continue;
                };
                let is_ephemeral = |lock: Lock| lock.deletes_key && !lock.session.is_empty();
                match section {
                    Section::Value => values.extend(decode(&kv.value).map(|value| (key, value))),
                    Section::Lock if decode(&kv.value).is_some_and(is_ephemeral) => {
                        _ = ephemeral.insert(key)
                    }
                    _ => {}
                }
            }
        }
        let found = values.len();
        values.retain(|(key, _)| self.detaches_leases || !ephemeral.contains(key));
        let skipped = (found - values.len()) as u64;
        Ok((values, skipped))
    }
}
