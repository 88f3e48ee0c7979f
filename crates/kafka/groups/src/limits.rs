//! How large groups and transactions may be. Replicas check these limits at apply, so a change needs a feature level.
//! The ranges of timeouts are only defaults of settings, which the leader checks.

use std::ops::RangeInclusive;

use crate::consumers::Beat;
use crate::{Command, Commit, Identity, Join, Partition, Refusal, Request};

/// The longest id of a group, a member or an instance, and the longest name of a client, a protocol or a topic.
pub const NAME_BYTES_MAX: usize = 1024;
/// The most members of a group, with the ids that are reserved for new ones.
pub const MEMBERS_MAX: usize = 4000;
/// The same for an entry that names no limit. Earlier versions know no other.
pub(crate) const EARLIER_MEMBERS_MAX: usize = 1000;
/// The feature level from which on an entry may name its limit.
pub(crate) const LARGE_GROUPS_LEVEL: u32 = 21;
/// The most pairs of a member and one of its topics, with the consumer protocol. Each epoch visits them all in one entry.
pub const SUBSCRIPTIONS_MAX: usize = 1 << 18;
/// The most protocols of a member.
pub const PROTOCOLS_MAX: usize = 32;
/// The most bytes in the protocols of a member.
pub const METADATA_BYTES_MAX: usize = 1 << 20;
/// The most bytes in the members of a group, with their metadata and assignments.
pub const GROUP_BYTES_MAX: usize = 16 << 20;
/// The most bytes in the groups of a shard, without their offsets. Each replica has them in memory.
pub const SHARD_BYTES_MAX: usize = 32 << 20;
/// The longest note of an offset: Kafka's default `offset.metadata.max.bytes`.
pub const OFFSET_METADATA_BYTES_MAX: usize = 4096;
/// The most bytes in the offsets of a group. One entry may read or delete them all.
pub const OFFSETS_BYTES_MAX: u64 = 8 << 20;
/// The most partitions or topics in one command.
pub const PARTITIONS_MAX: usize = 65_536;
/// Kafka's defaults for `group.min.session.timeout.ms` and `group.max.session.timeout.ms`.
pub const SESSION_TIMEOUT_MS: RangeInclusive<u32> = 6_000..=1_800_000;
/// The timeouts of transactions. The last is Kafka's default `transaction.max.timeout.ms`.
pub const TRANSACTION_TIMEOUT_MS: RangeInclusive<u32> = 1..=900_000;
/// The most bytes in the transactional ids of a shard. Each replica has them in memory.
pub const TRANSACTORS_BYTES_MAX: usize = 32 << 20;
/// The most participants of a transaction.
pub const PARTICIPANTS_MAX: usize = 8192;
/// The most bytes in the participants of a shard's transactions. Each replica has them in memory.
pub const PARTICIPANTS_BYTES_MAX: usize = 32 << 20;
/// The most open transactions with offsets in a shard.
pub const STAGING_PRODUCERS_MAX: usize = 8192;
/// The most groups of one shard for which a transaction has offsets.
pub const STAGED_GROUPS_MAX: usize = 8;
/// The longest hold of commits.
pub const HOLD_MS_MAX: u64 = 30_000;
/// The most holds at one time.
pub const HOLDS_MAX: usize = 64;

