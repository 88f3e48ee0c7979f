//! The program `quorate`: one node, a local cluster, everyday use, benchmarks, the trial in simulation.
//!
//! Each subcommand is a module with its flags and what it does; a module that grew is a directory. The commands of
//! an API with a port of its own are in that API's folder. [`quorate_command`] has what the commands share.
//!
//! What must never live here: a rule of the database. A command asks a node, and prints the answer.
//!
//! Exit codes: 0 for success, 1 for a failure, 2 for a wrong command line. `lock`, `elect` and `barrier` return that of the
//! command that they run. `torture` and `check history` return 3 for "undecided".
//!
//! It is a library so that `cargo smoke` can link the code that `cargo up` has compiled. Other programs cannot rely on it.
//!
//! Open first: `serve.rs`, `up.rs`, `kv_commands.rs`.

mod access;
mod agent;
mod arguments;
mod auth;
mod backup;
mod bad_value;
mod barrier;
mod bench;
mod cert;
mod check;
mod completion;
mod concerns;
mod config;
mod config_file;
mod context;
mod doctor;
mod elect;
mod encryption;
mod endpoint;
mod fields;
mod go_string;
mod help;
mod hold;
mod home;
mod input_line;
mod kv_commands;
mod lease;
#[cfg(all(test, feature = "lab"))]
mod limits;
mod lock;
mod member;
mod mirror;
mod process_title;
mod recover;
mod role;
mod salvage;
mod serve;
mod service;
mod shard_health;
mod shards;
mod snapshot;
mod standby;
mod status;
mod topology;
mod txn;
mod up;
mod upgrade;
mod upkeep;
mod user;
mod version;
mod watch;
#[cfg(any(test, not(feature = "lab")))]
mod without_lab;
mod yaml;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use quorate_allocator as _;
use quorate_api_etcd::ETCD_VERSION;
use quorate_command::advice::Adviser;
use quorate_command::{
    counted, diagnosis, endpoints, error, is_called, is_etcdctl, numbers, output, password, print,
    print_bytes, survey, wait_for, waiting_runtime, write,
};
use quorate_kafka_commands::{KafkaAdviser, acl, feed, group, topic};
#[cfg(feature = "lab")]
use quorate_lab_commands::{
    ExploreArgs, HistoryArgs, LabArgs, SimulateArgs, TortureArgs, check_history, explore, lab,
    simulate, torture,
};
use quorate_quoting as quoting;
use quorate_redis_commands::{EventualAdviser, eventual, migration, task};
use quorate_terminal::{complain, table};

use crate::error::CliError;
#[cfg(not(feature = "lab"))]
use crate::without_lab::{
    AnyArgs as ExploreArgs, AnyArgs as LabArgs, AnyArgs as SimulateArgs, AnyArgs as HistoryArgs,
    AnyArgs as TortureArgs, refuse as explore, refuse as lab, refuse as check_history,
    refuse as torture, refuse as simulate,
};

/// The keyspaces that add advice to the commands about the whole cluster, in the order of their lines.
const ADVISERS: &[&dyn Adviser] = &[&KafkaAdviser, &EventualAdviser];

/// The headings of `quorate --help`, each with its commands.
const HELP_GROUPS: &[(&str, &[&str])] = &[
    ("Run nodes", &["up", "serve", "config"]),
    ("Find out what is wrong", &["doctor", "status", "health", "alarm", "endpoint"]),
    ("Use etcd keys", &["get", "put", "del", "txn", "watch", "lease"]),
    ("Coordinate processes", &["lock", "elect", "barrier", "task"]),
    ("Use Kafka topics", &["topic", "group", "feed"]),
    ("Register and find services", &["agent", "service"]),
    (
        "Maintain a cluster",
        &["member", "move-leader", "shards", "eventual", "upgrade", "compact", "defrag"],
    ),
    (
        "Back up, restore and migrate",
        &["backup", "standby", "snapshot", "recover", "salvage", "make-mirror", "redis"],
    ),
    ("Control access", &["auth", "user", "grant", "revoke", "role", "access", "acl", "cert"]),
    ("Measure, test and learn", &["bench", "check", "torture", "simulate", "explore", "lab"]),
    ("Set up this tool", &["context", "completion", "version"]),
];

