//! The brokers of a cluster as a command sees them: flags, open connections, leaders, and advice after an error.

mod source;

use std::io;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use futures_util::future::join_all;
use quorate_client::proto::shards::ApiPort;
use quorate_client::{Credentials, Dialer};
use quorate_command::addresses::is_local;
use quorate_command::api_ports::{ApiAccess, PORTS_FLAG, PortApi};
use quorate_command::endpoints::{EndpointArgs, HEADING};
use quorate_command::error::CliError;
use quorate_core::SortedMap;
use quorate_kafka_client::{
    BrokerConnection, BrokerError, BrokerOptions, SaslLogin, ScramHash, host_of,
};
use quorate_kafka_wire::messages::{
    ApiVersionsRequest, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
    SaslHandshakeRequest,
};
use quorate_kafka_wire::{ErrorCode, Request};
use quorate_quoting::printable;
use tokio::time::{sleep, timeout};

pub(crate) use source::SourceArgs;

/// What ListOffsets takes for the start of a partition, and for its end.
pub(crate) const EARLIEST: i64 = -2;
pub(crate) const LATEST: i64 = -1;
/// How long a broker may work on a request.
pub(crate) const TIMEOUT_MS: i32 = 15_000;

/// Brokers and load balancers close a connection that is idle for some minutes.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// How long a broker gets for Metadata while others remain to be asked.
const NEXT_BROKER_AFTER: Duration = Duration::from_secs(5);
const RETRY_FOR: Duration = Duration::from_secs(30);
/// How long a description waits for leaders. It outlasts an election, and still answers soon during an outage.
const DESCRIBE_WITHIN: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const KAFKA_API: PortApi = PortApi { name: "kafka", flag: "--brokers", default_port: 9092 };

// The flags belong to a command with subcommands, and each subcommand takes them.
#[derive(Debug, Args)]
#[command(mut_args(|arg| arg.global(true)))]
pub(crate) struct KafkaArgs {
    #[command(flatten)]
    endpoints: EndpointArgs,

    /// Kafka ports, HOST:PORT,… [default: learned from --endpoints]
    #[arg(id = PORTS_FLAG, long = "brokers", short = 'b', value_name = "LIST", value_delimiter = ',')]
    #[arg(env = "QUORATE_BROKERS", hide_env_values = true, help_heading = HEADING)]
    ports: Vec<String>,

    /// How --user logs in. `plain` sends the password as it is
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    #[arg(default_value = "scram-sha-256", ignore_case = true)]
    mechanism: Mechanism,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Mechanism {
    #[value(name = "scram-sha-256")]
    ScramSha256,
    #[value(name = "scram-sha-512")]
    ScramSha512,
    Plain,
}

/// Connections to the brokers of one cluster.
#[derive(Default)]
pub(crate) struct Brokers {
    seeds: Vec<String>,
    /// Whether the command was given only brokers on other machines.
    is_remote: bool,
    members: Vec<ApiPort>,
    /// The value of `--timeout`.
    metadata_within: Option<Duration>,
    options: BrokerOptions,
    connections: SortedMap<String, IdleConnection>,
}

struct IdleConnection {
    connection: BrokerConnection,
    /// From then on the connection is not used, because the broker may have closed it.
    stale_at: Instant,
}

/// A topic with its leaders and offsets, by partition. A partition whose leader does not answer has no offsets.
pub(crate) struct TopicDetails {
    pub(crate) topic: MetadataResponseTopic,
    pub(crate) leaders: SortedMap<i32, String>,
    pub(crate) starts: SortedMap<i32, i64>,
    pub(crate) ends: SortedMap<i32, i64>,
}

/// Paces the attempts of a request that may be repeated.
pub(crate) struct RetryPacer(Instant);

impl KafkaArgs {
    pub(crate) fn new(endpoints: EndpointArgs, ports: Vec<String>) -> Self {
        KafkaArgs { endpoints, ports, mechanism: Mechanism::ScramSha256 }
    }

