//! The state that the agent's tasks share, and its way to the disk.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, UNIX_EPOCH};

use quorate_agent::{Connector, Networks};
use quorate_api_consul::ANONYMOUS_SECRET;
use quorate_core::lock;
use quorate_http::HttpPort;
use quorate_tls::LogThrottle;
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use crate::cache::Cache;
use crate::checks::Running;
use crate::data_dir::{CLUSTER, DEFINITIONS, DataDir, QUEUE, REPORTS};
use crate::definitions::Source;
use crate::files::Files;
use crate::flags::{AgentFlags, Identity, Settings};
use crate::heartbeat::Membership;
use crate::local::LocalState;
use crate::members::Members;
use crate::merge::Flights;
use crate::removals::records_of;
use crate::reports::Absence;
use crate::rights::KnownRights;
use crate::watches::Watching;

/// The least time between two writes of renewals to the disk. A crash loses those of this time, which only shortens a TTL.
const SAVE_EVERY: Duration = Duration::from_millis(200);

/// A running agent.
pub(crate) struct HostAgent {
    pub(crate) flags: AgentFlags,
    pub(crate) identity: Identity,
    pub(crate) clock: Clock,
    pub(crate) networks: Networks,
    pub(crate) connector: Connector,
    pub(crate) data_dir: Mutex<DataDir>,
    /// Whether the keys that earlier releases ignored still have no effect.
    pub(crate) is_waiting: bool,
    pub(crate) members: Arc<Members>,
    pub(crate) flights: Flights,
    pub(crate) cache: Cache,
    pub(crate) port: Arc<HttpPort>,
    /// Whether the agent shows a certificate to the members.
    pub(crate) has_certificate: bool,
    pub(crate) state: Mutex<State>,
    pub(crate) membership: watch::Sender<Membership>,
    /// Why no member has answered the last heartbeat; none if one has.
    pub(crate) absence: watch::Sender<Option<String>>,
    /// The version of the users, as the heartbeats tell it.
    pub(crate) users_version: watch::Sender<Option<u64>>,
    /// Announces each change of the definitions.
    pub(crate) changes: watch::Sender<()>,
    /// Held during a change of the definitions and during a sync, which would undo a change that is half done. Its holder
    /// never waits for a write to the disk: a stalled disk must not keep the failures of checks from the catalog.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
    /// Held during a heartbeat, which would bring back a host that is leaving.
    pub(crate) beating: tokio::sync::Mutex<()>,
    /// Held during a write to the disk, so that a stalled one takes a single thread.
    pub(crate) saving: Arc<tokio::sync::Mutex<()>>,
    pub(crate) needs_sync: Notify,
    pub(crate) needs_tick: Notify,
    pub(crate) needs_save: Notify,
    pub(crate) log_throttle: LogThrottle,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) settings: Settings,
    pub(crate) local: LocalState,
    pub(crate) rights: KnownRights,
    /// The members' name for it; none until they have told it.
    pub(crate) datacenter: Option<String>,
    pub(crate) running: Running,
    pub(crate) watching: Watching,
    /// Whether the catalog has all of the agent's records, as far as the agent knows.
    pub(crate) is_synced: bool,
    /// Whether the agent has changes that no member has been asked to take.
    pub(crate) is_behind: bool,
    /// Whether [`State::send_all_again`] was called since the last sync began.
    pub(crate) must_send_all: bool,
}

impl State {
    /// Has the next sync send all definitions. A sync or a change that is in flight cannot undo that when it ends.
    pub(crate) fn send_all_again(&mut self) {
        self.local.definitions.mark_unsent();
        (self.must_send_all, self.is_synced) = (true, false);
    }
}

/// A clock that never jumps. It begins at the time of day, so the times in the data directory fit it.
pub(crate) struct Clock {
    began: Instant,
    began_ms: u64,
}

impl Clock {
    pub(crate) fn start() -> Self {
        let clock = Clock { began: Instant::now(), began_ms: 0 };
        Clock { began_ms: clock.day_ms(), ..clock }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.began_ms + self.began.elapsed().as_millis() as u64
    }

    /// The time of day, since the Unix epoch.
    pub(crate) fn day_ms(&self) -> u64 {
        UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
    }

    /// How far the time of day is ahead, in whole seconds. Less is noise, and would make each stored file seem new.
    fn ahead_ms(&self) -> i64 {
        (self.day_ms().cast_signed() - self.now_ms().cast_signed()) / 1000 * 1000
    }
}

impl HostAgent {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(crate) fn agent_token(&self) -> String {
        self.state().settings.agent_token.clone()
    }

    /// The token to send for a file or a program.
    pub(crate) fn token_for(&self, source: &Source) -> String {
        self.token_in(&self.state().settings, source)
    }

    /// The tokens of programs that are on the host's disk in any case: those of registrations, and the default one.
    pub(crate) fn stored_tokens(&self) -> Vec<String> {
        let (state, anonymous) = (self.state(), Source { token: String::new(), is_file: false });
        let definitions = &state.local.definitions;
        let sources =
            definitions.instances.values().chain(definitions.checks.values()).map(|it| &it.source);
        let mut tokens = Vec::new();
        for source in sources.filter(|it| !it.token.is_empty()).chain([&anonymous]) {
            tokens.extend(
                Some(self.token_in(&state.settings, source)).filter(|it| !tokens.contains(it)),
            );
        }
        tokens
    }

