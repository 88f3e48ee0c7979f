//! Orders the views of Kafka's shards, so that no committed offset in a backup is beyond the end of its partition.
//!
//! The coordinators' views are taken first. A consumer commits only what it has read, so later views of the partitions have all
//! of that, unless one is of a leader that does not know that it was deposed. So each view must be of at least the newest term
//! that a majority of its shard has reported just before.
//!
//! No transaction commits meanwhile. One that was decided before has all its records in the views, and the restored coordinator
//! sends its markers again. No other has a commit marker in any view, and the restored cluster aborts it.

use std::time::Duration;

use futures_util::future::try_join3;
use futures_util::{FutureExt, TryFutureExt};
use quorate_backup::{
    Assessment, BackupPart, BackupService, BackupSession, BackupStep, Concern, CutPart,
    LeaseRenewal, Manifest, MemberView, directory_of, text,
};
use quorate_core::SortedMap;
use quorate_kafka_catalog::TopicDirectory;
use quorate_multiraft::backup::StateInfo;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::health::NodeReport;
use quorate_root::levels::KAFKA_TRANSACTIONS;

use crate::KafkaClient;
use crate::groups::transactions::Hold;
use crate::groups::{Command, Reply, Request};

/// For how long commits wait after the last request, if this node stops or its client leaves.
const HOLD_MS: u64 = 4_000;
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// The part of topics and coordinators in backups.
#[derive(Debug)]
pub struct KafkaBackup;

struct KafkaCut {
    service: BackupService,
    client: KafkaClient,
    /// The session for the coordinators' views; none if the cluster had no coordinators.
    session: Option<BackupSession>,
    /// The terms that the partitions have reported after those views.
    terms: NewestTerms,
    commits: CommitHold,
}

enum CommitHold {
    NotAsked,
    /// The cluster had no transactions.
    Needless,
    /// Some coordinators may hold commits for this holder.
    Asked(u64),
    Confirmed {
        holder: u64,
        commit_steps: u64,
        renewal: LeaseRenewal,
    },
}

/// The newest term of each shard.
#[derive(Default)]
struct NewestTerms(SortedMap<u32, u64>);

impl KafkaBackup {
    /// The warnings for a backup whose views were taken in no order.
    pub fn salvage_warnings(manifest: &Manifest) -> Vec<String> {
        let mut warnings = Vec::new();
        if manifest.is_salvaged() && manifest.directory.topics().next().is_some() {
            warnings.push("a Kafka group's offset may be beyond the end of its partition".into());
            let torn =
                "a Kafka transaction among the last writes may be in only some of its partitions";
            warnings.extend((manifest.level() >= KAFKA_TRANSACTIONS).then(|| torn.into()));
        }
        warnings
    }
}

impl BackupPart for KafkaBackup {
    fn concerns(&self, assessment: &Assessment, report: &mut dyn FnMut(Concern)) {
        crate::concerns::find(assessment, report);
    }

    /// Fails if a shard has no majority.
    fn prepare<'a>(&self, service: &'a BackupService) -> BackupStep<'a, Option<Box<dyn CutPart>>> {
        Box::pin(async move {
            if service.left_out.contains(Kind::COORDINATORS, "") {
                return Ok(None);
            }
            let (client, mut session) = (KafkaClient::new(service.node()), None);
            if !client.catalog(true).await.map_err(text)?.coordinators.is_empty() {
                let root = service.node().backup().await.map_err(text)?;
                let directory = directory_of(&root)?;
                let checks = try_join3(
                    BackupSession::open(service, &root),
                    NewestTerms::ask(service, &directory, Kind::COORDINATORS),
                    NewestTerms::ask(service, &directory, Kind::TOPIC),
                );
                session = Some(checks.await?.0);
            }
            let (service, terms, commits) =
                (service.clone(), NewestTerms::default(), CommitHold::NotAsked);
            Ok(Some(
                Box::new(KafkaCut { service, client, session, terms, commits }) as Box<dyn CutPart>
            ))
        })
    }
}