/// A distributed database in one binary, for the clients of etcd v3, Redis, Kafka and Consul.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = version::own_text(), arg_required_else_help = true)]
#[command(args_override_self = true)] // The last value wins, as in etcd's commands.
#[command(after_help = "`quorate help COMMAND` has the flags and examples of a command.\n\
Exit codes: 0 for success, 1 for a failure, 2 for a usage error.\n\n\
Examples:\n  quorate up --demo\n  quorate put greeting hello    # in another terminal\n  quorate status --endpoints db1:2379 --user ann")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Up(up::UpArgs),
    // It has many more flags than the others.
    Serve(Box<serve::ServeArgs>),
    Config(Box<config::ConfigArgs>),
    Get(Box<kv_commands::GetArgs>),
    Put(Box<kv_commands::PutArgs>),
    Del(Box<kv_commands::DelArgs>),
    Txn(Box<txn::TxnArgs>),
    Watch(Box<watch::WatchArgs>),
    Lease(Box<lease::LeaseArgs>),
    Lock(Box<lock::LockArgs>),
    Elect(Box<elect::ElectArgs>),
    Barrier(Box<barrier::BarrierArgs>),
    Status(Box<status::StatusArgs>),
    Health(Box<endpoint::HealthArgs>),
    Doctor(Box<doctor::DoctorArgs>),
    Member(Box<member::MemberArgs>),
    Shards(Box<shards::ShardsArgs>),
    /// Transfer leadership to a member
    #[command(after_help = "Example:\n  quorate move-leader n2")]
    MoveLeader(Box<member::NamedArgs>),
    Backup(Box<backup::BackupArgs>),
    Standby(Box<standby::StandbyArgs>),
    Snapshot(Box<snapshot::SnapshotArgs>),
    Recover(Box<recover::RecoverArgs>),
    Salvage(salvage::SalvageArgs),
    Upgrade(Box<upgrade::UpgradeArgs>),
    #[command(alias = "compaction")]
    Compact(Box<upkeep::CompactArgs>),
    Alarm(Box<upkeep::AlarmArgs>),
    Defrag(Box<upkeep::DefragArgs>),
    Endpoint(Box<endpoint::EndpointCommandArgs>),
    Check(Box<check::CheckArgs>),
    MakeMirror(Box<mirror::MirrorArgs>),
    Redis(Box<migration::RedisArgs>),
    Eventual(Box<eventual::EventualArgs>),
    Task(Box<task::TaskArgs>),
    Topic(Box<topic::TopicArgs>),
    Feed(Box<feed::FeedArgs>),
    Group(Box<group::GroupArgs>),
    Acl(Box<acl::AclArgs>),
    Agent(Box<agent::AgentArgs>),
    Service(Box<service::ServiceArgs>),
    Auth(Box<auth::AuthArgs>),
    User(Box<user::UserArgs>),
    Grant(Box<user::grants::GrantArgs>),
    Revoke(Box<user::grants::RevokeArgs>),
    Role(Box<role::RoleArgs>),
    Access(Box<access::AccessArgs>),
    Context(Box<context::ContextArgs>),
    Cert(Box<cert::CertArgs>),
    Bench(Box<bench::BenchArgs>),
    Simulate(SimulateArgs),
    Explore(ExploreArgs),
    Lab(LabArgs),
    Torture(Box<TortureArgs>),
    Completion(completion::CompletionArgs),
    /// Print the versions of this program and of etcd's API
    #[command(after_help = "Example:\n  quorate version")]
    Version,
}

