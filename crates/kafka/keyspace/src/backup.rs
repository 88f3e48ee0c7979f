//! Orders the views of Kafka's shards, so that no committed offset in a backup is beyond the end of its partition.
//!
//! The coordinators' views are taken first. A consumer commits only what it has read, so later views of the partitions have all
//! of that, unless one is of a leader that does not know that it was deposed. So each view must be of at least the newest term
//! that a majority of its shard has reported just before. Only [commits](super::commits) are held up.

use std::collections::BTreeMap;

use quorate_frontend::vitals::Vitals;
use quorate_kafka_keyspace::KafkaClient;
use quorate_node::directory::{Directory, Kind};
use quorate_node::exports::{Selection, StateInfo};
use quorate_node::health::NodeReport;

use super::session::{Session, View};
use super::views::Views;
use super::{directory_of, text};

/// The first part of a backup. It is empty if the cluster has no coordinators.
#[derive(Default)]
pub(super) struct Offsets {
    /// The views of all coordinators.
    pub(super) views: Vec<View>,
    /// Keeps those views.
    pub(super) session: Option<Session>,
    /// What the partitions have reported after that.
    terms: Terms,
}

/// The newest term of each shard.
#[derive(Default)]
struct Terms(BTreeMap<u32, u64>);

impl Offsets {
    /// Opens the session for [`Offsets::take`], if there are coordinators. It fails if a shard has no majority.
    pub(super) async fn prepare(views: &Views, vitals: &Vitals) -> Result<Option<Session>, String> {
        if KafkaClient::new(&views.node).catalog(true).await.map_err(text)?.coordinators.is_empty()
        {
            return Ok(None);
        }
        let root = views.node.backup().await.map_err(text)?;
        let directory = directory_of(&root)?;
        let (session, ..) = tokio::try_join!(
            Session::open(views, root.compact_revision()),
            Terms::ask(vitals, &directory, Kind::COORDINATORS),
            Terms::ask(vitals, &directory, Kind::TOPIC),
        )?;
        Ok(Some(session))
    }

    pub(super) async fn take(
        views: &Views,
        vitals: &Vitals,
        session: Option<Session>,
    ) -> Result<Self, String> {
        if KafkaClient::new(&views.node).catalog(true).await.map_err(text)?.coordinators.is_empty()
        {
            return Ok(Offsets::default());
        }
        let session = session.ok_or("Kafka's coordinators have just been created")?;
        let directory = directory_of(&views.node.backup().await.map_err(text)?)?;
        let terms = Terms::ask(vitals, &directory, Kind::COORDINATORS).await?;
        let is_wanted = |it: &View| terms.0.contains_key(&it.info.group) && terms.admits(&it.info);
        let (mut found, mut exports) = (Vec::<View>::new(), session.export(Selection::Leaders));
        while let Some(group) =
            terms.0.keys().find(|group| found.iter().all(|it| it.info.group != **group))
        {
            let lost = || format!("shard {group} of Kafka's coordinators has no leader");
            found.extend(exports.next().await.ok_or_else(lost)?.into_iter().filter(is_wanted));
        }
        let terms = Terms::ask(vitals, &directory, Kind::TOPIC).await?;
        Ok(Offsets { views: found, session: Some(session), terms })
    }

    /// Whether a leader's view that was taken later may join these.
    pub(super) fn admits(&self, state: &StateInfo) -> bool {
        state.kind != u32::from(Kind::COORDINATORS.0) && self.terms.admits(state)
    }
}

impl Terms {
    async fn ask(vitals: &Vitals, directory: &Directory, kind: Kind) -> Result<Self, String> {
        let reports = vitals.ask_members().await.ok_or("the node is stopping")?;
        let mut reported = BTreeMap::new();
        for (node, report) in &reports {
            if let NodeReport::Replicas(replicas) = report {
                reported.extend(replicas.iter().map(|it| ((it.group, *node), it.term)));
            }
        }
        let mut newest = BTreeMap::new();
        for keyspace in directory.keyspaces().filter(|it| it.kind == kind) {
            for (number, shard) in keyspace.shards.iter().enumerate() {
                let (group, nodes) = (shard.group().0, shard.nodes().chain(shard.leaving()));
                let terms: Vec<u64> =
                    nodes.filter_map(|it| reported.get(&(group, it)).copied()).collect();
                // Half of the replicas include one of each majority.
                if 2 * terms.len() < shard.nodes().len() {
                    let name = keyspace.name;
                    return Err(format!(
                        "most replicas of partition {number} of {name:?} do not answer"
                    ));
                }
                newest.insert(group, terms.into_iter().max().unwrap_or(0));
            }
        }
        Ok(Terms(newest))
    }

    fn admits(&self, state: &StateInfo) -> bool {
        self.0.get(&state.group).is_none_or(|newest| state.term >= *newest)
    }
}