impl CutPart for KafkaCut {
    fn begin(&mut self) -> BackupStep<'_, Vec<MemberView>> {
        Box::pin(async move {
            if !self.service.node().mutants().has("cuts_without_holding_commits") {
                self.hold_commits().await?;
            }
            let mut views = Vec::new();
            if self.client.catalog(true).await.map_err(text)?.coordinators.is_empty() {
                return Ok(views);
            }
            let session =
                self.session.take().ok_or("Kafka's coordinators have just been created")?;
            let directory = directory_of(&self.service.node().backup().await.map_err(text)?)?;
            let terms = NewestTerms::ask(&self.service, &directory, Kind::COORDINATORS).await?;
            let is_wanted = |it: &StateInfo| terms.0.contains_key(&it.group) && terms.admits(it);
            let lack = |found: &[StateInfo]| {
                let group =
                    terms.0.keys().find(|group| found.iter().all(|it| it.group != **group))?;
                Some(format!("shard {group} of Kafka's coordinators has no leader"))
            };
            session.add_leaders(&mut views, &is_wanted, &lack).await?;
            self.terms = NewestTerms::ask(&self.service, &directory, Kind::TOPIC).await?;
            Ok(views)
        })
    }

    fn admits(&self, state: &StateInfo) -> bool {
        state.kind != u32::from(Kind::COORDINATORS.0) && self.terms.admits(state)
    }

    fn end(self: Box<Self>) -> BackupStep<'static> {
        let KafkaCut { client, commits, .. } = *self;
        Box::pin(async move {
            let is_overtaken = match commits {
                CommitHold::NotAsked => false,
                CommitHold::Needless => has_transactions(&client).await?,
                CommitHold::Asked(holder) => return hold(client, holder, 0).await.map(drop),
                CommitHold::Confirmed { holder, commit_steps, renewal } => {
                    drop(renewal);
                    // The count also shows whether a hold that has ended early mattered.
                    hold(client, holder, 0).await? != commit_steps
                }
            };
            let why = "a Kafka transaction has committed while the shards were read";
            if is_overtaken { Err(why.into()) } else { Ok(()) }
        })
    }
}

impl KafkaCut {
    async fn hold_commits(&mut self) -> Result<(), String> {
        if !has_transactions(&self.client).await? {
            self.commits = CommitHold::Needless;
            return Ok(());
        }
        let (client, holder) = (self.client.clone(), self.service.node().random());
        self.commits = CommitHold::Asked(holder);
        let commit_steps = hold(client.clone(), holder, HOLD_MS).await?;
        let renew = Box::new(move || hold(client.clone(), holder, HOLD_MS).map_ok(drop).boxed());
        let renewal = LeaseRenewal::start(self.service.node(), RENEW_EVERY, renew);
        self.commits = CommitHold::Confirmed { holder, commit_steps, renewal };
        Ok(())
    }
}

impl NewestTerms {
    async fn ask(
        service: &BackupService,
        directory: &Directory,
        kind: Kind,
    ) -> Result<Self, String> {
        let reports = service.member.vitals.ask_members().await.ok_or("the node is stopping")?;
        let mut reported = SortedMap::new();
        for (node, report) in &reports {
            if let NodeReport::Replicas(replicas) = report {
                reported.extend(replicas.iter().map(|it| ((it.group, *node), it.term)));
            }
        }
        let (mut newest, mut silent) = (SortedMap::new(), None);
        for keyspace in directory
            .keyspaces()
            .filter(|it| it.kind == kind && !service.left_out.contains(kind, it.name))
        {
            for (number, shard) in keyspace.shards.iter().enumerate() {
                let (group, nodes) = (shard.group().0, shard.nodes().chain(shard.leaving()));
                let terms: Vec<u64> =
                    nodes.filter_map(|it| reported.get(&(group, it)).copied()).collect();
                // Half of the replicas include one of each majority.
                if 2 * terms.len() < shard.nodes().len() {
                    silent.get_or_insert((number, keyspace.name));
                    continue;
                }
                newest.insert(group, terms.into_iter().max().unwrap_or(0));
            }
        }
        let Some((number, name)) = silent else { return Ok(NewestTerms(newest)) };
        let advice = service.exclusion_advice(directory, &|group| {
            kind != Kind::TOPIC || newest.contains_key(&group)
        });
        Err(format!("most replicas of partition {number} of {name:?} do not answer{advice}"))
    }

    fn admits(&self, state: &StateInfo) -> bool {
        self.0.get(&state.group).is_none_or(|newest| state.term >= *newest)
    }
}

/// Makes all coordinators put off commits for a time, or ends that if it is zero. A holder's call replaces its earlier one.
///
/// Returns a count that rises with each step of a commit. After an error, some coordinators may hold.
async fn hold(client: KafkaClient, holder: u64, time_ms: u64) -> Result<u64, String> {
    let (hold, mut sum) = (Hold { holder, time_ms }, 0);
    let ask = |shard| client.ask_coordinator(Request::for_shard(shard, Command::Hold(hold)));
    let answers: Vec<_> = (0..client.cached_catalog().coordinators.len() as u32).map(ask).collect();
    for answer in answers {
        match answer.await {
            Ok(Reply::Count(count)) => sum += count,
            _ => return Err("a shard of Kafka's coordinators does not answer".into()),
        }
    }
    Ok(sum)
}

async fn has_transactions(client: &KafkaClient) -> Result<bool, String> {
    let catalog = client.catalog(true).await.map_err(text)?;
    Ok(catalog.has_transactions() && !catalog.coordinators.is_empty())
}