    /// Takes the settings and the definitions of files. After an error nothing has changed.
    pub(crate) fn load(&self, files: Files, absence: Absence) -> Result<(), String> {
        let settings = self.flags.settings(&self.identity, files.settings)?;
        let State { local, settings: current, .. } = &mut *self.state();
        let before = records_of(&local.definitions);
        let definitions = local.definitions.with_files(files.services, files.checks)?;
        if !self.is_waiting {
            definitions.demand_room()?;
        }
        local.definitions = definitions;
        local.removals.note(&before, &local.definitions);
        local.reports.align(&local.definitions, absence, self.clock.now_ms());
        local.reports.output_bytes_max = settings.files.output_bytes_max;
        *current = settings;
        Ok(())
    }

    /// Reads the files again. The caller holds `changing`.
    pub(crate) async fn reload(self: &Arc<Self>) -> Result<(), String> {
        let loaded = self.on_disk(|host| {
            host.load(
                Files::read(&host.flags.config_dir, &host.networks, host.is_waiting)?,
                Absence::New,
            )
        });
        loaded.await.map_err(|why| format!("{why}; the earlier definitions stay"))?;
        tracing::info!("read the files again");
        self.state().is_behind = true;
        self.needs_sync.notify_one();
        self.update_watches();
        self.commit();
        Ok(())
    }

    /// Puts changed records into effect. They reach the disk soon, or with [`HostAgent::store`]. The caller holds `changing`.
    pub(crate) fn commit(self: &Arc<Self>) {
        self.update_jobs();
        self.changes.send_replace(());
        self.needs_tick.notify_one();
        self.needs_save.notify_one();
    }

    /// Runs [`HostAgent::save`] on another thread.
    pub(crate) async fn store(self: &Arc<Self>, are_reports_durable: bool) -> Result<(), String> {
        let (host, saving) = (self.clone(), self.saving.clone().lock_owned().await);
        let saved = tokio::task::spawn_blocking(move || {
            let _saving = saving;
            host.save(are_reports_durable)
        });
        saved.await.map_err(|error| error.to_string())?
    }

    /// Never returns. It stores renewals, results and what the members have told, for which no program waits.
    pub(crate) async fn keep_saving(self: Arc<Self>) {
        loop {
            self.needs_save.notified().await;
            if let Err(why) = self.store(false).await {
                self.warn("a restart of the agent may end TTLs early", &why);
            }
            sleep(SAVE_EVERY).await;
        }
    }

    /// Writes the files that have changed. Only the reports may be left to the system's cache.
    fn save(&self, are_reports_durable: bool) -> Result<(), String> {
        // This lock comes first, so that an older state never replaces a newer one.
        let mut data_dir = lock(&self.data_dir);
        let (tokens, ahead_ms) = (self.stored_tokens(), self.clock.ahead_ms());
        let (given, learned) = {
            let roster = self.members.roster();
            (roster.given().to_vec(), roster.learned().to_vec())
        };
        let files = {
            let State { local, rights, datacenter, .. } = &*self.state();
            let cluster = json!({
                "Endpoints": given, "Members": learned, "Datacenter": datacenter, "Rights": rights.encode(&tokens),
                "Removed": local.removals.encode(),
            });
            // A crash in between must not leave a TTL without its end, or lose a change that has left the queue.
            [
                (REPORTS, local.reports.encode(ahead_ms).to_string(), are_reports_durable),
                (DEFINITIONS, local.definitions.encode(), true),
                (QUEUE, local.encode_queue(ahead_ms).to_string(), true),
                (CLUSTER, cluster.to_string(), true),
            ]
        };
        for (name, text, is_durable) in files {
            data_dir
                .save(name, text, is_durable)
                .map_err(|error| format!("--data-dir: {name}: {error}"))?;
        }
        Ok(())
    }

    /// Runs work on another thread, so that a stalled disk stops no heartbeat.
    pub(crate) async fn on_disk(
        self: &Arc<Self>,
        work: fn(&HostAgent) -> Result<(), String>,
    ) -> Result<(), String> {
        let host = self.clone();
        tokio::task::spawn_blocking(move || work(&host)).await.map_err(|error| error.to_string())?
    }

    /// Logs a lasting fault once a minute.
    pub(crate) fn warn(&self, what: &str, why: &str) {
        if self.log_throttle.is_news(&format!("{what} {why}")) {
            tracing::warn!("{what}: {why}");
        }
    }

    fn token_in(&self, settings: &Settings, source: &Source) -> String {
        // HTTP/2 can bring a token of spaces, which a member would read as no token.
        match source.token.trim_ascii() {
            "" if source.is_file => {
                settings.files.files_token.as_ref().unwrap_or(&settings.agent_token).clone()
            }
            // Without a token, the member would give the program the rights of the agent's certificate.
            "" if settings.default_token.is_empty() && self.has_certificate => {
                ANONYMOUS_SECRET.into()
            }
            "" => settings.default_token.clone(),
            token => token.into(),
        }
    }
}

impl fmt::Debug for HostAgent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.identity.name)
    }
}
