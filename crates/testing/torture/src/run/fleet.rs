//! The processes of a run, with their ports, relays and folders. It touches nothing else on the machine.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::time::{Instant, sleep, sleep_until};

use super::callers::{self, Callers};
use super::clients::Endpoints;
use super::network::Network;
use super::{Api, Options, PATIENCE, RETRY_PAUSE, System, systems};
use crate::ports::{self, Claim};
use crate::process::{Process, forget_settings};
use crate::relay::{Identify, Relay};
use crate::{NodeIndex, TortureError};

/// The ports of a node, in a row.
#[derive(Clone, Copy)]
pub(super) enum Port {
    Etcd = 0,
    /// The next one is for clients of Redis Cluster.
    Redis = 1,
    Kafka = 3,
    /// For the other nodes. Valkey's replicas use [`Port::Redis`] instead.
    Peer = 4,
    /// Kafka's controller, or Valkey's Sentinel.
    Control = 5,
    /// The relays before these two. They are all that other nodes know of.
    ToPeer = 6,
    ToControl = 7,
}

struct Node {
    ports: [Claim; 8],
    relays: [Relay; 2],
    /// Empty while it is meant to be down.
    processes: Vec<Process>,
    /// Whether it was added to the running cluster.
    has_joined: bool,
}

/// All nodes of a run.
pub(super) struct Fleet<'a> {
    pub(super) options: &'a Options,
    data: PathBuf,
    logs: PathBuf,
    /// The cluster's nodes, and then the standby of a long run.
    nodes: Vec<Node>,
    network: Network,
    callers: Callers,
    /// Leads the process group of all nodes. Ctrl-C in a terminal does not reach that group.
    group: Process,
    /// Kills the group and removes the data if this process dies without a chance to.
    _watchdog: Process,
}

impl Port {
    fn of(api: Api) -> Self {
        match api {
            Api::Etcd | Api::Consul => Port::Etcd,
            Api::Redis => Port::Redis,
            Api::Kafka => Port::Kafka,
        }
    }
}

impl<'a> Fleet<'a> {
    /// Starts all nodes, and waits until they are ready.
    pub(super) async fn start(options: &'a Options, folder: &Path) -> Result<Self, TortureError> {
        let folder = std::path::absolute(folder).map_err(file_error("find", folder))?;
        let (data, logs) = (folder.join("data"), folder.join("logs"));
        fs::create_dir(&logs).map_err(file_error("make", &logs))?;
        let (group, _watchdog) = guard(&data)?;
        let callers = Callers::default();
        let count = options.nodes + usize::from(options.long.is_some());
        let network = match options.long {
            Some(long) if long.has_namespaces => Network::with_namespaces(count)?,
            _ => Network::Loopback,
        };
        let nodes =
            (0..count).map(|it| Node::new(options.system, &callers, &network, NodeIndex(it)));
        let nodes = nodes.collect::<Result<_, _>>()?;
        let mut fleet = Fleet { options, data, logs, nodes, network, callers, group, _watchdog };
        if options.long.is_some() {
            super::long::prepare(&fleet)?;
        }
        for node in fleet.all() {
            fleet.make_folder(node)?;
            systems::prepare(&fleet, node).await?;
        }
        fleet.all().try_for_each(|node| fleet.launch(node))?;
        fleet.wait_until_ready().await?;
        systems::finish_setup(&fleet).await?;
        Ok(fleet)
    }

    /// The nodes of the cluster, without the standby.
    pub(super) fn all(&self) -> impl Iterator<Item = NodeIndex> + Clone + use<> {
        (0..self.options.nodes).map(NodeIndex)
    }

    /// The only member of a long run's standby.
    pub(super) fn standby(&self) -> NodeIndex {
        NodeIndex(self.options.nodes)
    }

    /// The folder of a long run's archive.
    pub(super) fn archive(&self) -> PathBuf {
        self.data.join("archive")
    }

    /// The id of the node's first process, while it runs.
    pub(super) fn pid(&self, node: NodeIndex) -> Option<u32> {
        self.nodes[node.0].processes.first().map(Process::pid)
    }

