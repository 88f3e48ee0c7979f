//! `quorate topic`: the topics of the Kafka API, and their records.

mod committed;
mod consume;
pub mod demo;
mod follow;
mod produce;
pub mod restore;
mod settings;
mod trim;

use clap::{ArgGroup, Args, Subcommand, value_parser};
use quorate_command::error::CliError;
use quorate_command::{print, wait_for};
use quorate_core::StableSort;
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreatePartitionsRequest, CreatePartitionsTopic,
    CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest, DescribeConfigsResource,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResource, IncrementalAlterableConfig,
    SetReplicaCountRequest,
};
use quorate_terminal::table::{self, Align};
use serde_json::{Value, json};

use crate::brokers::{Brokers, KafkaArgs, RetryPacer, TIMEOUT_MS, TopicDetails, check_message};
use crate::rows::{self, RowFormat};

/// Kafka's numbers for a topic among resources, for a topic's own config among sources, and for two changes of a config.
const TOPIC_RESOURCE: i8 = 2;
const TOPIC_SOURCE: i8 = 1;
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Manage the topics of the Kafka API, and write and read their records
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  quorate topic create orders --partitions 3\n  \
quorate topic produce orders hello\n  quorate topic consume orders")]
pub struct TopicArgs {
    #[command(subcommand)]
    command: TopicCommand,

    #[command(flatten)]
    cluster: KafkaArgs,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    /// Create a topic
    #[command(
        after_help = "Example:\n  quorate topic create orders --partitions 3 --config retention.ms=86400000"
    )]
    Create(CreateArgs),
    /// List the topics
    #[command(after_help = "Example:\n  quorate topic list --endpoints db1:2379")]
    List(RowFormat),
    /// Show a topic's partitions, offsets and configs
    #[command(after_help = "Example:\n  quorate topic describe orders")]
    Describe {
        /// The topic
        topic: String,
        /// Also show the configs that have their default
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        format: RowFormat,
    },
    /// Add partitions to a topic, or change its replica count or its configs
    #[command(after_help = "Example:\n  quorate topic alter orders --partitions 6")]
    Alter(AlterArgs),
    /// Show or change the cluster's settings: the defaults of topics, and the limits of groups and transactions
    #[command(after_help = "Example:\n  quorate topic settings --config num.partitions=3")]
    Settings(settings::SettingsArgs),
    /// Delete a topic with all its records
    #[command(after_help = "Example:\n  quorate topic delete orders")]
    Delete {
        /// The topic
        topic: String,
    },
    /// Delete the oldest records of a topic
    #[command(
        after_help = "Example:\n  quorate topic delete-records orders --before-time '7d ago'"
    )]
    DeleteRecords(trim::TrimArgs),
    /// Write records: the arguments, or else each line of the standard input
    #[command(after_help = "Examples:\n  \
quorate topic produce orders hello\n  \
quorate topic produce orders --key-separator = < orders.txt")]
    Produce(produce::ProduceArgs),
    /// Print the committed records of a topic, one in each line
    #[command(
        after_help = "Examples:\n  quorate topic consume orders --follow\n  quorate topic consume orders --count 10 --json"
    )]
    Consume(consume::ConsumeArgs),
    /// Copy the topics of a running Kafka with their configs and group offsets, and keep up until the switch
    #[command(after_help = "Example:\n  quorate topic follow old-kafka:9092 --topic 'orders-*'")]
    Follow(follow::FollowArgs),
    /// End the following: copy the rest from a source whose clients have stopped, and open the topics for producers
    #[command(after_help = "Example:\n  quorate topic switch old-kafka:9092 --topic 'orders-*'")]
    Switch(follow::FollowArgs),
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// The topic
    topic: String,

    /// How many partitions it has [default: the setting num.partitions]
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,

    /// How many replicas each partition has [default: the setting default.replication.factor]
    #[arg(long, value_name = "N", value_parser = value_parser!(i16).range(1..))]
    replicas: Option<i16>,

    /// A config, such as retention.ms=86400000; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = name_and_value)]
    config: Vec<(String, String)>,

    /// Succeed if the topic exists already
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("changes").required(true).multiple(true)
    .args(["partitions", "replicas", "config", "delete_config"])))]
struct AlterArgs {
    /// The topic
    topic: String,

    /// The new number of partitions. It can only grow, and most keys then go to another partition
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,

