//! Sends a command to the leader of its slot, and decides whether it may be sent again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use quorate_core::lock;
use quorate_resp_client::Resp3Value as Value;
use quorate_tls::Dialer;

use super::command::Cmd;
use super::connection::{Connection, Setup};
use super::request::Request;
use super::service_error::denies_earlier_attempts;
use super::slots::{SlotMap, moved_to, slot_of};
use crate::cache::Source;
use crate::client::{Options, Repeat};
use crate::endpoint::Endpoint;
use crate::error::{ClientError, Outcome};
use crate::resilience::{Gate, Policy, Retries, is_bulkhead_full, is_shed};

/// How often one attempt follows `MOVED`. Nodes disagree about a leader for a moment, and more requests would not help.
const REDIRECTS_MAX: usize = 2;
/// With so many nodes, the idle ones that lead nothing are forgotten.
const NODES_KEPT: usize = 256;
/// How many spare connections to a node are kept.
const SPARES_MAX: usize = 64;

/// A reply, and the connection that it came on.
pub(super) struct Reply {
    pub(super) value: Value,
    pub(super) source: Option<Source>,
    pub(super) endpoint: String,
}

struct Node {
    endpoint: String,
    gate: Gate,
    /// Held while connecting, so that requests share one connection.
    connection: tokio::sync::Mutex<Option<Arc<Connection>>>,
    /// Idle connections for requests that need one to themselves.
    spares: Mutex<Vec<Arc<Connection>>>,
    /// Whether a connection was ever made. Until then, no command has gone to it.
    was_reached: AtomicBool,
}

#[derive(Default)]
struct Routes {
    slots: SlotMap,
    nodes: BTreeMap<String, Arc<Node>>,
    /// How often a refresh of `slots` has ended, and why the last one failed.
    refreshes: usize,
    failure: Option<ClientError>,
}

pub(super) struct Router {
    seeds: Vec<String>,
    /// For all nodes, also those that the cluster names: a password never goes out in the clear because of a redirection.
    dialer: Option<Dialer>,
    pub(super) setup: Setup,
    timeouts: Options,
    policy: Policy,
    retries: Retries,
    routes: Mutex<Routes>,
    /// Held during a refresh.
    refreshing: tokio::sync::Mutex<()>,
}

impl Router {
    pub(super) fn new(seeds: &[Endpoint], timeouts: Options, policy: Policy, setup: Setup) -> Self {
        Router {
            seeds: seeds.iter().map(Endpoint::to_string).collect(),
            dialer: seeds.iter().find_map(Endpoint::dialer).cloned(),
            setup,
            timeouts,
            policy,
            retries: Retries::new(policy),
            routes: Mutex::default(),
            refreshing: tokio::sync::Mutex::default(),
        }
    }

