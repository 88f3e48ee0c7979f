//! `quorate backup restore-part`: one topic, group or prefix from an archive or a snapshot file, into a running cluster.
//!
//! The command checks the destination and unpacks the whole part before its first write.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use quorate_command::api_ports::PORTS_FLAG;
use quorate_redis_migrate::{PrefixRestore, SavedKeys};
use quorate_server::restore::{UnpackedPart, WantedPart};
use quorate_terminal::Progress;

use super::consul_keys::ConsulRestore;
use super::etcd_keys::EtcdRestore;
use super::point::{ChosenPoint, PointArgs, describe};
use crate::endpoints::{EndpointArgs, HEADING};
use crate::error::CliError;
use crate::group::restore::{GroupRestore, SavedGroups};
use crate::topic::restore::{SavedTopic, TopicRestore};
use crate::{migration, print, quoting, snapshot, waiting_runtime};

/// Restore a topic, the offsets of a group, or a prefix of keys into a running cluster, from an archive or a snapshot file
///
/// For a file, give its path as URL. The command refuses a name that is in use. It writes with the rights of --user.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("part").required(true).args(["topic", "group", "prefix", "redis_prefix", "consul_prefix"])))]
#[command(after_help = "Examples:\n  \
quorate backup restore-part s3://backups/shop --at '1m ago' --topic orders --as orders-restored\n  \
quorate backup restore-part monday.snapshot --redis-prefix user: --as monday:user:\n  \
quorate backup restore-part monday.snapshot --group billing --offsets-of orders=orders-restored")]
pub(super) struct PartArgs {
    #[command(flatten)]
    source: PointArgs,

    /// The topic with this name
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,

    /// The committed offsets of the consumer group with this name
    #[arg(long, value_name = "NAME")]
    group: Option<String>,

    /// The etcd keys with this prefix
    #[arg(long)]
    prefix: Option<String>,

    /// The Redis keys with this prefix, in all databases
    #[arg(long, value_name = "PREFIX")]
    redis_prefix: Option<String>,

    /// The Consul keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    consul_prefix: Option<String>,

    /// The new name or prefix [default: the one in the backup]
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,

    /// Write to a prefix that has keys, or a group that has offsets: those of the same name are replaced, and the others stay
    #[arg(long, conflicts_with = "topic")]
    replace: bool,

    /// Restore keys that would end with a lease or a Consul session as permanent keys [default: they are skipped]
    #[arg(long, conflicts_with_all = ["topic", "group", "redis_prefix"])]
    detach_leases: bool,

    /// Change a config of the topic, such as retention.ms=-1; may be repeated
    #[arg(long, value_name = "NAME=VALUE", conflicts_with_all = ["group", "prefix", "redis_prefix", "consul_prefix"])]
    topic_config: Vec<String>,

    /// Only the group's offsets in this topic, which may have another name now; may be repeated [default: all]
    #[arg(long, value_name = "TOPIC[=NEW]", conflicts_with_all = ["topic", "prefix", "redis_prefix", "consul_prefix"])]
    offsets_of: Vec<String>,

    /// Where the shards are unpacked meanwhile [default: $TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<PathBuf>,

    #[command(flatten)]
    endpoints: EndpointArgs,

    /// The Redis ports or the brokers, HOST:PORT,… [default: learned from --endpoints]
    #[arg(id = PORTS_FLAG, long = "to", alias = "brokers", value_name = "LIST", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["prefix", "consul_prefix"], help_heading = HEADING)]
    ports: Vec<String>,
}

/// `quorate backup restore-part`
pub(super) fn run(args: PartArgs) -> Result<(), CliError> {
    let PartArgs { source, endpoints, ports, replace: replaces, .. } = args;
    let parent = args.scratch_dir.unwrap_or_else(std::env::temp_dir);
    let scratch = snapshot::scratch_folder(&parent);
    let scratch = scratch.map_err(|error| CliError::File {
        action: "make a folder in",
        path: parent,
        error,
    })?;
    let read = |wanted: WantedPart| unpack(&source, &wanted, scratch.path());
    let (is_topic, is_etcd) = (args.topic.is_some(), args.prefix.is_some());
    let (is_group, is_consul) = (args.group.is_some(), args.consul_prefix.is_some());
    let names = [args.topic, args.group, args.prefix, args.redis_prefix, args.consul_prefix];
    let from = names.into_iter().flatten().next().unwrap_or_default();
    let to = args.new_name.unwrap_or_else(|| from.clone());
    if is_topic {
        let restore = TopicRestore { from, to, configs: args.topic_config };
        restore.run(endpoints, ports, &|keyspace| {
            let UnpackedPart { directory, partitions, engines, .. } =
                read(WantedPart::Topic(keyspace))?;
            Ok(SavedTopic { directory, partitions, coordinators: engines })
        })
    } else if is_group {
        GroupRestore { from, to, topics: args.offsets_of, replaces }.run(endpoints, ports, &|| {
            let UnpackedPart { directory, engines, .. } = read(WantedPart::Coordinators)?;
            Ok(SavedGroups { directory, coordinators: engines })
        })
    } else if is_consul {
        ConsulRestore { from, to, replaces, detaches_leases: args.detach_leases }
            .run(&endpoints, &read)
    } else if is_etcd {
        let restore = EtcdRestore { from, to, replaces, detaches_leases: args.detach_leases };
        restore.run(&endpoints.nodes()?, &read)
    } else {
        let restore = PrefixRestore { from: from.into(), to: to.into(), replaces };
        let mut target = migration::connect(endpoints, ports)?;
        restore.check(&mut target)?;
        let UnpackedPart { engines, guest, .. } = read(WantedPart::RedisKeys)?;
        Ok(restore.run(&mut target, SavedKeys { shards: engines, guest })?)
    }
}

fn unpack(
    source: &PointArgs,
    wanted: &WantedPart,
    scratch: &Path,
) -> Result<UnpackedPart, CliError> {
    if let Some(file) = source.snapshot_file()? {
        return snapshot::unpack(file, &source.identities, wanted, scratch);
    }
    let runtime = waiting_runtime()?;
    let ChosenPoint { point, reader, .. } = runtime.block_on(source.choose())?;
    print(&format!("{}\n", describe(&point.head)))?;
    for name in point.head.left_out.names() {
        eprintln!("warning: the archive leaves out {}", quoting::printable(&name));
    }
    let (progress, read_bytes) = (RefCell::new(Progress::begin()), Cell::new(0_u64));
    let unpacked = wanted.unpack_point(scratch, (&point, reader), &runtime, &|bytes| {
        read_bytes.set(read_bytes.get().saturating_add(bytes));
        progress.borrow_mut().show(|| format!("{} MiB read", read_bytes.get() >> 20));
    });
    progress.borrow_mut().clear();
    unpacked
        .map_err(|error| CliError::NotDone(format!("{error}; nothing was written to the cluster")))
}
