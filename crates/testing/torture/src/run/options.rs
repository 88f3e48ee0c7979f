//! What a run is: the system, its APIs, the workload and the faults.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use super::systems::clock_library;

/// Declares an enum whose variants have names on the command line.
macro_rules! named {
    ($(#[$doc:meta])* $type:ident { $($(#[$about:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $type { $($(#[$about])* $variant,)* }

        impl $type {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$variant),*];
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$variant => $name,)* })
            }
        }

        impl FromStr for $type {
            type Err = String;

            fn from_str(name: &str) -> Result<Self, String> {
                let found = Self::ALL.iter().find(|it| it.to_string() == name);
                found.copied().ok_or_else(|| format!("write one of {}", [$($name),*].join(", ")))
            }
        }
    };
}

named! {
    /// What is tested.
    System {
        /// This database.
        Quorate = "quorate",
        /// etcd.
        Etcd = "etcd",
        /// Valkey or Redis: one primary and its replicas, each with a Sentinel.
        Valkey = "valkey",
        /// Apache Kafka: each node is a broker and a controller.
        Kafka = "kafka",
    }
}

named! {
    /// How clients speak to it.
    Api {
        /// etcd's gRPC.
        Etcd = "etcd",
        /// RESP, as a plain client.
        Redis = "redis",
        /// Kafka's protocol.
        Kafka = "kafka",
        /// The keys of Consul's HTTP API.
        Consul = "consul",
    }
}

named! {
    /// What clients do.
    Workload {
        /// Read, write and compare-and-set single keys.
        Register = "register",
        /// Transactions that append to lists and read them.
        ListAppend = "list-append",
        /// Transfers between accounts, and reads of all.
        Bank = "bank",
        /// Writes, and watches that resume.
        Watch = "watch",
        /// Locks with fencing tokens.
        Lock = "lock",
        /// A queue; with Kafka's API, the partitions of a topic.
        Queue = "queue",
    }
}

named! {
    /// What happens to the cluster.
    Fault {
        /// `kill -9` of a minority, or of all nodes.
        Kill = "kill",
        /// SIGSTOP.
        Pause = "pause",
        /// SIGTERM, and a new start.
        Restart = "restart",
        /// A minority is cut off from the other nodes. Clients still reach it.
        Partition = "partition",
        /// Bytes between nodes are late.
        Delay = "delay",
        /// The system clock of a minority is wrong.
        Clock = "clock",
        /// A node loses its data directory.
        Wipe = "wipe",
        /// A shard is split.
        Split = "split",
        /// A replica moves to another node.
        Move = "move",
        /// A node is removed from the cluster, and joins as a new member.
        Member = "member",
    }
}

/// One run.
#[derive(Clone, Debug)]
pub struct Options {
    /// What is tested.
    pub system: System,
    /// Its server, as an absolute path or a name in `PATH`. For Kafka, the folder of its jars.
    pub program: PathBuf,
    /// Whether the server is built from the same source as this program, and so knows all of today's flags.
    pub is_same_version: bool,
    /// The APIs that are tested at the same time. Each has its own clients and its own history.
    pub apis: Vec<Api>,
    /// What clients do. Without it, each API has [its default](Self::workload_of).
    pub workload: Option<Workload>,
    /// The faults, which take turns.
    pub faults: Vec<Fault>,
    /// The size of the cluster.
    pub nodes: usize,
    /// How many shards Quorate begins with; by default as in `quorate up`. With 0, etcd's keys are in the root group.
    pub shards: Option<usize>,
    /// How many clients work on each API.
    pub clients: usize,
    /// How many requests all clients make in a second together, at most.
    pub rate: u32,
    /// How long they work.
    pub duration: Duration,
    /// Chooses the requests and the faults. Their timing is the machine's.
    pub seed: u64,
    /// A deliberate bug of Quorate.
    pub mutant: Option<String>,
    /// What a [long run](super::long) needs in addition.
    pub long: Option<LongOptions>,
}

/// The settings that only a long run has.
#[derive(Clone, Copy, Debug)]
pub struct LongOptions {
    /// The least length of an epoch. Each epoch has one fault.
    pub epoch: Duration,
    /// Whether each node gets a network namespace. The caller must [enter one](super::enter_namespace) first.
    pub has_namespaces: bool,
}

impl System {
    /// Whether a node begins each connection to another with the address that it advertises.
    pub(super) fn greets(self) -> bool {
        matches!(self, System::Quorate | System::Etcd)
    }