/// Runs the command in this process's arguments, and returns its exit code. The version names `commit`.
pub fn run(commit: &'static str) -> ExitCode {
    version::set_commit(commit);
    let args = process_title::hide_secrets();
    let outcome = match serve::redis_server::called_as() {
        Some(name) => serve::redis_server::run(name, args.into_iter().skip(1).collect()),
        None => parse(args).and_then(carry_out),
    };
    quorate_runtime::log_output::flush_all();
    match outcome {
        Ok(code) => code,
        // The reader of our output has closed the pipe: it has read enough.
        Err(CliError::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => {
            complain(&error.to_string());
            ExitCode::from(error.exit_code())
        }
    }
}

fn carry_out(cli: Cli) -> Result<ExitCode, CliError> {
    let done = match cli.command {
        // The first three return the exit code of the command that they run. `serve` may have logged its error already.
        Command::Lock(args) => return lock::run(*args),
        Command::Elect(args) => return elect::run(*args),
        Command::Barrier(args) => return barrier::run(*args),
        Command::Serve(args) => return serve::run(*args),
        // These two have a code for "undecided".
        Command::Check(args) => return check::run(*args),
        Command::Torture(args) => return Ok(torture(*args)?),
        Command::Up(args) => up::run(args),
        Command::Config(args) => config::run(&args),
        Command::Get(args) => kv_commands::get(*args),
        Command::Put(args) => kv_commands::put(*args),
        Command::Del(args) => kv_commands::del(*args),
        Command::Txn(args) => txn::run(*args),
        Command::Watch(args) => watch::run(*args),
        Command::Lease(args) => lease::run(*args),
        Command::Status(args) => status::run(*args),
        Command::Health(args) => endpoint::health(*args),
        Command::Doctor(args) => doctor::run(&args),
        Command::Member(args) => member::run(*args),
        Command::Shards(args) => shards::run(&args),
        Command::MoveLeader(args) => member::move_leader(*args),
        Command::Backup(args) => backup::run(*args),
        Command::Standby(args) => standby::run(*args),
        Command::Snapshot(args) => snapshot::run(*args),
        Command::Recover(args) => recover::run(*args),
        Command::Salvage(args) => salvage::run(&args),
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Compact(args) => upkeep::compact(*args),
        Command::Alarm(args) => upkeep::alarm(*args),
        Command::Defrag(args) => upkeep::defrag(*args),
        Command::Endpoint(args) => endpoint::run(*args),
        Command::MakeMirror(args) => mirror::run(*args),
        Command::Redis(args) => migration::run(*args),
        Command::Eventual(args) => eventual::run(*args),
        Command::Task(args) => task::run(*args),
        Command::Feed(args) => feed::run(&args),
        Command::Topic(args) => topic::run(*args),
        Command::Group(args) => group::run(*args),
        Command::Acl(args) => acl::run(*args),
        Command::Agent(args) => agent::run(*args),
        Command::Service(args) => service::run(*args),
        Command::Auth(args) => auth::run(*args),
        Command::User(args) => user::run(*args),
        Command::Grant(args) => user::grants::grant(*args),
        Command::Revoke(args) => user::grants::revoke(*args),
        Command::Role(args) => role::run(*args),
        Command::Access(args) => access::run(*args),
        Command::Context(args) => context::run(*args),
        Command::Cert(args) => cert::run(*args),
        Command::Bench(args) => bench::run(*args),
        Command::Simulate(args) => Ok(simulate(args)?),
        Command::Explore(args) => Ok(explore(args)?),
        Command::Lab(args) => Ok(lab(args)?),
        Command::Completion(args) => completion::run(&args, Cli::command()),
        Command::Version => print(&versions()),
    };
    done.map(|()| ExitCode::SUCCESS)
}

/// As `etcdctl version` prints them, or `etcd --version` under that name.
fn versions() -> String {
    const OWN: &str = env!("CARGO_PKG_VERSION");
    let api = ETCD_VERSION.rsplit_once('.').map_or(ETCD_VERSION, |(api, _)| api);
    if is_called("etcd") {
        return format!("etcd Version: {ETCD_VERSION}\nQuorate Version: {OWN}\n");
    }
    let program = match is_etcdctl() {
        true => format!("etcdctl version: {ETCD_VERSION}"),
        false => format!("quorate version: {OWN}"),
    };
    format!("{program}\nAPI version: {api}\n")
}

/// Reads the command line.
fn parse(args: Vec<OsString>) -> Result<Cli, CliError> {
    let args = serve::flags::called_as_etcd(args);
    if args.get(1).is_some_and(|name| name == "serve") {
        return serve::flags::read(&args);
    }
    let is_agent = args.get(1).is_some_and(|name| name == "agent");
    let commands = || home::expanding(if is_agent { agent::alone() } else { Cli::command() });
    let mut command = help::laid_out(commands());
    let args = arguments::in_our_form(&command, args);
    let mut matches = command.try_get_matches_from_mut(args.clone());
    if let Ok(first) = &matches
        && let Some(choice) = context::ClusterChoice::of(first, &command)?
    {
        command = choice.apply(commands());
        matches = command.try_get_matches_from_mut(args);
    }
    let read = matches.and_then(|matches| Cli::from_arg_matches(&matches));
    Ok(read.unwrap_or_else(|error| bad_value::in_plain_words(error, &command).exit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_subcommand_and_flag_says_what_it_is() {
        for subcommand in Cli::command().get_subcommands() {
            assert!(subcommand.get_about().is_some(), "{} says nothing", subcommand.get_name());
            for arg in subcommand.get_arguments() {
                let (name, flag) = (subcommand.get_name(), arg.get_id());
                assert!(arg.get_help().is_some(), "{name} {flag} says nothing");
            }
        }
    }

    fn refused(args: &[&str]) -> String {
        let args = std::iter::once("quorate").chain(args.iter().copied());
        Cli::try_parse_from(args).expect_err("the command line was accepted").to_string()
    }

    #[test]
    fn a_misspelt_flag_is_answered_with_the_nearest_one() {
        assert!(refused(&["get", "k", "--prefx"]).contains("--prefix"));
        assert!(refused(&["servee"]).contains("serve"));
    }

    #[test]
    fn the_last_value_of_a_flag_wins() {
        let args = ["quorate", "get", "k", "--rev", "1", "--prefix", "--prefix", "--rev", "2"];
        let matches = Cli::command().try_get_matches_from(args).expect("it is accepted");
        let get = matches.subcommand_matches("get").expect("it is a get");
        assert_eq!(get.get_one::<i64>("rev"), Some(&2));
    }

    #[test]
    fn ways_to_name_a_range_exclude_each_other() {
        for args in [
            &["get", "a", "b", "--prefix"][..],
            &["get", "a", "--prefix", "--from-key"],
            &["get", "a", "b", "--from-key"],
            &["del", "a", "b", "--prefix"],
            &["get", "a", "--keys-only", "--count-only"],
        ] {
            assert!(refused(args).contains("cannot be used with"), "{args:?}");
        }
    }
}