    pub(super) fn address(&self, node: NodeIndex, port: Port) -> SocketAddr {
        let host = match port {
            Port::ToPeer | Port::ToControl => self.network.relay_host(),
            _ => self.network.host(node),
        };
        (host, self.nodes[node.0].ports[port as usize].port).into()
    }

    pub(super) fn endpoints(&self, api: Api) -> Endpoints {
        let addresses = self.all().map(|node| self.address(node, Port::of(api))).collect();
        let has_one_primary = self.options.system == System::Valkey;
        Endpoints { api, addresses, has_one_primary, is_standby: false }
    }

    pub(super) fn standby_endpoints(&self, api: Api) -> Endpoints {
        let addresses = vec![self.address(self.standby(), Port::of(api))];
        Endpoints { api, addresses, has_one_primary: false, is_standby: true }
    }

    /// The node's folder for its data and its configuration.
    pub(super) fn folder(&self, node: NodeIndex) -> PathBuf {
        self.data.join(node.to_string())
    }

    pub(super) fn has_joined(&self, node: NodeIndex) -> bool {
        self.nodes[node.0].has_joined
    }

    /// The command that runs this program in the node's network.
    pub(super) fn command(&self, node: NodeIndex) -> Command {
        self.network.command(node, &self.options.program)
    }

    /// Starts a node that is down, and waits for nothing.
    pub(super) fn launch(&mut self, node: NodeIndex) -> Result<(), TortureError> {
        for mut command in systems::commands(self, node) {
            forget_settings(&mut command);
            command.current_dir(self.folder(node)).process_group(self.group.pid() as i32);
            let process = Process::start(command, &self.log(node))?;
            self.nodes[node.0].processes.push(process);
        }
        self.callers.set(node, self.nodes[node.0].processes.iter().map(Process::pid).collect());
        Ok(())
    }

    pub(super) fn signal(&mut self, node: NodeIndex, signal: Signal) {
        self.nodes[node.0].processes.iter_mut().for_each(|process| process.signal(signal));
    }

    /// Kills the nodes at the same moment.
    pub(super) fn kill(&mut self, nodes: &[NodeIndex]) -> Result<(), TortureError> {
        self.check_processes()?;
        nodes.iter().for_each(|node| self.signal(*node, Signal::KILL));
        nodes.iter().for_each(|node| self.nodes[node.0].processes.clear());
        Ok(())
    }

