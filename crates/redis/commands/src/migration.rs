//! `quorate redis`: moves the data of a Redis or a Valkey into a cluster, through the Redis port of any node.

use std::fs::File;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_client::Credentials;
use quorate_command::api_ports::{PORTS_FLAG, PortApi};
use quorate_command::endpoints::{
    EndpointArgs, HEADING, SourceTlsArgs, credentials, typed_password,
};
use quorate_command::error::CliError;
use quorate_command::{print, wait_for};
use quorate_quoting as quoting;
use quorate_redis_migrate::{self as migrate, Choice, HeldSlots, Server, Target};

use crate::login::REDIS_API;

/// Move the data of a Redis or a Valkey into the cluster
#[derive(Debug, Args)]
#[command(
    after_help = "The cluster must serve the Redis API, and have no keys in it yet.\n\nExamples:\n  \
quorate redis import dump.rdb --endpoints db1:2379\n  quorate redis follow old-redis:6379 --endpoints db1:2379"
)]
pub struct RedisArgs {
    #[command(subcommand)]
    command: RedisCommand,
}

#[derive(Debug, Subcommand)]
enum RedisCommand {
    /// Check an RDB file, and write its keys
    #[command(after_help = "Examples:\n  \
quorate redis import dump.rdb --check\n  \
quorate redis import dump.rdb --endpoints db1:2379")]
    Import(ImportArgs),
    /// Copy the keys of a running server, and then each change, until Ctrl-C
    #[command(after_help = "Example:\n  quorate redis follow old-redis:6379 --endpoints db1:2379")]
    Follow(FollowArgs),
    /// Let the copied keys expire again, after the machine or container of `follow` has died
    #[command(after_help = "Example:\n  quorate redis release-deadlines --endpoints db1:2379")]
    ReleaseDeadlines(TargetArgs),
}

#[derive(Debug, Args)]
struct ImportArgs {
    /// The RDB file
    file: PathBuf,

    /// Only check the file, and print what it holds
    #[arg(long)]
    check: bool,

    #[command(flatten)]
    choice: Choice,

    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, Args)]
struct FollowArgs {
    /// The Redis or Valkey to follow
    #[arg(value_name = "HOST:PORT")]
    source: String,

    /// The user at the source; `default` if it has only a password
    #[arg(long, value_name = "NAME[:PASSWORD]", help_heading = "The source")]
    source_user: Option<String>,

    /// The password of --source-user
    #[arg(long, env = "QUORATE_SOURCE_PASSWORD", hide_env_values = true)]
    #[arg(value_name = "PASSWORD", help_heading = "The source")]
    source_password: Option<String>,

    /// A file with that password, which then does not show in `ps`
    #[arg(long, value_name = "FILE", value_parser = quorate_command::password::from_file)]
    #[arg(help_heading = "The source")]
    source_password_file: Option<String>,

    #[command(flatten)]
    tls: SourceTlsArgs,

    #[command(flatten)]
    choice: Choice,

    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, Args)]
struct TargetArgs {
    #[command(flatten)]
    endpoints: EndpointArgs,

    /// Redis ports for plain clients, HOST:PORT or unix://PATH [default: learned from --endpoints]
    #[arg(id = PORTS_FLAG, long = "to", value_name = "LIST", value_delimiter = ',', help_heading = HEADING)]
    ports: Vec<String>,
}

impl TargetArgs {
    /// Connects. With a `choice`, it refuses a cluster that has keys unless they may be replaced.
    fn connect(self, choice: Option<&Choice>) -> Result<Target, CliError> {
        let TargetArgs { mut endpoints, ports } = self;
        let access = wait_for(PortApi { flag: "--to", ..REDIS_API }.find(&mut endpoints, ports))?;
        let connect = |user: &Option<Credentials>| -> Result<Target, CliError> {
            let server = |address: &String| {
                Server::new(address.clone(), user.clone(), access.dialer.clone())
            };
            let servers: Vec<Server> =
                access.addresses.iter().map(server).collect::<Result<_, _>>()?;
            Ok(match choice {
                Some(choice) => migrate::connect(servers, choice)?,
                None => Target::connect(servers.into())?,
            })
        };
        match connect(&access.user) {
            // REDISCLI_AUTH may be meant for the source, so the cluster gets it only on demand.
            Err(error) if access.redis_user.is_some() && error.to_string().contains("NOAUTH") => {
                connect(&access.redis_user)
            }
            outcome => outcome,
        }
    }
}

/// Connects to a cluster that may have keys. Without `ports`, it asks the endpoints for them.
pub fn connect(endpoints: EndpointArgs, ports: Vec<String>) -> Result<Target, CliError> {
    TargetArgs { endpoints, ports }.connect(Some(&Choice::BESIDE_OTHER_KEYS))
}

/// `quorate redis`
pub fn run(args: RedisArgs) -> Result<(), CliError> {
    match args.command {
        RedisCommand::Import(args) => import(args),
        RedisCommand::Follow(args) => follow(args),
        RedisCommand::ReleaseDeadlines(target) => {
            HeldSlots::all().release(target.connect(None)?)?;
            print("all keys and fields have their true deadlines\n")?;
            Ok(())
        }
    }
}

fn import(ImportArgs { file: path, check, choice, target }: ImportArgs) -> Result<(), CliError> {
    let opened = File::open(&path);
    let file =
        opened.map_err(|error| CliError::File { action: "read", path: path.clone(), error })?;
    let contents = migrate::check(&file, &quoting::path(&path), &choice)?;
    print(&contents.to_string())?;
    if check {
        return Ok(());
    }
    Ok(migrate::import(&file, &contents, target.connect(Some(&choice))?, &choice)?)
}

fn follow(args: FollowArgs) -> Result<(), CliError> {
    if let Some(held) = HeldSlots::await_as_guard() {
        return Ok(held.release(args.target.connect(None)?)?);
    }
    let advice = "give the password with --source-user NAME:PASSWORD or QUORATE_SOURCE_PASSWORD";
    let password = args.source_password_file.or(args.source_password);
    let user = args.source_user.or_else(|| password.is_some().then(|| "default".into()));
    let typed = typed_password(password.as_deref(), "QUORATE_SOURCE_PASSWORD");
    let user =
        user.map(|user| credentials(user, typed, || password.clone(), advice)).transpose()?;
    let source = Server::new(args.source, user, args.tls.dialer()?)?;
    Ok(migrate::follow(&source, args.target.connect(Some(&args.choice))?, &args.choice)?)
}