/// Checks what does not depend on the state.
pub(crate) fn check(Request { group, command, .. }: &Request) -> Result<(), Refusal> {
    match command {
        Command::Init(init) => {
            ensure(!group.is_empty() && is_name(group), Refusal::INVALID_REQUEST)?;
            ensure(init.timeout_ms > 0, Refusal::INVALID_TRANSACTION_TIMEOUT)
        }
        Command::Enlist(_) | Command::Verify(_) | Command::End(_)
            if group.is_empty() || !is_name(group) =>
        {
            Err(Refusal::INVALID_REQUEST)
        }
        Command::DescribeTransaction(()) => ensure(!group.is_empty(), Refusal::INVALID_REQUEST),
        _ if !is_name(group) => Err(Refusal::INVALID_GROUP_ID),
        Command::Enlist(enlist) | Command::Verify(enlist) => {
            ensure(enlist.participants.len() <= PARTICIPANTS_MAX, Refusal::POLICY_VIOLATION)?;
            ensure(
                enlist.participants.iter().all(|it| is_name(&it.topic)),
                Refusal::INVALID_REQUEST,
            )
        }
        Command::Retract(retract) => ensure(is_name(&retract.topic), Refusal::INVALID_REQUEST),
        Command::Stage(stage) => check_commit(&stage.commit),
        Command::Join(join) => {
            ensure(!group.is_empty(), Refusal::INVALID_GROUP_ID)?;
            check_join(join)
        }
        Command::Beat(beat) => check_beat(beat),
        Command::Sync(sync) => {
            let bytes = prost::Message::encoded_len(sync);
            ensure(bytes <= GROUP_BYTES_MAX, Refusal::MESSAGE_TOO_LARGE)
        }
        Command::Leave(leave) => ensure(
            leave.members.len() <= MEMBERS_MAX && leave.members.iter().all(is_identity),
            Refusal::INVALID_REQUEST,
        ),
        Command::Commit(commit) => check_commit(commit),
        Command::DeleteOffsets(delete) => ensure(
            delete.partitions.len() <= PARTITIONS_MAX
                && prost::Message::encoded_len(delete) as u64 <= OFFSETS_BYTES_MAX
                && delete.partitions.iter().all(is_partition),
            Refusal::INVALID_REQUEST,
        ),
        Command::Fetch(fetch) => ensure(
            fetch.topics.len() <= PARTITIONS_MAX && fetch.topics.iter().all(|it| is_name(it)),
            Refusal::INVALID_REQUEST,
        ),
        _ => Ok(()),
    }
}

fn check_commit(commit: &Commit) -> Result<(), Refusal> {
    let offsets = &commit.offsets;
    ensure(
        offsets.len() <= PARTITIONS_MAX
            && prost::Message::encoded_len(commit) as u64 <= OFFSETS_BYTES_MAX,
        Refusal::INVALID_COMMIT_OFFSET_SIZE,
    )?;
    ensure(offsets.iter().all(|it| is_partition(&it.partition)), Refusal::INVALID_REQUEST)?;
    ensure(
        offsets.iter().all(|it| it.metadata.len() <= OFFSET_METADATA_BYTES_MAX),
        Refusal::OFFSET_METADATA_TOO_LARGE,
    )
}

fn check_join(join: &Join) -> Result<(), Refusal> {
    let protocols = &join.protocols;
    ensure(join.session_timeout_ms > 0, Refusal::INVALID_SESSION_TIMEOUT)?;
    ensure(
        !join.protocol_type.is_empty() && !protocols.is_empty(),
        Refusal::INCONSISTENT_GROUP_PROTOCOL,
    )?;
    let names = [&join.client_id, &join.client_host, &join.protocol_type].into_iter();
    ensure(
        is_identity(&join.who)
            && !join.who.member.is_empty()
            && protocols.len() <= PROTOCOLS_MAX
            && names.chain(protocols.iter().map(|it| &it.name)).all(|it| is_name(it)),
        Refusal::INVALID_REQUEST,
    )?;
    let bytes: usize = protocols.iter().map(|it| it.metadata.len()).sum();
    ensure(bytes <= METADATA_BYTES_MAX, Refusal::MESSAGE_TOO_LARGE)
}

fn check_beat(beat: &Beat) -> Result<(), Refusal> {
    let subscribed = beat.names.iter().flat_map(|it| &it.all);
    let mut names =
        [&beat.client_id, &beat.client_host].into_iter().chain(&beat.rack).chain(subscribed);
    ensure(
        is_identity(&beat.membership.who)
            && names.all(|it| is_name(it))
            && beat
                .owned
                .as_ref()
                .is_none_or(|it| it.all.len() <= 2 * PARTITIONS_MAX && it.all.is_sorted()),
        Refusal::INVALID_REQUEST,
    )?;
    ensure(beat.bytes() <= GROUP_BYTES_MAX, Refusal::GROUP_MAX_SIZE_REACHED)
}

fn is_partition(partition: &Partition) -> bool {
    is_name(&partition.topic)
}

fn is_identity(who: &Identity) -> bool {
    is_name(&who.member) && who.instance.as_deref().is_none_or(is_name)
}

fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
}

/// Refuses unless a condition holds.
pub(crate) fn ensure(holds: bool, refusal: Refusal) -> Result<(), Refusal> {
    if holds { Ok(()) } else { Err(refusal) }
}