    /// Connects to the first broker that answers.
    pub(crate) async fn connect(self) -> Result<Brokers, CliError> {
        let KafkaArgs { mut endpoints, ports, mechanism } = self;
        if let Some(bad) = ports.iter().find(|seed| host_of(seed).is_none()) {
            return Err(CliError::Misuse(format!("--brokers {}: write HOST:PORT", printable(bad))));
        }
        let ApiAccess { addresses, members, dialer, user, redis_user } =
            KAFKA_API.find(&mut endpoints, ports).await?;
        let login = match user {
            Some(user) if !endpoints.has_token() => Some(mechanism.login(user)),
            token => token.or(redis_user).map(|it| Mechanism::Plain.login(it)),
        };
        let options = BrokerOptions { dialer, login, is_source: false };
        let metadata_within = endpoints.given_timeout();
        Brokers { seeds: addresses, members, options, metadata_within, ..Brokers::default() }
            .discover()
            .await
    }
}

impl Mechanism {
    fn login(self, Credentials { name, password }: Credentials) -> SaslLogin {
        let hash = match self {
            Mechanism::ScramSha256 => Some(ScramHash::Sha256),
            Mechanism::ScramSha512 => Some(ScramHash::Sha512),
            Mechanism::Plain => None,
        };
        SaslLogin { name, password, hash }
    }
}

impl Brokers {
    /// Connects without a login by SASL.
    pub(crate) async fn open(seeds: Vec<String>, dialer: Option<Dialer>) -> Result<Self, CliError> {
        let options = BrokerOptions { dialer, ..BrokerOptions::default() };
        Brokers { seeds, options, ..Brokers::default() }.discover().await
    }

    async fn discover(mut self) -> Result<Self, CliError> {
        self.is_remote = !self.seeds.iter().any(|it| is_local(it));
        let cluster = self.metadata(Some(&[])).await?;
        let others = cluster.brokers.iter().map(|it| address(&it.host, it.port));
        let others = Vec::from_iter(others.filter(|it| !self.seeds.contains(it)));
        self.seeds.extend(others);
        Ok(self)
    }

    /// The name of the member that is this broker, if the client ports were asked.
    pub(crate) fn name_of(&self, broker: i32) -> Option<&str> {
        let member =
            self.members.iter().find(|it| it.broker == broker && !it.member_name.is_empty());
        member.map(|it| it.member_name.as_str())
    }

    /// Sends a request to a broker that has answered before. It is sent once.
    pub(crate) async fn any<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, CliError> {
        if self.connections.is_empty() {
            self.metadata(Some(&[])).await?;
        }
        let broker = self.connections.keys().next().cloned().unwrap_or_default();
        self.at(&broker, version, request).await
    }

    /// Whether a broker says that authentication is off. It then refuses to begin a login on a new connection.
    pub(crate) async fn is_authentication_off(&self) -> bool {
        let Some(broker) = self.connections.keys().next() else { return false };
        matches!(self.offer_login(broker).await, Some(Ok(ErrorCode::ILLEGAL_SASL_STATE)))
    }

    /// A broker's answer to the first step of a login on a new connection; none if the port does not answer as a broker.
    async fn offer_login(&self, broker: &str) -> Option<Result<ErrorCode, BrokerError>> {
        let options =
            BrokerOptions { dialer: self.options.dialer.clone(), ..BrokerOptions::default() };
        let mut connection = BrokerConnection::open(broker, &options).await.ok()?;
        timeout(NEXT_BROKER_AFTER, connection.call(0, &ApiVersionsRequest::default()))
            .await
            .ok()?
            .ok()?;
        let request = SaslHandshakeRequest { mechanism: ScramHash::Sha256.name().into() };
        Some(connection.call(1, &request).await.map(|it| it.error_code))
    }

