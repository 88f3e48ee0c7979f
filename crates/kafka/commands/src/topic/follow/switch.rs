//! Ends the following. Nothing here can stop the source's clients, so the command checks that they have stopped.

use std::time::Duration;

use quorate_command::error::CliError;
use quorate_command::{Progress, counted, print};
use quorate_core::SortedMap;
use quorate_quoting::printable;
use tokio::time::{Instant, sleep_until};

use super::offsets::SourceGroup;
use super::{Fault, FollowArgs, Follower, Place, describe, passing};
use crate::brokers::{Brokers, LATEST, RetryPacer};

/// For how long the source must not change.
const REST: Duration = Duration::from_secs(2);
/// The leaders of its partitions are Kafka's coordinators of groups.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The followed part of the source at one time.
struct Source {
    ends: SortedMap<Place, i64>,
    groups: SortedMap<String, SourceGroup>,
}

/// `quorate topic switch`
pub(in crate::topic) async fn switch(
    cluster: &mut Brokers,
    args: FollowArgs,
) -> Result<(), CliError> {
    let mut follower = Follower::connect(cluster, args).await?;
    let source = follower.complete().await.map_err(|error| {
        CliError::NotDone(format!(
            "{error}\nNo topic was switched. Leave the clients at the source."
        ))
    })?;
    let Some(source) = source else {
        return Err(CliError::NotDone(
            "none of these topics follows the source, so nothing was compared or changed. \
             If an earlier `switch` has opened them, it had copied everything, and the clients belong here"
                .into(),
        ));
    };
    let topics = follower.topics();
    for name in &topics {
        follower.patiently(async |it| it.release(name).await).await.map_err(|error| {
            CliError::NotDone(format!(
                "{error}\nNot all topics are switched. Run the command again."
            ))
        })?;
        print(&format!("Topic {} is open for producers\n", printable(name)))?;
    }
    let unchecked = |error| {
        CliError::NotDone(format!("the topics are open, but the source may have changed: {error}"))
    };
    let ends = follower.patiently(async |it| it.source_ends().await).await.map_err(unchecked)?;
    if let Some((place, end)) =
        source.ends.iter().find(|(place, end)| ends.get(*place) != Some(*end))
    {
        return Err(CliError::NotDone(printable(&format!(
            "the topics are open, but a producer has just written to {} at the source; \
             its records from offset {end} on are not here",
            describe(place)
        ))));
    }
    let topics = counted(topics.len() as u64, "topic");
    let groups = counted(source.groups.len() as u64, "group");
    print(&format!("switched {topics} with the offsets of {groups}; start the clients here\n"))
}

