//! The cluster's settings for coordinators. Only leaders read them, before they propose, so all replicas apply an entry alike.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_kafka_catalog::{ClusterSettings, SettingValues};
use quorate_multiraft::directory::Directory;

use crate::limits::{SESSION_TIMEOUT_MS, TRANSACTION_TIMEOUT_MS, ensure};
use crate::{Command, Options, Refusal};

/// The settings as of one directory.
pub(crate) struct Settings {
    /// The options where the cluster has no setting.
    defaults: Options,
    /// The settings that this node was started with.
    own: SettingValues,
    directory_version: u64,
    session_timeout_ms: RangeInclusive<u32>,
    transaction_timeout_ms: RangeInclusive<u32>,
}

impl Settings {
    pub(crate) fn new(defaults: Options, own: SettingValues) -> Self {
        Settings {
            defaults,
            own,
            directory_version: 0,
            session_timeout_ms: SESSION_TIMEOUT_MS,
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
        }
    }

    /// Reads the settings again if the directory has changed, and updates the options.
    pub(crate) fn follow(&mut self, directory: &Directory, options: &mut Options) {
        if self.directory_version == directory.version {
            return;
        }
        self.directory_version = directory.version;
        let settings = ClusterSettings::for_leader(directory, &self.own);
        let bound = |name: &str, default: &u32| settings.get(name).unwrap_or(*default);
        self.session_timeout_ms = bound("group.min.session.timeout.ms", SESSION_TIMEOUT_MS.start())
            ..=bound("group.max.session.timeout.ms", SESSION_TIMEOUT_MS.end());
        self.transaction_timeout_ms =
            1..=bound("transaction.max.timeout.ms", TRANSACTION_TIMEOUT_MS.end());
        *options = self.defaults.clone();
        for (name, unit_ms, option) in [
            ("group.initial.rebalance.delay.ms", 1, &mut options.initial_rebalance_delay),
            ("offsets.retention.minutes", 60_000, &mut options.offsets_retention),
            ("transactional.id.expiration.ms", 1, &mut options.transactional_id_retention),
        ] {
            if let Some(count) = settings.get::<u32>(name) {
                *option = Duration::from_millis(unit_ms) * count;
            }
        }
    }

    /// Checks the timeout that a client asks for.
    pub(crate) fn check(&self, command: &Command) -> Result<(), Refusal> {
        match command {
            Command::Join(join) => ensure(
                self.session_timeout_ms.contains(&join.session_timeout_ms),
                Refusal::INVALID_SESSION_TIMEOUT,
            ),
            Command::Init(init) => ensure(
                self.transaction_timeout_ms.contains(&init.timeout_ms),
                Refusal::INVALID_TRANSACTION_TIMEOUT,
            ),
            _ => Ok(()),
        }
    }
}
