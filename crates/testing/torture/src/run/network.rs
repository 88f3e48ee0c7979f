//! The addresses of the nodes: all on loopback, or each in its own network namespace.
//!
//! With namespaces, the command itself runs in a new one too, and a bridge there joins the nodes. So the machine's network
//! never changes, and the kernel removes everything when the processes end.

use std::ffi::OsStr;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Instant;

use super::fleet::file_error;
use super::{PATIENCE, RETRY_PAUSE};
use crate::process::Process;
use crate::{NodeIndex, TortureError};

/// The variable that names the namespace which the command has left.
const OUTER_NAMESPACE: &str = "TORTURE_OUTER_NAMESPACE";
const BRIDGE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);

pub(super) enum Network {
    Loopback,
    /// For each node, a process that keeps its namespace while the node is down.
    Namespaces(Vec<Process>),
}

/// Starts this program again with the same arguments, in a new network namespace. In that second start, it returns `Ok`.
///
/// # Errors
/// If the system does not allow such a namespace, or lacks the program `unshare`.
pub fn enter_namespace() -> Result<(), TortureError> {
    let own = namespace_of("self")?;
    if std::env::var_os(OUTER_NAMESPACE).is_some_and(|outer| own != outer) {
        return Ok(());
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        // A user namespace gives the right to make network namespaces.
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command.args(["--net", "--"]);
        command
    };
    // After `exec`, a refusal would have the exit code of an invalid run.
    execute(unshare().arg("true"), "unshare")?;
    let program = std::env::current_exe().map_err(file_error("find", "this program".as_ref()))?;
    let error =
        unshare().arg(program).args(std::env::args_os().skip(1)).env(OUTER_NAMESPACE, own).exec();
    Err(file_error("run", "unshare".as_ref())(error))
}

impl Network {
    /// Makes a namespace for each node, and joins them by a bridge in the caller's namespace, which must have no route.
    pub(super) fn with_namespaces(nodes: usize) -> Result<Self, TortureError> {
        let table = Path::new("/proc/self/net/route");
        if fs::read_to_string(table).map_err(file_error("read", table))?.lines().count() > 1 {
            let said = format!("this network is in use; unset {OUTER_NAMESPACE}");
            return Err(TortureError::Failed { command: "making a bridge".into(), said });
        }
        let bridge = format!(
            "ip link set lo up; ip link add name hub type bridge; ip address add {BRIDGE}/24 dev hub; ip link set dev hub up"
        );
        run_script(Command::new("sh"), &bridge)?;
        let mut holders = Vec::new();
        for node in (0..nodes).map(NodeIndex) {
            let holder = hold_namespace()?;
            let outside = format!(
                "ip link add name {node} type veth peer name eth0 netns {}; ip link set dev {node} master hub up",
                holder.pid()
            );
            run_script(Command::new("sh"), &outside)?;
            let inside = format!(
                "ip link set lo up; ip address add {}/24 dev eth0; ip link set dev eth0 up",
                host_on_bridge(node)
            );
            run_script(enter(&holder, "sh".as_ref()), &inside)?;
            holders.push(holder);
        }
        Ok(Network::Namespaces(holders))
    }

    pub(super) fn host(&self, node: NodeIndex) -> Ipv4Addr {
        match self {
            Network::Loopback => Ipv4Addr::LOCALHOST,
            Network::Namespaces(_) => host_on_bridge(node),
        }
    }

    /// Where the nodes reach this process.
    pub(super) fn relay_host(&self) -> Ipv4Addr {
        match self {
            Network::Loopback => Ipv4Addr::LOCALHOST,
            Network::Namespaces(_) => BRIDGE,
        }
    }

    /// The command that runs a program in the node's network. The child process is that program, so signals reach it.
    pub(super) fn command(&self, node: NodeIndex, program: &Path) -> Command {
        match self {
            Network::Loopback => Command::new(program),
            Network::Namespaces(holders) => enter(&holders[node.0], program.as_ref()),
        }
    }
}

/// Starts a process in a new namespace. It ends with this process, which has its standard input.
fn hold_namespace() -> Result<Process, TortureError> {
    let mut command = Command::new("unshare");
    command.args(["--net", "--", "sh", "-c", "read line"]).process_group(0);
    let holder = Process::start(command, Path::new("/dev/null"))?;
    let deadline = Instant::now() + PATIENCE;
    while namespace_of(&holder.pid().to_string())? == namespace_of("self")? {
        if Instant::now() > deadline {
            let (what, last) = ("a new namespace".into(), "`unshare` has made none".into());
            return Err(TortureError::NotSeen { what, within: PATIENCE, last });
        }
        sleep(RETRY_PAUSE / 10);
    }
    Ok(holder)
}

fn run_script(mut shell: Command, script: &str) -> Result<(), TortureError> {
    // The path of most users lacks the folder of `ip`.
    execute(shell.args(["-ec", &format!("PATH=$PATH:/usr/sbin:/sbin; {script}")]), script)
}

/// Runs a command that ends within a moment. An error calls it by `name`.
fn execute(command: &mut Command, name: &str) -> Result<(), TortureError> {
    let output = command.output().map_err(file_error("run", command.get_program().as_ref()))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().into();
    Err(TortureError::Failed { command: name.into(), said })
}

fn enter(holder: &Process, program: &OsStr) -> Command {
    let mut command = Command::new("nsenter");
    command.args(["--target", &holder.pid().to_string(), "--net", "--"]).arg(program);
    command
}

fn namespace_of(process: &str) -> Result<PathBuf, TortureError> {
    let link = PathBuf::from(format!("/proc/{process}/ns/net"));
    fs::read_link(&link).map_err(file_error("read", &link))
}

fn host_on_bridge(node: NodeIndex) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, node.0 as u8 + 1)
}