    /// Finds out why a broker has closed a connection, which is all that Kafka's protocol lets it say.
    async fn diagnose(&self, broker: &str, failure: BrokerError) -> CliError {
        // Without a majority, a broker waits about as long as this command before it closes the connection.
        let is_silent =
            |error: &io::Error| is_closed(error) || error.kind() == io::ErrorKind::TimedOut;
        if self.options.is_source
            || !matches!(&failure, BrokerError::Broken(error) if is_silent(error))
        {
            return self.explain(broker, failure);
        }
        let lacks_login = self.options.login.is_none()
            && matches!(&failure, BrokerError::Broken(error) if is_closed(error));
        let cause = match self.offer_login(broker).await {
            Some(Ok(code)) if lacks_login && code != ErrorCode::ILLEGAL_SASL_STATE => {
                "needs a login: give --user NAME, or the --cert of a user"
            }
            Some(Err(_)) => {
                "runs, but reaches no majority of the members; `quorate status` shows which are down"
            }
            _ => return self.explain(broker, failure),
        };
        CliError::NotDone(format!("{} {cause}", printable(broker)))
    }

    /// Sends a request to the broker at `HOST:PORT`. After an error, the request may have happened.
    pub(crate) async fn at<R: Request>(
        &mut self,
        broker: &str,
        version: i16,
        request: &R,
    ) -> Result<R::Response, CliError> {
        let outcome = self.attempt(broker, version, request).await;
        outcome.map_err(|failure| self.explain(broker, failure))
    }

    /// Sends each broker its request, all at one time. The responses are in their order.
    pub(crate) async fn at_each<R: Request>(
        &mut self,
        version: i16,
        requests: &SortedMap<String, R>,
    ) -> Vec<Result<R::Response, CliError>> {
        let known = Vec::from_iter(requests.keys().map(|it| self.connections.remove(it)));
        let calls = requests.iter().zip(known);
        let calls =
            calls.map(|((broker, request), known)| self.call(broker, known, version, request));
        let outcomes = join_all(calls).await;
        let answers = requests.keys().zip(outcomes).map(|(broker, outcome)| {
            let (connection, response) = outcome.map_err(|it| self.explain(broker, it))?;
            self.connections.insert(broker.clone(), connection);
            Ok(response)
        });
        answers.collect()
    }