    /// The new number of replicas. The cluster chooses their nodes, also for partitions that were assigned to brokers
    #[arg(long, value_name = "N", value_parser = value_parser!(i16).range(1..))]
    replicas: Option<i16>,

    /// Set a config; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = name_and_value)]
    config: Vec<(String, String)>,

    /// Give a config its default again; may be repeated
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,
}

/// `quorate topic`
pub fn run(TopicArgs { command, cluster }: TopicArgs) -> Result<(), CliError> {
    wait_for(async {
        let brokers = &mut cluster.connect().await?;
        match command {
            TopicCommand::Create(args) => print(&create(brokers, args).await?),
            TopicCommand::List(format) => list(brokers, format).await,
            TopicCommand::Describe { topic, all, format } => {
                describe(brokers, &topic, all, format).await
            }
            TopicCommand::Alter(args) => alter(brokers, args).await,
            TopicCommand::Settings(args) => settings::run(brokers, args).await,
            TopicCommand::Delete { topic } => delete(brokers, &topic).await,
            TopicCommand::DeleteRecords(args) => trim::run(brokers, args).await,
            TopicCommand::Produce(args) => produce::run(brokers, args).await,
            TopicCommand::Consume(args) => consume::run(brokers, args).await,
            TopicCommand::Follow(args) => follow::follow(brokers, args).await,
            TopicCommand::Switch(args) => follow::switch(brokers, args).await,
        }
    })
}

/// Returns the line that tells the outcome.
async fn create(brokers: &mut Brokers, args: CreateArgs) -> Result<String, CliError> {
    let CreateArgs { topic: name, partitions, replicas, config, if_not_exists } = args;
    let configs = config.into_iter();
    let topic = CreatableTopic {
        name: name.clone(),
        num_partitions: partitions.unwrap_or(-1),
        replication_factor: replicas.unwrap_or(-1),
        assignments: Vec::new(),
        configs: configs.map(|(name, it)| CreatableTopicConfig { name, value: Some(it) }).collect(),
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, validate_only: false };
    let result = brokers.any(7, &request).await?.topics.pop().unwrap_or_default();
    if if_not_exists && result.error_code == ErrorCode::TOPIC_ALREADY_EXISTS {
        return Ok(format!("Topic {name} exists already\n"));
    }
    check_message(result.error_code, result.error_message, &format!("topic {name}"))?;
    Ok(format!("Topic {name} created\n"))
}

async fn list(brokers: &mut Brokers, format: RowFormat) -> Result<(), CliError> {
    let mut topics = brokers.metadata(None).await?.topics;
    topics.retain(|it| !it.is_internal);
    topics.stable_sort_by(|a, b| a.name.cmp(&b.name));
    let rows = topics.iter().map(|topic| {
        let replicas = topic.partitions.first().map_or(0, |it| it.replica_nodes.len());
        json!({ "topic": topic.name, "partitions": topic.partitions.len(), "replicas": replicas })
    });
    let header = [("topic", Align::Left), ("partitions", Align::Right), ("replicas", Align::Right)];
    format.print(&header, rows.collect())
}

async fn describe(
    brokers: &mut Brokers,
    name: &str,
    all: bool,
    format: RowFormat,
) -> Result<(), CliError> {
    let TopicDetails { topic, leaders, starts, ends } =
        brokers.describe(name, &RetryPacer::for_description()).await?;
    let partitions = topic.partitions.iter().map(|partition| {
        let (index, id) = (partition.partition_index, partition.leader_id);
        let leader = leaders.get(&index).map(|at| match (format.json, brokers.name_of(id)) {
            (true, Some(name)) => json!({ "broker": id, "name": name, "address": at }),
            (true, None) => json!({ "broker": id, "address": at }),
            (false, Some(name)) => format!("{name} (broker {id}, {at})").into(),
            (false, None) => format!("{id} ({at})").into(),
        });
        let replica = |id: &i32| {
            brokers.name_of(*id).filter(|_| !format.json).map_or(Value::from(*id), Value::from)
        };
        json!({
            "partition": index,
            "leader": leader,
            "replicas": Value::from_iter(partition.replica_nodes.iter().map(replica)),
            "start": starts.get(&index),
            "end": ends.get(&index),
        })
    });
    let partitions: Vec<_> = partitions.collect();
    if format.json {
        let configs = configs(brokers, name, all).await?.map(Value::from_iter);
        let topic = json!({ "topic": name, "partitions": partitions, "configs": configs });
        return print(&format!("{topic}\n"));
    }
    let header = [
        ("partition", Align::Right),
        ("leader", Align::Left),
        ("replicas", Align::Left),
        ("start", Align::Right),
        ("end", Align::Right),
    ];
    print(&rows::render(&header, &partitions))?;
    match configs(brokers, name, all).await? {
        None => print("\nThe user may not see the topic's configs.\n"),
        Some(configs) if configs.is_empty() => Ok(()),
        Some(configs) => {
            let rows: Vec<_> = configs.into_iter().map(|(name, value)| vec![name, value]).collect();
            let header = [("config", Align::Left), ("value", Align::Left)];
            print(&format!("\n{}", table::render(&header, &rows)))
        }
    }
}

