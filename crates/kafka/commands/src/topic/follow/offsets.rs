//! Copies the offsets that groups have committed in the followed topics. Leader epochs mean nothing here, and are left out.
//!
//! A copy only advances an offset, so a late one cannot undo the switch's. It takes one back only when the source has done so.

use quorate_core::SortedMap;
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    DescribeGroupsRequest, ListGroupsRequest, ListedGroup, OffsetCommitRequest,
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetFetchRequest,
    OffsetFetchResponse,
};

use super::{Fault, Follower, Place, defer, describe, is_among};
use crate::brokers::address;

/// A group's offsets, each with its metadata.
pub(super) type OffsetsByPartition = SortedMap<Place, (i64, Option<String>)>;
/// For each group, the source's offsets when they were last copied, and what they became here.
pub(super) type Copies = SortedMap<String, (OffsetsByPartition, OffsetsByPartition)>;

/// A group at the source.
#[derive(PartialEq)]
pub(super) struct SourceGroup {
    pub(super) has_members: bool,
    pub(super) offsets: OffsetsByPartition,
}

impl Follower<'_> {
    /// Copies the offsets that have changed. None is put beyond the end of the copy, where a consumer would lose its place.
    pub(super) async fn copy_offsets(&mut self) -> Result<(), Fault> {
        let mut groups = SortedMap::new();
        let mut deferred = self.read_groups(false, &mut groups).await;
        if deferred.is_ok() {
            self.offsets.retain(|name, _| groups.contains_key(name));
        }
        for (name, SourceGroup { offsets, .. }) in groups {
            let reachable = offsets.iter().filter_map(|(place, (offset, metadata))| {
                let end = self.partitions.get(place)?.end?;
                Some((place.clone(), (end.min(*offset), metadata.clone())))
            });
            let wanted = OffsetsByPartition::from_iter(reachable);
            let (seen, copied) = self.offsets.get(&name).cloned().unwrap_or_default();
            let changed =
                wanted.clone().into_iter().filter(|(place, it)| copied.get(place) != Some(it));
            let (back, forward): (OffsetsByPartition, OffsetsByPartition) =
                changed.partition(|(place, _)| {
                    seen.get(place).zip(offsets.get(place)).is_some_and(|(old, new)| new.0 < old.0)
                });
            let outcome = async {
                Ok(self.commit(&name, &back, false).await?
                    && self.commit(&name, &forward, true).await?)
            };
            match outcome.await {
                Ok(true) => drop(self.offsets.insert(name, (offsets, wanted))),
                Ok(false) => self.note(&format!(
                    "group {name} has members here, so its offsets are not copied"
                ))?,
                Err(fault) => defer(Err(fault), &mut deferred)?,
            }
        }
        deferred
    }

    /// Copies a group's last offsets, and checks them.
    pub(super) async fn finish_offsets(
        &mut self,
        name: &str,
        wanted: &OffsetsByPartition,
    ) -> Result<(), Fault> {
        let has_members = !self.commit(name, wanted, true).await?;
        let request =
            OffsetFetchRequest { group_id: name.into(), topics: None, ..Default::default() };
        let answer = self.cluster.any(7, &request).await?;
        let here = self.offsets_in(answer, &format!("group {name}"))?;
        for (place, (offset, _)) in wanted {
            let (what, here) = (describe(place), here.get(place).map_or(-1, |it| it.0));
            if here < *offset {
                return Err(Fault::stop(&format!(
                    "group {name} has members here, so it cannot get its offset in {what}; \
                     stop them, or leave it out with --skip-group"
                )));
            }
            // The source may have taken the offset back while no copier ran.
            if here > *offset && !has_members {
                return Err(Fault::stop(&format!(
                    "group {name} has offset {here} in {what} here and {offset} at the source, so it would skip records; \
                     take it back with `quorate group reset-offsets`, or keep it with --skip-group"
                )));
            }
            if here > *offset {
                self.note(&format!(
                    "group {name} keeps offset {here} in {what}, which is beyond the source's {offset}; \
                     `quorate group reset-offsets` changes that"
                ))?;
            }
        }
        Ok(())
    }

    /// Adds the groups that have offsets in followed topics. With `require_stable`, offsets in an open transaction are a fault.
    pub(super) async fn read_groups(
        &mut self,
        require_stable: bool,
        groups: &mut SortedMap<String, SourceGroup>,
    ) -> Result<(), Fault> {
        let mut deferred = Ok(());
        // The broker that lists a group is its coordinator.
        for broker in self.source.metadata(Some(&[])).await?.brokers {
            let broker = address(&broker.host, broker.port);
            let answer = self.source.at(&broker, 4, &ListGroupsRequest::default()).await?;
            let listed = Fault::check(answer.error_code, None, "the list of the source's groups");
            defer(listed, &mut deferred)?;
            for group in answer.groups {
                if !is_among(&group.group_id, &self.choice.skip_group) {
                    let read = self.read_group(&broker, &group, require_stable).await;
                    defer(
                        read.map(|it| groups.extend(it.map(|it| (group.group_id, it)))),
                        &mut deferred,
                    )?;
                }
            }
        }
        deferred
    }

    async fn read_group(
        &mut self,
        broker: &str,
        group: &ListedGroup,
        require_stable: bool,
    ) -> Result<Option<SourceGroup>, Fault> {
        let (group_id, what) =
            (group.group_id.clone(), format!("group {} at the source", group.group_id));
        if group.protocol_type == "share" {
            self.note(&format!("{what} is a share group, which is not supported and is left out"))?;
            return Ok(None);
        }
        let request =
            OffsetFetchRequest { group_id, topics: None, require_stable, ..Default::default() };
        let answer = self.source.at(broker, 7, &request).await?;
        let offsets = self.offsets_in(answer, &what)?;
        if offsets.is_empty() {
            return Ok(None);
        }
        let mut state = group.group_state.clone();
        // Before Kafka 2.6 the list has no states.
        if state.is_empty() {
            let request =
                DescribeGroupsRequest { groups: vec![request.group_id], ..Default::default() };
            let described =
                self.source.at(broker, 2, &request).await?.groups.pop().unwrap_or_default();
            Fault::check(described.error_code, None, &what)?;
            state = described.group_state;
        }
        Ok(Some(SourceGroup { has_members: !matches!(&*state, "Empty" | "Dead"), offsets }))
    }

    fn offsets_in(
        &self,
        answer: OffsetFetchResponse,
        what: &str,
    ) -> Result<OffsetsByPartition, Fault> {
        if answer.error_code != ErrorCode::GROUP_ID_NOT_FOUND {
            Fault::check(answer.error_code, None, what)?;
        }
        let mut offsets = OffsetsByPartition::new();
        for topic in answer.topics {
            for found in topic.partitions {
                let place = (topic.name.clone(), found.partition_index);
                if self.partitions.contains_key(&place) {
                    Fault::check(found.error_code, None, what)?;
                    if found.committed_offset >= 0 {
                        offsets.insert(place, (found.committed_offset, found.metadata));
                    }
                }
            }
        }
        Ok(offsets)
    }

    /// False if the group has members here.
    async fn commit(
        &mut self,
        group: &str,
        offsets: &OffsetsByPartition,
        only_advances: bool,
    ) -> Result<bool, Fault> {
        if offsets.is_empty() {
            return Ok(true);
        }
        let mut topics = SortedMap::<&String, Vec<_>>::new();
        for ((topic, index), (offset, metadata)) in offsets {
            topics.entry(topic).or_default().push(OffsetCommitRequestPartition {
                partition_index: *index,
                committed_offset: *offset,
                committed_metadata: metadata.clone(),
                ..Default::default()
            });
        }
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| OffsetCommitRequestTopic { name: name.clone(), partitions });
        let request = OffsetCommitRequest {
            group_id: group.into(),
            topics: topics.collect(),
            only_advances,
            ..Default::default()
        };
        let answer = self.cluster.any(8, &request).await?;
        for result in answer.topics.iter().flat_map(|it| &it.partitions) {
            if result.error_code == ErrorCode::UNKNOWN_MEMBER_ID {
                return Ok(false);
            }
            Fault::check(result.error_code, None, &format!("the offsets of group {group}"))?;
        }
        Ok(true)
    }
}
