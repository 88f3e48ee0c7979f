//! A node with an empty disk asks the other members which [behaviours](crate::behaviours) its cluster keeps.
//!
//! Usually it asks once, because a running node corrects a wrong guess. That cannot work if a new cluster refuses one of the
//! node's settings, or would keep its data in another folder. Such a node waits, and loses nothing by that: it cannot serve
//! without other members. It asks in rounds, and no timeout decides:
//!
//! | in one round | the cluster |
//! |---|---|
//! | a member names the behaviours | exists |
//! | a member runs an earlier version | counts as old, until the running node learns better |
//! | all other initial members are blank | is new, by the rule that Raft bootstraps it with |
//!
//! An initial member answers on its peer port while it waits, so members that all wait find each other. The first one to
//! conclude may stop before the others have asked it, so it tells them the result first. A member that was started again
//! waits and answers again, so restarts at different times end in the same way.
//!
//! `--found-with-majority` lets a node start once a majority is blank. A node never stops by that rule: the missing member may
//! have the data of an old cluster, or may start later and find no member to ask.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_core::{NodeId, SortedSet, lock};
use quorate_duties::log_start_wait;
use quorate_duties::peers;
use quorate_duties::table::CallTable;
use quorate_frontend::ports::{PortError, acceptor, listen_and_note};
use quorate_members::behaviours::{self, Answer};
use quorate_members::calls::read_member_list;
use quorate_node::behaviours::Behaviours;
use quorate_runtime::{PeerListener, Routes, RpcError, WaitingNode, enquire};
use quorate_tls::{Acceptor, Dialer};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tracing::info;

use crate::config::{ClusterState, Config, ConfigError};

/// How long a member may take to answer in one round.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_millis(200);
const SAY_EVERY: Duration = Duration::from_secs(10);
/// How many callers are asked beside the initial members.
const CALLERS_MAX: usize = 16;
const OBJECTION: &str = "it has an empty disk, and waits until it knows whether the cluster is new; its log names the setting \
    that depends on that";

/// Called in a runtime when a node begins to wait. It starts the log, and returns a future that ends when the process is told to
/// stop.
pub type BeginWait<'a> = &'a dyn Fn() -> Result<Pin<Box<dyn Future<Output = ()>>>, String>;

/// Why a node must know whether its cluster is new.
pub(crate) struct Stake {
    /// The setting and its effect, for the log.
    pub(crate) text: String,
    /// Whether the node stops in a new cluster.
    pub(crate) is_refusal: bool,
}

/// The node that asks.
struct Inquirer<'a> {
    config: &'a Config,
    routes: Routes,
    port: Arc<OwnPort>,
}

/// What the node's peer port answers, and what it hears.
struct OwnPort {
    cluster: u64,
    services: CallTable,
    /// Where the members listen that have called. They may have replaced the initial members.
    callers: Mutex<SortedSet<String>>,
    is_new: Arc<Notify>,
}

/// The outcome at one address, with the initial member that has it.
type Reply = (Option<NodeId>, Result<Answer, String>);

/// The behaviours that another member names in one round. It blocks for a few seconds at most.
pub(crate) fn ask(config: &Config) -> Option<Behaviours> {
    let asking = async { Ok(Inquirer::new(config)?.ask_all(false).await.ok()) };
    block_on(Box::pin(asking)).ok()?
}

/// Blocks until a member names the behaviours, or the cluster is known to be new. The result is then none.
pub(crate) fn wait(
    config: &Config,
    stake: &Stake,
    begin: BeginWait<'_>,
) -> Result<Option<Behaviours>, ConfigError> {
    block_on(Box::pin(async {
        let told_to_stop = begin().map_err(ConfigError::CannotWait)?;
        let (inquirer, mut serving) = (Inquirer::new(config)?, JoinSet::new());
        if config.cluster_state == ClusterState::New {
            for listener in listen(config).map_err(cannot_wait)? {
                serving.spawn(listener.serve_waiting(inquirer.port.clone()));
            }
        }
        let outcome = tokio::select! {
            biased;
            () = told_to_stop => Err(ConfigError::Stopped),
            kept = inquirer.conclude(stake) => Ok(kept),
        };
        // The node binds these ports again.
        serving.shutdown().await;
        outcome
    }))
}