    /// The APIs that the system has.
    pub fn apis(self) -> &'static [Api] {
        match self {
            System::Quorate => Api::ALL,
            System::Etcd => &[Api::Etcd],
            System::Valkey => &[Api::Redis],
            System::Kafka => &[Api::Kafka],
        }
    }
}

impl Api {
    /// Why this API cannot run the workload.
    pub fn obstacle(self, workload: Workload) -> Option<&'static str> {
        Some(match self {
            Api::Redis if workload == Workload::Watch => "the workload watch needs etcd's API",
            Api::Kafka if workload != Workload::Queue => {
                "with Kafka's API, the only workload is queue"
            }
            Api::Consul if workload != Workload::Register => {
                "with Consul's API, the only workload is register"
            }
            _ => return None,
        })
    }
}

impl Options {
    /// What the clients of an API do.
    pub fn workload_of(&self, api: Api) -> Workload {
        self.workload.unwrap_or(if api == Api::Kafka {
            Workload::Queue
        } else {
            Workload::Register
        })
    }

    /// Checks that such a run exists.
    ///
    /// # Errors
    /// Says which combination does not.
    pub fn check(&self) -> Result<(), String> {
        let system = self.system;
        if let Some(api) = self.apis.iter().find(|api| !system.apis().contains(api)) {
            return Err(format!("{system} does not have the API {api}"));
        }
        if system != System::Quorate && self.mutant.is_some() {
            return Err("only Quorate has mutants".into());
        }
        if self.long.is_some() && self.nodes < 3 {
            return Err("a long run needs three nodes".into());
        }
        if self.long.is_some() && !cfg!(target_os = "linux") {
            return Err("a long run needs Linux, to measure the processes".into());
        }
        if let Some(why) = self.apis.iter().find_map(|api| api.obstacle(self.workload_of(*api))) {
            return Err(why.into());
        }
        let obstacle = self.faults.iter().find_map(|fault| Some((fault, self.obstacle(*fault)?)));
        obstacle.map_or(Ok(()), |(fault, why)| Err(format!("the fault {fault} {why}")))
    }

    /// Why this run cannot have the fault, as the end of a sentence about it.
    pub fn obstacle(&self, fault: Fault) -> Option<&'static str> {
        use Fault::{Clock, Delay, Member, Move, Partition, Split, Wipe};
        Some(match fault {
            Wipe | Split | Move | Member if self.system != System::Quorate => "is only for Quorate",
            Partition | Delay | Wipe | Member if self.nodes < 3 => "needs three nodes",
            Partition if !self.system.greets() && !cfg!(target_os = "linux") => {
                "needs Linux, to tell whose a connection is"
            }
            Clock if self.system == System::Etcd => {
                "cannot reach etcd, which reads the clock without libc"
            }
            Clock if clock_library().is_none() => "needs libfaketime: install that package",
            Split if self.long.is_some() => "adds shards without end, so nothing would level off",
            Split if self.apis == [Api::Kafka] => "cannot split Kafka's partitions",
            Split | Move if self.keyspaces_for(fault).is_empty() => "needs shards (see --shards)",
            Move if self.nodes < 4 => "needs four nodes, so that one has no replica",
            _ => return None,
        })
    }

    /// How many of the first nodes no fault ends. A long run needs such nodes, because a restart hides a leak.
    pub(super) fn lasting_nodes(&self) -> usize {
        self.long.map_or(0, |_| (self.nodes - 1) / 2)
    }

    /// How many shards etcd's keyspace begins with. Consul's keys are stored there too.
    pub(super) fn etcd_shards(&self) -> usize {
        let is_tested = self.apis.contains(&Api::Etcd) || self.apis.contains(&Api::Consul);
        self.shards.filter(|_| is_tested).unwrap_or(0)
    }

    /// The keyspaces that have shards of keys, under names that `shards list` takes in every version.
    pub(super) fn sharded_keyspaces(&self) -> Vec<&'static str> {
        let etcd = (self.etcd_shards() > 0).then_some("etcd");
        etcd.into_iter().chain(self.apis.contains(&Api::Redis).then_some("hash")).collect()
    }

    /// The keyspaces whose shards a split or a move chooses from. A move prefers Kafka's partitions: they have three
    /// replicas anyway, so the other shards can keep their default of five.
    pub(super) fn keyspaces_for(&self, fault: Fault) -> Vec<&'static str> {
        match fault {
            Fault::Move if self.apis.contains(&Api::Kafka) => vec!["kafka"],
            _ => self.sharded_keyspaces(),
        }
    }
}