    /// Sends a request about a key until it is answered, or the policy or `repeat` allow no further attempt.
    pub(super) async fn call(
        &self,
        key: &[u8],
        request: Request,
        repeat: Repeat,
    ) -> Result<Reply, ClientError> {
        let (slot, request) = (slot_of(key), Arc::new(request));
        let needs_first_port = request.reaches_beyond(slot);
        let (mut attempts, mut unknown, mut cause) = (self.retries.begin(), None, None);
        let error = loop {
            let (leader, refreshes) = if needs_first_port { (None, 0) } else { self.leader(slot) };
            let reply = match needs_first_port {
                true => self.send_to_first_port(&request).await,
                false => self.attempt(slot, leader.clone(), refreshes, &request).await,
            };
            let error = match reply {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            if !error.is_transient() || is_bulkhead_full(&error) {
                break error;
            }
            if repeat == Repeat::Idempotent && error.outcome() == Outcome::MayHaveHappened {
                unknown = Some(error.clone());
            }
            if !is_shed(&error) && error.outcome() == Outcome::DidNotHappen {
                cause = Some(error.clone());
            }
            // The slot may have another leader now. Also a write that is not repeated must leave a better map behind.
            let refreshed = match &leader {
                Some(failed) => self.refresh(refreshes, failed).await,
                None => Err(error.clone()),
            };
            // Behind a leader's open breaker the call waits for an election, unless all nodes are shed.
            let is_hopeless = refreshed.is_err_and(|error| is_shed(&error));
            if is_hopeless || !repeat.allows_after(&error) || !attempts.retry().await {
                break error;
            }
        };
        // An open breaker does not say what is wrong. The failure that has opened it does.
        let error = cause.filter(|_| is_shed(&error) && !is_bulkhead_full(&error)).unwrap_or(error);
        // That the last attempt did not happen says nothing about an earlier one.
        Err(unknown.filter(|_| !denies_earlier_attempts(&error)).unwrap_or(error))
    }

    /// Sends a request with keys in several slots to the first seed that takes it.
    async fn send_to_first_port(&self, request: &Arc<Request>) -> Result<Reply, ClientError> {
        let mut failures = Vec::new();
        for seed in &self.seeds {
            match self.send(seed, request).await {
                Ok(Reply { value: Value::Error(_), .. }) => {}
                Err(ClientError::Refused { message, .. }) if message.starts_with("CROSSSLOT") => {}
                Err(error) if error.is_transient() && error.outcome() == Outcome::DidNotHappen => {
                    failures.push(error);
                }
                answer => return answer,
            }
        }
        if failures.is_empty() {
            let why = "the keys are in several slots; give the client first Redis ports, or give the keys one {tag}";
            return Err(super::invalid(why.into()));
        }
        Err(ClientError::AllFailed(failures))
    }

    fn leader(&self, slot: u16) -> (Option<String>, usize) {
        let routes = lock(&self.routes);
        (routes.slots.leader(slot).map(String::from), routes.refreshes)
    }

    async fn attempt(
        &self,
        slot: u16,
        leader: Option<String>,
        refreshes: usize,
        request: &Arc<Request>,
    ) -> Result<Reply, ClientError> {
        let mut endpoint = match leader {
            Some(leader) => leader,
            None => {
                self.refresh(refreshes, "").await?;
                self.leader(slot).0.ok_or_else(|| ClientError::NotServing {
                    endpoint: self.seeds.join(","),
                    message: format!("slot {slot} has no leader; try again later"),
                })?
            }
        };
        for _ in 0..=REDIRECTS_MAX {
            let reply = match self.send(&endpoint, request).await {
                Err(error) if self.is_out_of_reach(&endpoint, &error) => {
                    return self.send_to_seed(&endpoint, error, request).await;
                }
                reply => reply?,
            };
            let Value::Error(moved) = &reply.value else { return Ok(reply) };
            let Some(next) = moved_to(&moved.details(), &endpoint) else { break };
            // A leader has changed or a shard has split, so other slots have moved too. This node knows which.
            self.learn_slots(&endpoint).await;
            endpoint = next;
        }
        let message =
            format!("the nodes disagree about the leader of slot {slot}; try again later");
        Err(ClientError::NotServing { endpoint, message })
    }

    /// Whether a leader's address may be of no use to this client, as behind a load balancer or a mapped port.
    ///
    /// A leader that was reached before has failed instead. Waiting for the next one then leaves fewer outcomes unknown.
    fn is_out_of_reach(&self, leader: &str, error: &ClientError) -> bool {
        let is_unsent = error.is_transient() && error.outcome() == Outcome::DidNotHappen;
        is_unsent
            && !is_bulkhead_full(error)
            && !self.node(leader).was_reached.load(Ordering::Relaxed)
    }

    /// Sends a command to the first seed that takes it: a node's first port forwards it. Returns `unsent` if none does.
    async fn send_to_seed(
        &self,
        leader: &str,
        unsent: ClientError,
        request: &Arc<Request>,
    ) -> Result<Reply, ClientError> {
        for seed in self.seeds.iter().filter(|seed| *seed != leader) {
            match self.send(seed, request).await {
                Ok(Reply { value: Value::Error(_), .. }) => {}
                Err(error) if error.is_transient() && error.outcome() == Outcome::DidNotHappen => {}
                answer => {
                    // The leader may be dead, and replaced. Its breaker limits how often this is asked.
                    if answer.is_ok() && !is_shed(&unsent) {
                        self.learn_slots(seed).await;
                    }
                    return answer;
                }
            }
        }
        Err(unsent)
    }

    /// Takes the slots from one node, unless a refresh is in flight.
    async fn learn_slots(&self, endpoint: &str) {
        if let Ok(_refreshing) = self.refreshing.try_lock()
            && let Ok(slots) = self.ask_slots(endpoint).await
        {
            self.finish_refresh(Ok(slots));
        }
    }

    /// Reads the slots again, unless that was done after `seen` refreshes. `failed` is asked last.
    async fn refresh(&self, seen: usize, failed: &str) -> Result<(), ClientError> {
        let _refreshing = self.refreshing.lock().await;
        let mut candidates = {
            let routes = lock(&self.routes);
            if routes.refreshes != seen {
                return routes.failure.clone().map_or(Ok(()), Err);
            }
            let known = routes.slots.leaders().chain(self.seeds.iter().map(String::as_str));
            Vec::from_iter(BTreeSet::from_iter(known).into_iter().map(String::from))
        };
        // A node that is cut off answers with an old map, so each refresh begins at another one.
        let first = seen % candidates.len();
        candidates.rotate_left(first);
        candidates.sort_by_key(|endpoint| endpoint == failed);
        let mut failures = Vec::new();
        for endpoint in &candidates {
            match self.ask_slots(endpoint).await {
                Ok(slots) => {
                    self.finish_refresh(Ok(slots));
                    return Ok(());
                }
                // A wrong password is wrong at every node.
                Err(error @ ClientError::Refused { .. }) => {
                    self.finish_refresh(Err(error.clone()));
                    return Err(error);
                }
                Err(error) => failures.push(error),
            }
        }
        let error = ClientError::AllFailed(failures);
        self.finish_refresh(Err(error.clone()));
        Err(error)
    }

    async fn ask_slots(&self, endpoint: &str) -> Result<SlotMap, ClientError> {
        let mut command = Cmd::new("CLUSTER");
        command.arg("SLOTS");
        let reply = self.send(endpoint, &Arc::new(Request::Shared(command))).await;
        let reply = reply.map_err(ClientError::of_a_question)?;
        SlotMap::parse(&reply.value, endpoint).ok_or_else(|| ClientError::NotServing {
            endpoint: endpoint.into(),
            message: "its reply to CLUSTER SLOTS is malformed; is this a Redis port?".into(),
        })
    }

    fn finish_refresh(&self, result: Result<SlotMap, ClientError>) {
        let routes = &mut *lock(&self.routes);
        routes.refreshes = routes.refreshes.wrapping_add(1);
        routes.failure = result.map(|slots| routes.slots = slots).err();
    }

    /// Sends a command to one node, once.
    async fn send(&self, endpoint: &str, request: &Arc<Request>) -> Result<Reply, ClientError> {
        let node = self.node(endpoint);
        let pass = node.gate.admit(&endpoint)?;
        let is_shared = request.is_shared();
        let connection = match self.connect(&node, is_shared).await {
            Ok(connection) => connection,
            Err(error) => {
                pass.end(error.is_transient());
                return Err(error);
            }
        };
        let (source, request, within) =
            (connection.source(), request.clone(), request.timeout(self.timeouts.timeout));
        let exchange = async move {
            let reply = connection.request(&request, within).await;
            // An error reply is about one shard. The node may serve its others well.
            let has_failed =
                reply.as_ref().is_err_and(ClientError::is_transient) && !connection.is_usable();
            pass.end(has_failed);
            let mut spares = lock(&node.spares);
            if has_failed {
                spares.clear();
            } else if !is_shared && connection.is_usable() && spares.len() < SPARES_MAX {
                spares.push(connection);
            }
            reply
        };
        // A request stays on a shared connection if its caller is dropped, so it must stay in the bulkhead too. Any other
        // connection is closed then, which ends a wait at the node.
        let value = match is_shared {
            true => tokio::spawn(exchange).await.unwrap_or_else(|error| {
                Err(ClientError::Uncertain {
                    endpoint: endpoint.into(),
                    message: error.to_string(),
                })
            }),
            false => exchange.await,
        }?;
        Ok(Reply { value, source, endpoint: endpoint.into() })
    }

    fn node(&self, endpoint: &str) -> Arc<Node> {
        let Routes { nodes, slots, .. } = &mut *lock(&self.routes);
        if let Some(node) = nodes.get(endpoint) {
            return node.clone();
        }
        if nodes.len() >= NODES_KEPT {
            let leaders = BTreeSet::from_iter(slots.leaders());
            nodes.retain(|name, node| Arc::strong_count(node) > 1 || leaders.contains(&**name));
        }
        let (gate, connection) = (Gate::new(&self.policy), tokio::sync::Mutex::default());
        let (spares, was_reached) = (Mutex::default(), AtomicBool::new(false));
        let node =
            Arc::new(Node { endpoint: endpoint.into(), gate, connection, spares, was_reached });
        nodes.insert(endpoint.into(), node.clone());
        node
    }

    async fn open(&self, node: &Node, setup: &Setup) -> Result<Arc<Connection>, ClientError> {
        let opened = Connection::open(&node.endpoint, self.dialer.as_ref(), setup).await;
        opened.inspect(|_| node.was_reached.store(true, Ordering::Relaxed))
    }

    async fn connect(&self, node: &Node, is_shared: bool) -> Result<Arc<Connection>, ClientError> {
        let connect = async {
            if !is_shared {
                let spare =
                    std::iter::from_fn(|| lock(&node.spares).pop()).find(|it| it.is_usable());
                return match spare {
                    Some(spare) => Ok(spare),
                    None => {
                        self.open(node, &Setup { user: self.setup.user.clone(), cache: None }).await
                    }
                };
            }
            let mut current = node.connection.lock().await;
            if let Some(connection) = current.take().filter(|it| it.is_usable()) {
                return Ok(current.insert(connection).clone());
            }
            let opened = self.open(node, &self.setup).await?;
            Ok(current.insert(opened).clone())
        };
        // A login hashes the password and needs the cluster, so it gets the time of a request.
        let Options { connect_timeout, timeout } = self.timeouts;
        let has_login = self.setup.user.is_some();
        let within = if has_login { timeout.max(connect_timeout) } else { connect_timeout };
        tokio::time::timeout(within, connect).await.unwrap_or_else(|_| {
            let reason = format!("no answer within {} ms", within.as_millis());
            Err(ClientError::Unreachable { endpoint: node.endpoint.clone(), reason })
        })
    }
}