impl<'a> Inquirer<'a> {
    fn new(config: &'a Config) -> Result<Self, ConfigError> {
        let dialer = config.peer_tls.as_ref().map(|tls| {
            let mut caller = tls.port.caller();
            // A self-signed certificate does not exist before the data directory, and no peer would check it.
            if tls.self_signed.is_some() {
                caller.pair.clone_from(&tls.port.dialing_pair);
            }
            Dialer::new(&caller).map_err(|source| PortError::Tls { whom: "peers", source })
        });
        let routes = Routes::new(dialer.transpose().map_err(cannot_wait)?);
        let (mut services, is_new) = (CallTable::default(), Arc::new(Notify::new()));
        let told = is_new.clone();
        behaviours::serve_blank(&mut services, Box::new(move || told.notify_one()));
        let port =
            OwnPort { cluster: config.cluster.0, services, callers: Mutex::default(), is_new };
        Ok(Inquirer { config, routes, port: Arc::new(port) })
    }

    async fn conclude(&self, stake: &Stake) -> Option<Behaviours> {
        let (config, began) = (self.config, Instant::now());
        let mut said: Option<(Instant, usize)> = None;
        loop {
            let replies = tokio::select! {
                biased;
                () = self.port.is_new.notified() => break,
                outcome = self.ask_all(true) => match outcome {
                    Ok(kept) => return Some(kept),
                    Err(replies) => replies,
                },
            };
            let awaited = self.awaited(&replies);
            if config.cluster_state == ClusterState::New {
                if awaited.is_empty() {
                    break;
                }
                let has_majority = awaited.len() * 2 < config.members.len()
                    && !replies.iter().any(|it| it.1 == Ok(Answer::Unsure));
                if has_majority && config.founds_with_majority && !stake.is_refusal {
                    return None;
                }
            }
            if said.is_none_or(|(at, count)| at.elapsed() >= SAY_EVERY || count != awaited.len()) {
                said = Some((Instant::now(), awaited.len()));
                log_start_wait!(
                    began.elapsed(),
                    waits_for = awaited.join("; "),
                    "this node has an empty disk, and waits until the other members tell whether the cluster is new; start them. {}",
                    stake.text
                );
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
        info!("all initial members have empty disks, so the cluster is new");
        let news = behaviours::news(config.cluster.0, stake.is_refusal.then_some(&config.name));
        let mut told = JoinSet::new();
        for (_, address) in self.addresses() {
            let (routes, news) = (self.routes.clone(), news.clone());
            told.spawn(
                async move { enquire(&address, &routes, &news, peers::ANSWER_WITHIN).await },
            );
        }
        told.join_all().await;
        None
    }

    /// The first behaviours that a member names, or else all replies.
    async fn ask_all(&self, is_waiting: bool) -> Result<Behaviours, Vec<Reply>> {
        let is_initial = self.config.cluster_state == ClusterState::New;
        let (cluster, mut asked) = (is_initial.then_some(self.config.cluster.0), JoinSet::new());
        for (member, address) in self.addresses() {
            let routes = self.routes.clone();
            asked.spawn(
                async move { (member, ask_at(&address, &routes, cluster, is_waiting).await) },
            );
        }
        let mut replies = Vec::new();
        while let Some(reply) = asked.join_next().await {
            match reply {
                Ok((_, Ok(Answer::Keeps(kept)))) => return Ok(kept),
                reply => replies.extend(reply),
            }
        }
        Err(replies)
    }

    fn addresses(&self) -> Vec<(Option<NodeId>, String)> {
        let mut all = Vec::new();
        for member in self.config.members.iter().filter(|it| it.id != self.config.node) {
            all.extend(member.peer_urls().map(|url| (Some(member.id), url.address())));
        }
        for caller in lock(&self.port.callers).iter() {
            if !all.iter().any(|(_, address)| address == caller) {
                all.push((None, caller.clone()));
            }
        }
        all
    }

    /// The other members that have not said that they are blank, each with its reason.
    fn awaited(&self, replies: &[Reply]) -> Vec<String> {
        let is_initial = self.config.cluster_state == ClusterState::New;
        let mut awaited = Vec::new();
        for member in self.config.members.iter().filter(|it| it.id != self.config.node) {
            let own = || replies.iter().filter(|it| it.0 == Some(member.id)).map(|it| &it.1);
            if !is_initial || !own().any(|it| *it == Ok(Answer::Blank)) {
                let why = own().find_map(|it| it.as_ref().err()).map(String::as_str);
                awaited.push(format!("{}: {}", member.name, why.unwrap_or("it does not know yet")));
            }
        }
        awaited
    }
}

impl WaitingNode for OwnPort {
    fn answer(&self, question: Bytes) -> Option<Bytes> {
        self.services.answer(self.cluster, question)?.now_or_never()
    }

    fn refuse(&self, cluster: u64, address: String) -> String {
        let mut callers = lock(&self.callers);
        if cluster == self.cluster && !address.is_empty() && callers.len() < CALLERS_MAX {
            callers.insert(address);
        }
        OBJECTION.into()
    }
}

/// Asks one member. A node that joins does not know the id of its `cluster`.
async fn ask_at(
    address: &str,
    routes: &Routes,
    cluster: Option<u64>,
    is_waiting: bool,
) -> Result<Answer, String> {
    let cluster = match cluster {
        Some(cluster) => cluster,
        None => {
            let list = enquire(address, routes, &[], ANSWER_WITHIN).await;
            read_member_list(list.map_err(|it| it.to_string())?).map_err(|it| it.to_string())?.0
        }
    };
    let mut answer = enquire(address, routes, &behaviours::question(cluster), ANSWER_WITHIN).await;
    if is_waiting && matches!(answer, Err(RpcError::Late)) {
        let question = behaviours::question_without_leader(cluster);
        answer = enquire(address, routes, &question, ANSWER_WITHIN).await;
    }
    behaviours::answer_in(cluster, answer.map_err(|it| it.to_string())?)
        .ok_or_else(|| "its answer is invalid".into())
}

/// Binds the peer ports, and writes nothing.
fn listen(config: &Config) -> Result<Vec<PeerListener>, PortError> {
    let bound = listen_and_note("peers", "listen-peer-urls", &mut config.listen_peer.clone())?;
    let tls = match config.peer_tls.as_ref().and_then(|it| Some((it, it.self_signed.as_ref()?))) {
        Some((tls, made)) => Acceptor::with_temporary_certificate(&tls.port, &made.hosts)
            .map(Some)
            .map_err(|source| PortError::Tls { whom: "peers", source })?,
        None => acceptor(&config.peer_tls, "peers")?,
    };
    let listeners = bound.into_iter().map(|(listener, is_tls)| match &tls {
        Some(tls) if is_tls => PeerListener::with_tls(listener, tls.clone()),
        _ => PeerListener::from(listener),
    });
    Ok(listeners.collect())
}

type Asking<'a> = Pin<Box<dyn Future<Output = Result<Option<Behaviours>, ConfigError>> + 'a>>;

fn block_on(asking: Asking<'_>) -> Result<Option<Behaviours>, ConfigError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(cannot_wait)?;
    let outcome = runtime.block_on(asking);
    // A lookup of a name may still run.
    runtime.shutdown_background();
    outcome
}

fn cannot_wait(error: impl ToString) -> ConfigError {
    ConfigError::CannotWait(error.to_string())
}
