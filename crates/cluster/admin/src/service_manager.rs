//! Reports the node's state to the service manager: systemd, or another one that sets `NOTIFY_SOCKET` (sd_notify(3)).
//!
//! etcd's unit file says `Type=notify`. With that, systemd ends a process that does not report in time that it is ready. A node
//! is ready once it has caught up and has its votes, so that `systemctl restart` on one machine after another is safe.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;

use quorate_frontend::ports::Listener;
use quorate_members::LocalMember;
use quorate_members::vitals::Vitals;
use quorate_runtime::tasks;
use tokio::time::timeout;
use tracing::{info, warn};

/// How often a node that is catching up asks for more time.
const EXTEND_EVERY: Duration = Duration::from_secs(10);

/// The service manager that a node reports to.
#[derive(Debug)]
pub struct ServiceManager {
    socket: UnixDatagram,
    address: SocketAddr,
    /// How often it expects a keep-alive message, if at all.
    keep_alive_interval: Option<Duration>,
}

impl ServiceManager {
    /// Begins to report to the manager that the environment names, if there is one.
    pub fn start(local: &LocalMember, is_loading: bool) -> Option<Arc<Self>> {
        let manager = Arc::new(ServiceManager::of_environment()?);
        if is_loading {
            // The node that serves the data starts later, in the same process.
            tasks::spawn("service manager", async move {
                loop {
                    manager.ask_for_time("loading an RDB file");
                    tokio::time::sleep(EXTEND_EVERY).await;
                }
            });
            return None;
        }
        let (reporter, local) = (manager.clone(), local.clone());
        tasks::spawn("service manager", async move { reporter.attend(local).await });
        Some(manager)
    }

    /// The manager that `NOTIFY_SOCKET` names, if there is one.
    pub fn of_environment() -> Option<Self> {
        let path = env::var_os("NOTIFY_SOCKET").filter(|path| !path.is_empty())?;
        let manager = Self::at(&path, watchdog_interval());
        manager.inspect_err(|error| warn!(%error, ?path, "cannot report to NOTIFY_SOCKET")).ok()
    }

    fn at(path: &OsStr, keep_alive_interval: Option<Duration>) -> io::Result<Self> {
        let address = match path.as_bytes().strip_prefix(b"@") {
            Some(name) => abstract_address(name)?,
            None => SocketAddr::from_pathname(path)?,
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        Ok(ServiceManager { socket, address, keep_alive_interval })
    }

    /// Reports that a member of a standby has started, and keeps it alive. It never returns.
    pub async fn attend_standby(self) {
        self.tell("READY=1\nSTATUS=following an archive as a standby");
        while let Some(interval) = self.keep_alive_interval {
            self.tell("WATCHDOG=1");
            tokio::time::sleep(interval).await;
        }
        std::future::pending().await
    }

    /// Sends a state. The node goes on if the manager does not listen.
    pub fn tell(&self, state: &str) {
        if let Err(error) = self.socket.send_to_addr(state.as_bytes(), &self.address) {
            warn!(%error, state, "could not notify the service manager");
        }
    }

    fn ask_for_time(&self, status: &str) {
        let micros = (3 * EXTEND_EVERY).as_micros();
        self.tell(&format!("EXTEND_TIMEOUT_USEC={micros}\nSTATUS={status}"));
    }

    /// Reports when the node is ready. Then sends keep-alive messages for as long as the node answers.
    async fn attend(&self, LocalMember { node, vitals, .. }: LocalMember) {
        let mut missing = vitals.missing_votes.subscribe();
        while timeout(EXTEND_EVERY, missing.wait_for(Vec::is_empty)).await.is_err() {
            // A node with a leader may be fetching its data, which can take longer than the manager's time limit.
            if node.status().await.is_ok_and(|status| status.leader.is_some()) {
                self.ask_for_time("regaining data and votes");
            }
        }
        self.tell("READY=1\nSTATUS=serving clients");
        let Some(every) = self.keep_alive_interval else { return };
        while node.status().await.is_ok() {
            self.tell("WATCHDOG=1");
            tokio::time::sleep(every).await;
        }
    }
}

/// Logs etcd's lines once the node is ready. Test harnesses and scripts wait for these words.
pub async fn announce(vitals: Vitals, listeners: Vec<Listener>) {
    if vitals.missing_votes.subscribe().wait_for(Vec::is_empty).await.is_err() {
        return;
    }
    info!("ready to serve client requests");
    // Testcontainers for Node.js looks for this JSON. The text format has it in the message, and the JSON format in the field.
    info!(status = "SERVING", "grpc service status changed {}", r#"{"status":"SERVING"}"#);
    for Listener { address, is_tls } in listeners {
        match is_tls {
            true => info!(%address, "serving client traffic securely"),
            false => info!(%address, "serving client traffic insecurely"),
        }
    }
}

#[cfg(target_os = "linux")]
fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt;
    SocketAddr::from_abstract_name(name)
}

#[cfg(not(target_os = "linux"))]
fn abstract_address(_: &[u8]) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Half of the manager's watchdog timeout (sd_watchdog_enabled(3)).
fn watchdog_interval() -> Option<Duration> {
    let number = |name| env::var(name).ok()?.parse::<u64>().ok();
    let is_meant = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    let micros = number("WATCHDOG_USEC").filter(|micros| *micros > 0 && is_meant)?;
    Some(Duration::from_micros(micros / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_is_told_at_a_path_and_at_a_name_without_a_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("notify");
        let name = format!("@quorate-test-{}", std::process::id());
        let by_path = UnixDatagram::bind(&path).expect("it is free");
        let abstract_name = abstract_address(&name.as_bytes()[1..]).expect("a name");
        let by_name = UnixDatagram::bind_addr(&abstract_name).expect("it is free");
        for (socket, address) in [(by_path, path.as_os_str()), (by_name, OsStr::new(&name))] {
            let manager = ServiceManager::at(address, None).expect("it is an address");
            manager.tell("READY=1");
            let mut heard = [0; 20];
            let length = socket.recv(&mut heard).expect("something was said");
            assert_eq!(&heard[..length], b"READY=1");
        }
    }
}