impl Follower<'_> {
    /// Copies the rest of a source that is at rest. Returns none if no topic follows it.
    async fn complete(&mut self) -> Result<Option<Source>, CliError> {
        self.patiently(async |it| it.check_names().await).await?;
        let before = self.patiently(async |it| it.survey().await).await?;
        let rested = Instant::now() + REST;
        if self.partitions.is_empty() {
            return Ok(None);
        }
        self.patiently(async |it| it.check_open_topics().await).await?;
        self.copy_up_to(&before.ends).await?;
        sleep_until(rested).await;
        let after = self.patiently(async |it| it.survey().await).await?;
        if let Some((place, _)) =
            after.ends.iter().find(|(place, end)| before.ends.get(*place) != Some(*end))
        {
            return Err(still_written(place));
        }
        // A list misses a group whose coordinator moves meanwhile.
        for name in before.groups.keys().chain(after.groups.keys()) {
            if before.groups.get(name) != after.groups.get(name) {
                let why =
                    format!("group {name} still commits offsets at the source; stop its consumers");
                return Err(CliError::NotDone(printable(&why)));
            }
        }
        for (name, group) in &after.groups {
            self.patiently(async |it| it.finish_offsets(name, &group.offsets).await).await?;
        }
        Ok(Some(after))
    }

    async fn survey(&mut self) -> Result<Source, Fault> {
        self.refresh().await?;
        let (ends, mut groups) = (self.source_ends().await?, SortedMap::new());
        self.check_coordinators().await?;
        self.read_groups(true, &mut groups).await?;
        match groups.iter().find(|(_, group)| group.has_members) {
            Some((name, _)) => Err(Fault::stop(&format!(
                "group {name} has members at the source; stop them, or leave it out with --skip-group"
            ))),
            None => Ok(Source { ends, groups }),
        }
    }

    /// Fails for an open topic that is no whole copy, such as one that a client has created here. An interrupted switch leaves
    /// whole ones.
    async fn check_open_topics(&mut self) -> Result<(), Fault> {
        for name in &self.open {
            let here = self.cluster.offsets(name, None, LATEST).await?;
            if here != self.source.offsets(name, None, LATEST).await? {
                return Err(Fault::stop(&format!(
                    "topic {name} is open for producers here, and does not end where the source's does; \
                     leave it out with --skip-topic, or delete it"
                )));
            }
        }
        Ok(())
    }

    /// No broker lists the groups of a coordinator that is down, and none reports an error for them.
    async fn check_coordinators(&mut self) -> Result<(), Fault> {
        let topics = self.source.metadata(Some(&[OFFSETS_TOPIC])).await?.topics;
        match topics.iter().flat_map(|it| &it.partitions).find(|it| it.leader_id < 0) {
            Some(it) => Err(Fault::Passing(format!(
                "{} has no leader at the source, so some groups cannot be read",
                describe(&(OFFSETS_TOPIC.into(), it.partition_index))
            ))),
            None => Ok(()),
        }
    }

    async fn source_ends(&mut self) -> Result<SortedMap<Place, i64>, Fault> {
        let mut ends = SortedMap::new();
        for topic in self.topics() {
            let found = self.source.offsets(&topic, None, LATEST).await?;
            ends.extend(found.into_iter().map(|(index, end)| ((topic.clone(), index), end)));
        }
        Ok(ends)
    }

    /// Copies until each partition ends where the source does. It gives up after some time without progress.
    async fn copy_up_to(&mut self, ends: &SortedMap<Place, i64>) -> Result<(), CliError> {
        let (mut retry, mut left_before) = (RetryPacer::begin(), i128::MAX);
        let mut progress = Progress::begin();
        loop {
            let surveys = self.surveys;
            let mut fault = passing(self.copy_records().await)?;
            let (mut left, mut is_done) = (0, fault.is_none());
            for (place, goal) in ends {
                let partition = self.partitions.get(place);
                let (end, source) = partition.map_or((None, None), |it| (it.end, it.source_ends));
                left += i128::from(*goal) - i128::from(end.unwrap_or(0));
                match end.zip(source) {
                    Some((_, (_, high))) if high > *goal => return Err(still_written(place)),
                    Some((end, (stable, high))) if stable < high && stable <= end => {
                        return Err(CliError::NotDone(printable(&format!(
                            "{} has an open transaction at the source, from offset {stable} on; \
                             wait until it ends or times out",
                            describe(place)
                        ))));
                    }
                    Some((end, _)) if end == *goal => {}
                    _ => is_done = false,
                }
            }
            progress.show(|| format!("{left} offsets left to copy"));
            if is_done {
                return Ok(());
            }
            if fault.is_some() {
                fault = passing(self.refresh().await)?.or(fault);
            }
            if left < left_before || self.surveys > surveys {
                (retry, left_before) = (RetryPacer::begin(), left);
            } else {
                let why =
                    fault.unwrap_or_else(|| "the copy does not reach the end of the source".into());
                retry.after(CliError::NotDone(why)).await?;
            }
        }
    }
}

fn still_written(place: &Place) -> CliError {
    let why = format!("{} is still written at the source; stop its producers", describe(place));
    CliError::NotDone(printable(&why))
}
