//! The state that the agent's tasks share.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_agent::Networks;
use quorate_api_consul::ANONYMOUS_SECRET;
use quorate_core::lock;
use quorate_http::HttpPort;
use quorate_tls::LogThrottle;
use tokio::sync::{Notify, watch};

use crate::checks::Checks;
use crate::data_dir::DataDir;
use crate::definitions::{Definitions, Source};
use crate::files::Files;
use crate::flags::{AgentFlags, Identity, Settings};
use crate::heartbeat::Membership;
use crate::members::Members;

/// A running agent.
pub(crate) struct HostAgent {
    pub(crate) flags: AgentFlags,
    pub(crate) identity: Identity,
    pub(crate) networks: Networks,
    pub(crate) data_dir: DataDir,
    pub(crate) members: Members,
    pub(crate) port: Arc<HttpPort>,
    /// Whether the agent shows a certificate to the members.
    pub(crate) has_certificate: bool,
    pub(crate) state: Mutex<State>,
    pub(crate) membership: watch::Sender<Membership>,
    /// Held during a change of the definitions and during a sync, which would undo a change that is half done.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
    /// Held during a heartbeat, which would bring back a host that is leaving.
    pub(crate) beating: tokio::sync::Mutex<()>,
    pub(crate) needs_sync: Notify,
    pub(crate) log_throttle: LogThrottle,
}

pub(crate) struct State {
    pub(crate) settings: Settings,
    pub(crate) definitions: Definitions,
    pub(crate) checks: Checks,
    /// Whether the last sync has succeeded.
    pub(crate) is_synced: bool,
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
        let state = self.state();
        // HTTP/2 can bring a token of spaces, which a member would read as no token.
        match source.token.trim_ascii() {
            "" if source.is_file => state.settings.agent_token.clone(),
            // Without a token, the member would give the program the rights of the agent's certificate.
            "" if state.settings.default_token.is_empty() && self.has_certificate => {
                ANONYMOUS_SECRET.into()
            }
            "" => state.settings.default_token.clone(),
            token => token.into(),
        }
    }

    /// Takes the settings and the definitions of files. After an error nothing has changed.
    pub(crate) fn load(&self, files: Files) -> Result<(), String> {
        let settings = self.flags.settings(&self.identity, &files)?;
        let mut state = self.state();
        state.definitions = state.definitions.with_files(files.services, files.checks)?;
        state.settings = settings;
        Ok(())
    }

    /// Reads the files again. The caller holds `changing`.
    pub(crate) async fn reload(self: &Arc<Self>) -> Result<(), String> {
        let loaded = self
            .on_disk(|host| host.load(Files::read(&host.flags.config_dir, &host.networks)?))
            .await;
        loaded.map_err(|why| format!("{why}; the earlier definitions stay"))?;
        tracing::info!("read the files again");
        self.needs_sync.notify_one();
        self.commit().await
    }

    /// Puts changed definitions into effect, and stores them. The caller holds `changing`.
    pub(crate) async fn commit(self: &Arc<Self>) -> Result<(), String> {
        self.update_probes();
        let saved = self.on_disk(|host| {
            let encoded = host.state().definitions.encode();
            host.data_dir.save(&encoded).map_err(|error| error.to_string())
        });
        saved.await.map_err(|why| {
            format!(
                "the change has happened, but a restart of the agent may undo it: --data-dir: {why}"
            )
        })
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
}

impl fmt::Debug for HostAgent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.identity.name)
    }
}