/// The names and values of a topic's own configs, or of `all`; none if the user may not see them.
async fn configs(
    brokers: &mut Brokers,
    name: &str,
    all: bool,
) -> Result<Option<Vec<(String, String)>>, CliError> {
    let resource = DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: name.into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let result = brokers.any(4, &request).await?.results.pop().unwrap_or_default();
    if result.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
        return Ok(None);
    }
    check_message(result.error_code, result.error_message, &format!("topic {name}"))?;
    let shown = result.configs.into_iter().filter(|it| all || it.config_source == TOPIC_SOURCE);
    Ok(Some(shown.map(|it| (it.name, it.value.unwrap_or_default())).collect()))
}

async fn alter(brokers: &mut Brokers, args: AlterArgs) -> Result<(), CliError> {
    let AlterArgs { topic: name, partitions, replicas, config, delete_config } = args;
    let what = format!("topic {name}");
    let change = |name, config_operation, value| IncrementalAlterableConfig {
        name,
        config_operation,
        value,
    };
    let set = config.into_iter().map(|(name, value)| change(name, SET, Some(value)));
    let configs: Vec<_> =
        set.chain(delete_config.into_iter().map(|name| change(name, DELETE, None))).collect();
    let has_configs = !configs.is_empty();
    let resources = vec![IncrementalAlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: name.clone(),
        configs,
    }];
    let mut request = IncrementalAlterConfigsRequest { resources, validate_only: true };
    // A part that is refused must not leave the other parts made.
    if let Some(count) = partitions.filter(|_| has_configs || replicas.is_some()) {
        add_partitions(brokers, &name, count, true).await?;
    }
    if let Some(replicas) = replicas {
        if has_configs {
            let result = brokers.any(1, &request).await?.responses.pop().unwrap_or_default();
            check_message(result.error_code, result.error_message, &what)?;
        }
        let request =
            SetReplicaCountRequest { topic: name.clone(), replicas, timeout_ms: TIMEOUT_MS };
        let result = brokers.any(0, &request).await?;
        check_message(result.error_code, result.error_message, &what)?;
        print(&format!("The replica count of topic {name} is changing to {replicas}\n"))?;
    }
    if has_configs {
        request.validate_only = false;
        let result = brokers.any(1, &request).await?.responses.pop().unwrap_or_default();
        check_message(result.error_code, result.error_message, &what)?;
        print(&format!("Configs of topic {name} changed\n"))?;
    }
    if let Some(count) = partitions {
        add_partitions(brokers, &name, count, false).await?;
        print(&format!("Topic {name} has {count} partitions\n"))?;
    }
    Ok(())
}

async fn add_partitions(
    brokers: &mut Brokers,
    name: &str,
    count: i32,
    validate_only: bool,
) -> Result<(), CliError> {
    let topics = vec![CreatePartitionsTopic { name: name.into(), count, assignments: None }];
    let request = CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only };
    let result = brokers.any(3, &request).await?.results.pop().unwrap_or_default();
    check_message(result.error_code, result.error_message, &format!("topic {name}"))
}

async fn delete(brokers: &mut Brokers, name: &str) -> Result<(), CliError> {
    let request = DeleteTopicsRequest {
        topic_names: vec![name.into()],
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    let result = brokers.any(5, &request).await?.responses.pop().unwrap_or_default();
    check_message(result.error_code, result.error_message, &format!("topic {name}"))?;
    print(&format!("Topic {name} deleted\n"))
}

/// Whether a request can succeed later, or at another broker.
fn is_transient(code: ErrorCode) -> bool {
    [
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::LEADER_NOT_AVAILABLE,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::REQUEST_TIMED_OUT,
        ErrorCode::NOT_ENOUGH_REPLICAS,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ]
    .contains(&code)
}

fn name_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((name.into(), value.into()))
}