    /// Asks a node to stop, and waits until it has.
    pub(super) async fn stop(&mut self, node: NodeIndex) -> Result<(), TortureError> {
        self.check_processes()?;
        self.signal(node, Signal::TERM);
        for mut process in std::mem::take(&mut self.nodes[node.0].processes) {
            let (status, log) = (process.ended(PATIENCE).await, self.last_lines(node));
            match status {
                None => return Err(TortureError::StillRuns { node, within: PATIENCE, log }),
                // The others end by the signal.
                Some(status) if !status.success() && self.options.system == System::Quorate => {
                    return Err(TortureError::UncleanEnd { node, status, log });
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Removes the data of a node that is down. A node that `joins` starts as a new member.
    pub(super) async fn wipe(&mut self, node: NodeIndex, joins: bool) -> Result<(), TortureError> {
        let folder = self.folder(node);
        fs::remove_dir_all(&folder).map_err(file_error("remove", &folder))?;
        self.nodes[node.0].has_joined |= joins;
        self.make_folder(node)?;
        systems::prepare(self, node).await
    }

    /// Cuts these nodes off from the others, in both directions.
    pub(super) fn cut_off(&self, side: &[NodeIndex]) {
        for node in self.all() {
            let across = self.all().filter(|other| side.contains(other) != side.contains(&node));
            let names = Vec::from_iter(across.map(|other| match self.options.system.greets() {
                true => self.address(other, Port::ToPeer).to_string(),
                false => callers::name(other),
            }));
            let names = Vec::from_iter(names.iter().map(String::as_str));
            self.relays(node).iter().for_each(|relay| relay.stall_callers(&names));
        }
    }

    pub(super) fn relays(&self, node: NodeIndex) -> &[Relay] {
        &self.nodes[node.0].relays
    }

    /// Fails if a process has ended by itself.
    pub(super) fn check_processes(&mut self) -> Result<(), TortureError> {
        for node in (0..self.nodes.len()).map(NodeIndex) {
            if let Some(status) = self.nodes[node.0].processes.iter_mut().find_map(Process::end) {
                return Err(TortureError::Ended { node, status, log: self.last_lines(node) });
            }
        }
        Ok(())
    }

    /// Waits, and meanwhile notices a process that ends by itself.
    pub(super) async fn watch_until(&mut self, until: Instant) -> Result<(), TortureError> {
        while Instant::now() < until {
            self.check_processes()?;
            sleep_until(until.min(Instant::now() + RETRY_PAUSE)).await;
        }
        Ok(())
    }

    /// Waits until the cluster is whole, so that it can take the next fault.
    pub(super) async fn wait_until_ready(&mut self) -> Result<(), TortureError> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.check_processes()?;
            match systems::readiness(self).await {
                Ok(()) => return Ok(()),
                Err(last) if Instant::now() > deadline => {
                    let what = "a cluster whose nodes are all ready".into();
                    return Err(TortureError::NotSeen { what, within: PATIENCE, last });
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    pub(super) fn make_folder(&self, node: NodeIndex) -> Result<(), TortureError> {
        fs::create_dir_all(self.folder(node)).map_err(file_error("make", &self.folder(node)))
    }

    pub(super) fn log(&self, node: NodeIndex) -> PathBuf {
        self.logs.join(format!("{node}.log"))
    }

    fn last_lines(&self, node: NodeIndex) -> String {
        crate::process::last_lines(&self.log(node))
    }
}

impl Drop for Fleet<'_> {
    fn drop(&mut self) {
        // The group's leader is our child and was not waited for, so the number is still this group's.
        if let Some(group) = Pid::from_raw(self.group.pid() as i32) {
            // The only error is that all have ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
        self.nodes.clear();
        // There is none if the start has failed early.
        let _ = fs::remove_dir_all(&self.data);
    }
}

impl Node {
    fn new(
        system: System,
        callers: &Callers,
        network: &Network,
        node: NodeIndex,
    ) -> Result<Self, TortureError> {
        let ports: [Claim; 8] = ports::claim_row()?;
        let callers = callers.clone();
        let identify: Identify = Arc::new(move |address| callers.identify(address));
        let relay = |from: Port, to: Port| {
            let [from, to] = [from, to].map(|it| ports[it as usize].port);
            let (own, target) = ((network.relay_host(), from), (network.host(node), to));
            let relay = Relay::start_at(
                own.into(),
                target.into(),
                (!system.greets()).then(|| identify.clone()),
            );
            relay.map_err(|_| TortureError::NoPorts { from, to: from })
        };
        let peer = if system == System::Valkey { Port::Redis } else { Port::Peer };
        let relays = [relay(Port::ToPeer, peer)?, relay(Port::ToControl, Port::Control)?];
        Ok(Node { ports, relays, processes: Vec::new(), has_joined: false })
    }
}

/// The leader of a new process group, and its watchdog. Both wait for the end of their standard input, which is our end.
fn guard(data: &Path) -> Result<(Process, Process), TortureError> {
    let shell = |script: &str, arguments: &[&std::ffi::OsStr]| {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script, "quorate-torture"]).args(arguments).process_group(0);
        Process::start(command, Path::new("/dev/null"))
    };
    let group = shell("read line", &[])?;
    let script = r#"read line; kill -s KILL -- "-$1"; sleep 1; rm -rf -- "$2""#;
    let watchdog = shell(script, &[group.pid().to_string().as_ref(), data.as_ref()])?;
    Ok((group, watchdog))
}

pub(super) fn file_error(
    action: &'static str,
    path: &Path,
) -> impl FnOnce(std::io::Error) -> TortureError + use<> {
    let path = path.to_owned();
    move |source| TortureError::File { action, path, source }
}
