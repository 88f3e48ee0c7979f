//! `quorate feed`: the changes of etcd or Redis keys as a topic.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand, ValueEnum, value_parser};
use quorate_client::Client;
use quorate_client::proto::shards::{CreateFeedRequest, Feed};
use quorate_command::endpoints::EndpointArgs;
use quorate_command::error::CliError;
use quorate_command::output::{bytes, print_json};
use quorate_command::print;
use quorate_quoting::{self as quoting, printable};
use quorate_terminal::table::{self, Align};
use quorate_terminal::{ProgressTimer, units};
use serde_json::{Value, json};

/// How often `create` asks whether the feed runs, and for how long it waits for shards that do not answer.
const ASK_EVERY: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(30);
const REDIS: &str = "redis";

/// Turn the changes of etcd or Redis keys into a topic
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  quorate feed create --keyspace redis --prefix user: --topic users --contents\n  \
quorate topic consume users\n  quorate feed list"
)]
pub struct FeedArgs {
    #[command(subcommand)]
    command: FeedCommand,
}

#[derive(Debug, Subcommand)]
enum FeedCommand {
    /// Create a feed, and its topic if that does not exist
    #[command(
        after_help = "Example:\n  quorate feed create --keyspace redis --prefix user: --topic users --contents"
    )]
    Create(CreateArgs),
    /// Start a feed again on its topic: a `reset` record, then the keys that exist, then their changes
    #[command(after_help = "Example:\n  quorate feed restart users")]
    Restart {
        /// The feed's topic
        topic: String,
        #[command(flatten)]
        bound: Bound,
        #[command(flatten)]
        endpoints: EndpointArgs,
    },
    /// List the feeds with their state and lag
    #[command(after_help = "Example:\n  quorate feed list --json")]
    List {
        /// Print a JSON array
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        endpoints: EndpointArgs,
    },
    /// Delete a feed. Its topic stays, and takes producers again
    #[command(after_help = "Example:\n  quorate feed delete users")]
    Delete {
        /// The feed's topic
        topic: String,
        #[command(flatten)]
        endpoints: EndpointArgs,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Keyspace {
    /// The keys of the etcd API
    Etcd,
    /// The keys of the Redis API, in all databases
    #[value(alias = "hash")]
    Redis,
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// Where the keys are
    #[arg(long)]
    keyspace: Keyspace,

    /// What the keys begin with; '' for all keys
    #[arg(long, allow_hyphen_values = true)]
    prefix: OsString,

    /// The topic. It has one feed, and no other producer
    #[arg(long)]
    topic: String,

    /// Begin with the keys that exist, and wait until all are read
    #[arg(long)]
    contents: bool,

    /// How many partitions a new topic has [default: 1]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    partitions: Option<u32>,

    #[command(flatten)]
    bound: Bound,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

#[derive(Debug, Args)]
struct Bound {
    /// For Redis: stop when one shard has more undelivered bytes [default for a new feed: 1073741824]
    #[arg(long, value_name = "BYTES")]
    #[arg(value_parser = units::whole(units::Unit::Bytes, 1..=u64::MAX))]
    max_backlog_bytes: Option<u64>,

    /// For etcd: stop when the feed is more revisions behind [default for a new feed: 10000000]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    max_backlog_revisions: Option<u64>,
}

impl Bound {
    /// The bound that was given for a feed of this keyspace.
    fn of(&self, keyspace: &str) -> Result<Option<u64>, CliError> {
        match (keyspace == REDIS, self.max_backlog_bytes, self.max_backlog_revisions) {
            (true, bound, None) | (false, None, bound) => Ok(bound),
            _ => Err(CliError::Misuse(
                "a Redis feed takes --max-backlog-bytes, and an etcd feed --max-backlog-revisions"
                    .into(),
            )),
        }
    }
}

/// `quorate feed`
pub fn run(args: &FeedArgs) -> Result<(), CliError> {
    match &args.command {
        FeedCommand::Create(args) => create(args),
        FeedCommand::Restart { topic, bound, endpoints } => restart(topic, bound, endpoints),
        FeedCommand::List { json, endpoints } => {
            let feeds = endpoints.inspect(async |nodes| Ok(nodes.client()?.feeds(None).await?))?;
            if *json {
                print_json(feeds.iter().map(as_json).collect())
            } else {
                print(&as_text(&feeds))
            }
        }
        FeedCommand::Delete { topic, endpoints } => {
            endpoints.call(async |client| client.delete_feed(topic).await)?;
            print(&format!("Deleted the feed of {}. The topic stays.\n", printable(topic)))
        }
    }
}

fn create(args: &CreateArgs) -> Result<(), CliError> {
    let keyspace = if args.keyspace == Keyspace::Redis { REDIS } else { "etcd" };
    let request = CreateFeedRequest {
        topic: args.topic.clone(),
        keyspace: keyspace.into(),
        prefix: args.prefix.clone().into_vec().into(),
        has_contents: args.contents,
        partitions: args.partitions.unwrap_or_default(),
        backlog_max: args.bound.of(keyspace)?.unwrap_or_default(),
    };
    let id = args.endpoints.ask(async |nodes| {
        let client = nodes.client()?;
        let id = client.create_feed(request).await?;
        await_running(&client, &args.topic, id).await.map(|()| id)
    })?;
    print(&format!("Feed {id} writes to the topic {}.\n", printable(&args.topic)))
}

fn restart(topic: &str, bound: &Bound, endpoints: &EndpointArgs) -> Result<(), CliError> {
    let id = endpoints.ask(async |nodes| {
        let client = nodes.client()?;
        let feeds = client.feeds(Some(topic)).await?;
        let Some(Feed { keyspace, prefix, backlog_max, .. }) =
            feeds.into_iter().find(|it| it.topic == topic)
        else {
            let why = "no feed writes to this topic; see `quorate feed list`";
            return Err(CliError::NotDone(why.into()));
        };
        let backlog_max = bound.of(&keyspace)?.unwrap_or(backlog_max);
        let request = CreateFeedRequest {
            topic: topic.into(),
            keyspace,
            prefix,
            backlog_max,
            ..CreateFeedRequest::default()
        };
        let id = client.restart_feed(request).await?;
        await_running(&client, topic, id).await.map(|()| id)
    })?;
    print(&format!("Feed {id} writes to the topic {}, from a new copy.\n", printable(topic)))
}

/// When this succeeds, every later write is a change of its own in the topic.
async fn await_running(client: &Client, topic: &str, id: u64) -> Result<(), CliError> {
    let _timer = ProgressTimer::begin("waiting until the feed runs");
    let mut deadline = Instant::now() + PATIENCE;
    loop {
        let why = match client
            .feeds(Some(topic))
            .await
            .map(|all| all.into_iter().find(|it| it.id == id))
        {
            Ok(None) => return Err(CliError::NotDone(format!("feed {id} was deleted meanwhile"))),
            Ok(Some(feed)) => match feed.state.as_str() {
                "running" => return Ok(()),
                "stopping" | "stopped" => {
                    return Err(CliError::NotDone(format!(
                        "feed {id} has stopped: {}",
                        printable(&feed.error)
                    )));
                }
                "copying" => {
                    deadline = Instant::now() + PATIENCE;
                    feed.state
                }
                _ => printable(format!("it is {} {}", feed.state, feed.error).trim_end()),
            },
            Err(error) => error.to_string(),
        };
        if Instant::now() >= deadline {
            return Err(CliError::NotDone(format!(
                "feed {id} was created, and does not run yet ({why}); it goes on by itself, see `quorate feed list`"
            )));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

fn has_lag(feed: &Feed) -> bool {
    ["running", "copying", "stopping"].contains(&feed.state.as_str())
}

fn as_json(feed: &Feed) -> Value {
    json!({
        "id": feed.id,
        "topic": feed.topic,
        "keyspace": feed.keyspace,
        "prefix": String::from_utf8_lossy(&feed.prefix),
        "has_contents": feed.has_contents,
        "partitions": feed.partitions,
        "state": feed.state,
        "lag": has_lag(feed).then_some(feed.lag),
        "backlog": has_lag(feed).then_some(feed.backlog),
        "backlog_max": feed.backlog_max,
        "error": Some(&feed.error).filter(|it| !it.is_empty()),
    })
}

fn as_text(feeds: &[Feed]) -> String {
    if feeds.is_empty() {
        return "There are no feeds. `quorate feed create` makes one.\n".into();
    }
    let row = |feed: &Feed| {
        let amount = |count: u64| {
            if feed.keyspace == REDIS {
                bytes(count.try_into().unwrap_or(i64::MAX))
            } else {
                format!("{count} revisions")
            }
        };
        let known = |text: String| if has_lag(feed) { text } else { "-".into() };
        vec![
            feed.id.to_string(),
            printable(&feed.topic),
            printable(&feed.keyspace),
            quoting::bytes(&feed.prefix),
            printable(&feed.state),
            known(feed.lag.to_string()),
            known(amount(feed.backlog)),
            amount(feed.backlog_max),
        ]
    };
    let header = [
        ("feed", Align::Right),
        ("topic", Align::Left),
        ("keyspace", Align::Left),
        ("prefix", Align::Left),
        ("state", Align::Left),
        ("lag", Align::Right),
        ("backlog", Align::Right),
        ("bound", Align::Right),
    ];
    let mut text = table::render(&header, &feeds.iter().map(row).collect::<Vec<_>>());
    for feed in feeds.iter().filter(|it| !it.error.is_empty()) {
        let advice = if feed.state == "stopped" {
            " `quorate feed restart` starts it from a new copy."
        } else {
            ""
        };
        text += &format!(
            "Feed {} is {}: {}.{advice}\n",
            feed.id,
            printable(&feed.state),
            printable(&feed.error)
        );
    }
    text
}