    /// The brokers, and these topics or all, from the first broker that answers. It creates no topic.
    pub(crate) async fn metadata(
        &mut self,
        topics: Option<&[&str]>,
    ) -> Result<MetadataResponse, CliError> {
        let named =
            |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
        let request = MetadataRequest {
            topics: topics.map(|names| names.iter().map(named).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let candidates = Vec::from_iter(self.connections.keys().chain(&self.seeds).cloned());
        let mut failures = Vec::new();
        for (number, broker) in (1..).zip(&candidates) {
            let limit =
                self.metadata_within.or((number < candidates.len()).then_some(NEXT_BROKER_AFTER));
            let attempt = self.attempt(broker, 12, &request);
            let outcome = match limit {
                Some(limit) => timeout(limit, attempt).await,
                None => Ok(attempt.await),
            };
            match outcome {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(BrokerError::Refused(why))) => {
                    return Err(CliError::NotDone(printable(&why)));
                }
                Ok(Err(failure)) => failures.push((broker, failure)),
                Err(_) => {
                    failures.push((broker, BrokerError::Broken(io::ErrorKind::TimedOut.into())))
                }
            }
        }
        // A broker that runs says more about the cause than one that is down.
        match failures.into_iter().min_by_key(|(_, it)| matches!(it, BrokerError::Unreachable(_))) {
            Some((broker, failure)) => Err(self.diagnose(broker, failure).await),
            None => Err(CliError::Misuse("--brokers names no broker".into())),
        }
    }

    /// A topic, and the address of the leader of each partition that has one.
    pub(crate) async fn topic(
        &mut self,
        name: &str,
    ) -> Result<(MetadataResponseTopic, SortedMap<i32, String>), CliError> {
        let retry = RetryPacer::for_description();
        loop {
            let mut cluster = self.metadata(Some(&[name])).await?;
            let topic = cluster.topics.pop().unwrap_or_default();
            // A broker that is behind root gives this code for a new topic.
            if topic.error_code != ErrorCode::LEADER_NOT_AVAILABLE || retry.is_over() {
                check(topic.error_code, &format!("topic {name}"))?;
                let leaders = leaders(&cluster, &topic);
                return Ok((topic, leaders));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Describes a topic. While a partition has no leader that answers, it asks again until `retry` is over.
    pub(crate) async fn describe(
        &mut self,
        name: &str,
        retry: &RetryPacer,
    ) -> Result<TopicDetails, CliError> {
        let (mut topic, mut leaders) = self.topic(name).await?;
        loop {
            let starts = self.offsets_at(name, &leaders, EARLIEST).await;
            // A broker that hangs costs one timeout, not two.
            let mut answering = leaders.clone();
            answering.retain(|partition, _| starts.contains_key(partition));
            let ends = self.offsets_at(name, &answering, LATEST).await;
            if ends.len() == topic.partitions.len() || retry.is_over() {
                return Ok(TopicDetails { topic, leaders, starts, ends });
            }
            sleep(RETRY_PAUSE).await;
            match self.topic(name).await {
                Ok(newer) => (topic, leaders) = newer,
                Err(_) => return Ok(TopicDetails { topic, leaders, starts, ends }),
            }
        }
    }

    /// Each partition of a topic or `only` one, with its first offset from a time on, or at [`EARLIEST`] or [`LATEST`].
    pub(crate) async fn offsets(
        &mut self,
        name: &str,
        only: Option<i32>,
        timestamp: i64,
    ) -> Result<Vec<(i32, i64)>, CliError> {
        let retry = RetryPacer::begin();
        let is_wanted = |partition: &i32| only.is_none_or(|it| it == *partition);
        loop {
            let (topic, mut leaders) = self.topic(name).await?;
            check_partition(name, only, topic.partitions.len())?;
            leaders.retain(|partition, _| is_wanted(partition));
            let found = self.offsets_at(name, &leaders, timestamp).await;
            let mut wanted = topic.partitions.iter().map(|it| it.partition_index).filter(is_wanted);
            match wanted.find(|it| !found.contains_key(it)) {
                Some(partition) => retry.after(no_leader(name, partition)).await?,
                None => return Ok(found.into_iter().collect()),
            }
        }
    }

    /// The same in one attempt. Partitions whose leader does not answer are left out.
    pub(crate) async fn offsets_at(
        &mut self,
        name: &str,
        leaders: &SortedMap<i32, String>,
        timestamp: i64,
    ) -> SortedMap<i32, i64> {
        let mut found = SortedMap::new();
        for (leader, partitions) in by_leader(leaders) {
            let partitions = partitions.into_iter().map(|partition_index| ListOffsetsPartition {
                partition_index,
                timestamp,
                ..Default::default()
            });
            let topic = ListOffsetsTopic { name: name.into(), partitions: partitions.collect() };
            let request =
                ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
            let topics = self.at(leader, 7, &request).await.into_iter().flat_map(|it| it.topics);
            let answers =
                topics.flat_map(|it| it.partitions).filter(|it| !it.error_code.is_error());
            found.extend(answers.map(|it| (it.partition_index, it.offset)));
        }
        found
    }

    async fn attempt<R: Request>(
        &mut self,
        broker: &str,
        version: i16,
        request: &R,
    ) -> Result<R::Response, BrokerError> {
        let known = self.connections.remove(broker);
        let (connection, response) = self.call(broker, known, version, request).await?;
        self.connections.insert(broker.into(), connection);
        Ok(response)
    }

    async fn call<R: Request>(
        &self,
        broker: &str,
        known: Option<IdleConnection>,
        version: i16,
        request: &R,
    ) -> Result<(IdleConnection, R::Response), BrokerError> {
        let mut connection = match known.filter(|it| Instant::now() < it.stale_at) {
            Some(idle) => idle.connection,
            None if self.is_remote && self.options.login.is_some() && is_local(broker) => {
                return Err(BrokerError::Unreachable(io::Error::other(
                    "a broker on another machine advertises this address, so the login is not sent there",
                )));
            }
            None => BrokerConnection::open(broker, &self.options).await?,
        };
        let response = connection.call(version, request).await?;
        Ok((IdleConnection { connection, stale_at: Instant::now() + IDLE_MAX }, response))
    }

    fn explain(&self, broker: &str, failure: BrokerError) -> CliError {
        let broker = printable(broker);
        if self.options.is_source {
            return source::explain(&broker, failure);
        }
        CliError::NotDone(match failure {
            BrokerError::Refused(why) => printable(&why),
            BrokerError::Unreachable(error) => format!(
                "cannot connect to {broker}: {error}\nIs that node down, or without --kafka? With --endpoints, the command finds the brokers."
            ),
            BrokerError::Handshake(error) => {
                let hint = match error.kind() {
                    io::ErrorKind::InvalidData => {
                        "--cacert names the authorities that are trusted."
                    }
                    _ => "If the port has no TLS, leave out --tls, --cacert and --cert.",
                };
                format!("no TLS connection to {broker}: {error}\n{hint}")
            }
            // In TLS 1.3, a client learns only after its handshake that its certificate was refused.
            BrokerError::Broken(error) if error.to_string().contains("received fatal alert") => {
                format!("no TLS connection to {broker}: {error}\nCheck --cert and --key.")
            }
            // A broker closes the connection without a word for each of these causes.
            BrokerError::Broken(error) => {
                let hint = match (&self.options.login, &self.options.dialer) {
                    (None, None) => "If it needs a login or TLS, give --user or --cacert. ",
                    (None, Some(_)) => {
                        "If it needs a login, give --user, or the --cert of a user. "
                    }
                    (Some(_), None) => "If it needs TLS, give --cacert. ",
                    (Some(_), Some(_)) => "",
                };
                let error = if is_closed(&error) {
                    "it has closed the connection".into()
                } else {
                    error.to_string()
                };
                format!(
                    "{broker} did not answer: {error}\n{hint}`quorate health` shows whether it hangs or lacks a majority."
                )
            }
        })
    }
}

impl RetryPacer {
    pub(crate) fn begin() -> Self {
        RetryPacer(Instant::now() + RETRY_FOR)
    }

    /// For [`Brokers::describe`] and [`Brokers::topic`].
    pub(crate) fn for_description() -> Self {
        RetryPacer(Instant::now() + DESCRIBE_WITHIN)
    }

    fn is_over(&self) -> bool {
        Instant::now() >= self.0
    }

    /// Pauses before the next attempt, or returns the error of the last one if the time is over.
    pub(crate) async fn after(&self, error: CliError) -> Result<(), CliError> {
        if self.is_over() {
            return Err(error);
        }
        sleep(RETRY_PAUSE).await;
        Ok(())
    }
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// Fails with Kafka's name for an error. `what` is the thing that the request was about.
pub(crate) fn check(code: ErrorCode, what: &str) -> Result<(), CliError> {
    check_message(code, None, what)
}

/// The same, with the broker's explanation.
pub(crate) fn check_message(
    code: ErrorCode,
    message: Option<String>,
    what: &str,
) -> Result<(), CliError> {
    let said = match (code, message) {
        (ErrorCode::NONE, _) => return Ok(()),
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, _) => {
            format!("{what} does not exist; `quorate topic list` shows the topics")
        }
        (
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            _,
        ) => format!(
            "{what}: the user may not do that ({code}); `quorate acl add` allows it, or for a feed --redis-password"
        ),
        (_, Some(message)) => format!("{what}: {message} ({code})"),
        (_, None) => format!("{what}: {code}"),
    };
    Err(CliError::NotDone(printable(&said)))
}

/// Refuses a partition that a topic does not have.
pub(crate) fn check_partition(
    topic: &str,
    partition: Option<i32>,
    count: usize,
) -> Result<(), CliError> {
    match partition {
        Some(partition) if !(0..count as i32).contains(&partition) => {
            let topic = printable(topic);
            let why =
                format!("topic {topic} has no such partition: it has {count}, which count from 0");
            Err(CliError::NotDone(why))
        }
        _ => Ok(()),
    }
}

/// The error for a partition that does not serve.
pub(crate) fn no_leader(topic: &str, partition: i32) -> CliError {
    CliError::NotDone(format!(
        "partition {partition} of topic {} has no leader that answers; `quorate health` says why",
        printable(topic)
    ))
}

/// Whether a node on this machine serves Kafka clients. It does once it is a broker. The request needs no login.
pub async fn is_ready(port: u16, dialer: Option<Dialer>) -> bool {
    let options = BrokerOptions { dialer, ..BrokerOptions::default() };
    let opened = BrokerConnection::open(&format!("127.0.0.1:{port}"), &options).await;
    let Ok(mut connection) = opened else { return false };
    connection.call(0, &ApiVersionsRequest::default()).await.is_ok()
}

/// The address of the leader of each partition that has one.
pub(crate) fn leaders(
    cluster: &MetadataResponse,
    topic: &MetadataResponseTopic,
) -> SortedMap<i32, String> {
    let leaders = topic.partitions.iter().filter_map(|partition| {
        let leader = cluster.brokers.iter().find(|it| it.node_id == partition.leader_id)?;
        Some((partition.partition_index, address(&leader.host, leader.port)))
    });
    leaders.collect()
}

/// The partitions of each leader.
pub(crate) fn by_leader(leaders: &SortedMap<i32, String>) -> SortedMap<&str, Vec<i32>> {
    let mut led = SortedMap::<&str, Vec<i32>>::new();
    for (partition, leader) in leaders {
        led.entry(leader).or_default().push(*partition);
    }
    led
}

/// `HOST:PORT`, with an IPv6 address in brackets.
pub(crate) fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
pub(crate) mod tests {
    use quorate_kafka_wire::{RequestHeader, Response};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// A connection to a broker that gives these responses, one for each request.
    pub(crate) async fn answering<R: Response + Send + 'static>(responses: [R; 2]) -> Brokers {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let broker = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            for response in responses {
                let mut request = vec![0; socket.read_u32().await.unwrap() as usize];
                socket.read_exact(&mut request).await.unwrap();
                let (header, _) = RequestHeader::decode(request.into()).unwrap();
                let frame = response.to_frame(header.api_version, header.correlation_id);
                socket.write_all(&frame).await.unwrap();
            }
        });
        let mut brokers = Brokers::default();
        let connection = BrokerConnection::open(&broker, &brokers.options).await.unwrap();
        let stale_at = Instant::now() + IDLE_MAX;
        brokers.connections.insert(broker, IdleConnection { connection, stale_at });
        brokers
    }

    #[tokio::test]
    async fn a_new_topic_is_found_at_a_broker_that_is_behind() {
        let responses = [ErrorCode::LEADER_NOT_AVAILABLE, ErrorCode::NONE].map(|error_code| {
            let topics = vec![MetadataResponseTopic { error_code, ..Default::default() }];
            MetadataResponse { topics, ..Default::default() }
        });
        assert!(answering(responses).await.topic("orders").await.is_ok());
    }

    #[tokio::test]
    async fn a_connection_that_was_idle_for_long_is_replaced() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let broker = listener.local_addr().unwrap().to_string();
        let mut brokers = Brokers::default();
        let connection = BrokerConnection::open(&broker, &brokers.options).await.unwrap();
        drop(listener.accept().await.unwrap());
        brokers
            .connections
            .insert(broker.clone(), IdleConnection { connection, stale_at: Instant::now() });
        tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = vec![0; socket.read_u32().await.unwrap() as usize];
            socket.read_exact(&mut request).await.unwrap();
            // The length, the correlation id, no error and no versions.
            socket.write_all(&[0, 0, 0, 10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]).await.unwrap();
        });
        assert!(brokers.at(&broker, 0, &ApiVersionsRequest::default()).await.is_ok());
    }
}
