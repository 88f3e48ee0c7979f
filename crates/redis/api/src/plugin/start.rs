//! What happens before the Redis ports accept clients: the settings take effect, and the log names the ports.

use std::path::{self, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_plugin::PluginHost;
use quorate_runtime::tasks;
use quorate_tls::LogThrottle;
use tokio::sync::watch;
use tracing::info;

use super::{RedisConfig, RedisListener, Standalone, StandaloneEvent};
use crate::settings::Startup;
use crate::{Port, RdbFile, Service};

/// The RDB file in the data directory of `quorate serve`.
const RDB_NAME: &str = "dump.rdb";
/// The pause before the settings are given to shards that did not answer.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// How often a cluster that takes no writes is checked for a release.
const CHECK_RELEASE_EVERY: Duration = Duration::from_secs(1);

/// What `CONFIG`, `SENTINEL` and `SHUTDOWN` need to know of the node.
pub(crate) fn startup(
    node: &PluginHost,
    redis: &RedisConfig,
    standalone: Option<&Standalone>,
) -> Startup {
    let plain = || redis.listen.iter().filter(|it| it.port == Port::Any).map(|it| it.at);
    let port = |is_tls| plain().find(|at| at.is_tls == is_tls).map_or(0, |at| at.address.port());
    let text = |path: &Path| path::absolute(path).unwrap_or(path.into()).display().to_string();
    let socket = redis.socket.as_ref();
    let mut facts = vec![
        ("port", port(false).to_string()),
        ("tls-port", port(true).to_string()),
        ("unixsocket", socket.map(|it| it.path.display().to_string()).unwrap_or_default()),
        ("unixsocketperm", format!("{:o}", socket.and_then(|it| it.mode).unwrap_or(0))),
    ];
    let sentinel_names = redis.sentinel_names.clone();
    let rdb_path =
        standalone.map_or_else(|| Some(node.data_dir.join(RDB_NAME)), |it| it.rdb_path.clone());
    let rdb_file = rdb_path.map(|file| RdbFile {
        path: path::absolute(&file).unwrap_or(file),
        data_dir: PathBuf::from(&node.data_dir),
    });
    let Some(standalone) = standalone else {
        let hosts: Vec<String> = plain().map(|at| at.address.ip().to_string()).collect();
        facts.extend([
            ("bind", hosts.join(" ")),
            ("dir", text(&node.data_dir)),
            ("dbfilename", RDB_NAME.into()),
        ]);
        return Startup { facts, sentinel_names, rdb_file, ..Startup::default() };
    };
    facts.extend(standalone.facts.iter().cloned());
    let events = standalone.events.clone();
    // Without a receiver, the node is stopping already.
    let shut_down = Box::new(move || _ = events.send(StandaloneEvent::Shutdown));
    Startup {
        facts,
        sentinel_names,
        file: standalone.file.clone(),
        rdb_file,
        shut_down: Some(shut_down),
    }
}

/// Finishes the start once `refreshed` has changed. The receiver that is returned changes after that.
pub(crate) fn open_after(
    mut refreshed: watch::Receiver<()>,
    service: Arc<Service>,
    redis: &RedisConfig,
    standalone: Option<Arc<Standalone>>,
) -> watch::Receiver<()> {
    let (open, opened) = watch::channel(());
    let redis = redis.clone();
    tasks::spawn("Redis start", async move {
        // After an error the node is stopping, and the ports must stay closed.
        if refreshed.changed().await.is_err() {
            return open.closed().await;
        }
        let throttle = LogThrottle::default();
        let settings = standalone.as_ref().map_or(&[][..], |it| &it.settings);
        let mut postponed = settings.to_vec();
        postponed.retain(|it| it.is_stored() && service.keyspace.is_read_only());
        while let Err(error) = service.configure(settings).await {
            if throttle.is_news("settings") {
                info!(%error, "Redis clients wait until the cluster has taken the settings");
            }
            // The settings are those of shards. Eventual keys must be served while there is no majority.
            if service.has_eventual_keys() {
                open.send_replace(());
            }
            tokio::time::sleep(RETRY_EVERY).await;
        }
        open.send_replace(());
        match &standalone {
            Some(standalone) if standalone.is_loading => {}
            _ => log_ports(&redis),
        }
        if let Some(standalone) = standalone {
            // Without a receiver, the node is stopping already.
            let _ = standalone.events.send(StandaloneEvent::Serving);
        }
        let after_release = async {
            while !postponed.is_empty()
                && (service.keyspace.is_read_only() || service.configure(&postponed).await.is_err())
            {
                tokio::time::sleep(CHECK_RELEASE_EVERY).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = after_release => {}
            () = service.close_idle_clients() => {}
            () = open.closed() => {}
        }
    });
    opened
}

fn addresses(listeners: &[RedisListener], is_named: impl Fn(&RedisListener) -> bool) -> String {
    let named = listeners.iter().filter(|it| is_named(it)).map(|it| it.at);
    quorate_frontend::ports::addresses(&named.collect::<Vec<_>>())
}

fn log_ports(redis: &RedisConfig) {
    let of =
        |port| Some(addresses(&redis.listen, |it| it.port == port)).filter(|it| !it.is_empty());
    let socket = redis.socket.as_ref().map(|it| it.path.display().to_string());
    // Scripts and test containers wait for these words of Redis.
    info!(
        ports = of(Port::Any),
        cluster_ports = of(Port::Cluster),
        socket,
        "Ready to accept connections of Redis clients"
    );
}
