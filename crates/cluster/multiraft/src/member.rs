//! What is known of a member beside its vote. It travels in root's membership, so every node has all of it.

use bytes::Bytes;
use prost::Message as _;
use quorate_core::{NodeId, SortedMap, SortedSet};
use quorate_placement::balancer::{self, Health, Zone};
use quorate_raft::{Membership, Standing};

use crate::directory::Kind;

/// What is known of a member beside its vote.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct MemberInfo {
    /// What people call it; empty until it has started.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Where the other members reach it.
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
    /// Where clients reach it; none until it has started.
    #[prost(string, repeated, tag = "3")]
    pub client_urls: Vec<String>,
    /// Whether it is to have a vote as soon as it has caught up.
    #[prost(bool, tag = "4")]
    pub awaits_vote: bool,
    /// The alarms that it has raised, by their numbers; see [`Alarm`].
    #[prost(int32, repeated, tag = "5")]
    pub alarm_numbers: Vec<i32>,
    /// The feature level that it has announced, and the run of the node in which it did.
    #[prost(uint32, tag = "6")]
    pub level: u32,
    /// As above.
    #[prost(uint64, tag = "7")]
    pub level_run: u64,
    /// Its zone; empty if it has none. Since level 8.
    #[prost(string, tag = "8")]
    pub zone: String,
    /// Whether it holds replicas although it is a learner in root. Since level 8.
    #[prost(bool, tag = "9")]
    pub is_data_node: bool,
    /// The random identity of its cluster; 0 until that is drawn. All members have the same. Since level 21.
    #[prost(fixed64, tag = "10")]
    pub cluster_identity: u64,
    /// Whether it has saved that identity on its disk. Since level 21.
    #[prost(bool, tag = "11")]
    pub holds_identity: bool,
}

impl MemberInfo {
    /// A bit of `level_run` that makes the other members announce the level too, whether or not their flags need it. Earlier
    /// versions keep the bit, and take the announcement for that of another run.
    pub const DEMANDS_LEVEL: u64 = 1 << 63;

    /// A bit of `level_run` that also reaches the members that hold the level. It counts only without
    /// [`MemberInfo::DEMANDS_LEVEL`], because the first announcement of a demand sets all bits.
    pub const ENDS_HOLD: u64 = 1 << 62;

    /// As Raft keeps it.
    pub fn encode_to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// What Raft has kept. What this version cannot read says nothing.
    pub fn decode_or_default(bytes: &Bytes) -> Self {
        MemberInfo::decode(bytes.clone()).unwrap_or_default()
    }

    /// The level that it has announced in this run.
    pub fn announced_in(&self, run: u64) -> u32 {
        if self.level_run & !(Self::DEMANDS_LEVEL | Self::ENDS_HOLD) == run {
            self.level
        } else {
            0
        }
    }

    /// Whether its announcement has [`MemberInfo::DEMANDS_LEVEL`].
    pub fn demands_level(&self) -> bool {
        self.level_run & Self::DEMANDS_LEVEL != 0
    }

    /// Whether its announcement has [`MemberInfo::ENDS_HOLD`].
    pub fn ends_hold(&self) -> bool {
        self.level_run & Self::ENDS_HOLD != 0 && !self.demands_level()
    }

    /// Whether it has said that its disk is full.
    pub fn has_full_disk(&self) -> bool {
        self.alarms().any(|alarm| alarm == Alarm::DiskFull)
    }

    /// The alarms that it has raised. One that only a later version knows is left out.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> + '_ {
        self.alarm_numbers.chunk_by(i32::eq).filter_map(|same| Alarm::from_number(same[0]))
    }

    /// Its alarms, without those that it only carries for [`NO_MEMBER`].
    pub fn own_alarms(&self) -> impl Iterator<Item = Alarm> + '_ {
        self.alarms().filter(|alarm| self.is_own(*alarm))
    }

    /// Whether it carries this alarm for [`NO_MEMBER`].
    pub fn carries(&self, alarm: Alarm) -> bool {
        (1..=self.count(0, alarm)).contains(&self.count(CARRIED, alarm))
    }

    /// Raises or clears an alarm for a member: this one, or [`NO_MEMBER`].
    pub fn set_alarm(&mut self, of: NodeId, alarm: Alarm, is_raised: bool) {
        let (is_own, is_carried) = match of == NO_MEMBER {
            true => (self.is_own(alarm), is_raised),
            // An earlier version lists a carried alarm as the member's own, and clears it so.
            false if !is_raised && !self.is_own(alarm) => (false, false),
            false => (is_raised, self.carries(alarm)),
        };
        let counts = match is_carried {
            true => [2, 2, usize::from(is_own)],
            false => [usize::from(is_own), 0, 0],
        };
        for (mark, count) in [0, CARRIED, ALSO_OWN].into_iter().zip(counts) {
            self.alarm_numbers.retain(|number| *number != mark + alarm.number());
            self.alarm_numbers.extend(std::iter::repeat_n(mark + alarm.number(), count));
        }
        self.alarm_numbers.sort_unstable();
    }

    fn is_own(&self, alarm: Alarm) -> bool {
        self.count(0, alarm) > 0 && (!self.carries(alarm) || self.count(ALSO_OWN, alarm) > 0)
    }

    fn count(&self, mark: i32, alarm: Alarm) -> usize {
        self.alarm_numbers.iter().filter(|number| **number == mark + alarm.number()).count()
    }
}

/// Member 0, for which etcd's clients raise an alarm by hand. All members carry such an alarm as if it were their own, so that
/// every version obeys it. A mark tells the two apart.
pub const NO_MEMBER: NodeId = NodeId(0);

/// The marks of a carried alarm, and of one that is the member's own too. Each is added to the alarm's number.
///
/// A version that knows no marks leaves them behind when it clears the alarm, and may then raise it as the member's own. It
/// lists the number once. So a carried alarm and its mark are listed twice. A mark that outnumbers its alarm is stale.
const CARRIED: i32 = 10_000;
const ALSO_OWN: i32 = 20_000;

/// Something about a member that a person must look into.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Alarm {
    /// Its store is as large as it may be.
    NoSpace,
    /// Its data is not that of the others.
    Corrupt,
    /// Its disk is full. To clients this is [`Alarm::NoSpace`]; other members have room, and go on.
    DiskFull,
    /// Its replicas of a data model exceed their quota. To clients this is [`Alarm::NoSpace`]; other keyspaces go on.
    OverQuota(Kind),
    /// One of its replicas is damaged, or was a moment ago. To clients this is [`Alarm::Corrupt`]; no request is refused for it.
    Damaged,
}

/// The number of [`Alarm::OverQuota`] is this plus the kind.
const OVER_QUOTA: i32 = 2000;

impl Alarm {
    /// Its number in what is kept of a member, and for those that etcd has in its protocol.
    pub fn number(self) -> i32 {
        match self {
            Alarm::NoSpace => 1,
            Alarm::Corrupt => 2,
            // Far from those that etcd may yet give.
            Alarm::DiskFull => 1001,
            Alarm::Damaged => 1002,
            Alarm::OverQuota(kind) => OVER_QUOTA + i32::from(kind.0),
        }
    }

    /// The alarm of etcd that clients see in its place.
    pub fn as_etcd(self) -> Alarm {
        match self {
            Alarm::NoSpace | Alarm::DiskFull | Alarm::OverQuota(_) => Alarm::NoSpace,
            Alarm::Corrupt | Alarm::Damaged => Alarm::Corrupt,
        }
    }

    /// The alarm with this number.
    pub fn from_number(number: i32) -> Option<Alarm> {
        let kind = number.checked_sub(OVER_QUOTA).and_then(|kind| u8::try_from(kind).ok());
        [Alarm::NoSpace, Alarm::Corrupt, Alarm::DiskFull, Alarm::Damaged]
            .into_iter()
            .chain(kind.map(|kind| Alarm::OverQuota(Kind(kind))))
            .find(|alarm| alarm.number() == number)
    }
}

/// The members of root that have raised an alarm.
pub(crate) fn with_alarm(root: &Membership, alarm: Alarm) -> SortedSet<NodeId> {
    let has_it = |context| MemberInfo::decode_or_default(context).alarms().any(|it| it == alarm);
    root.members
        .iter()
        .filter(|(_, member)| has_it(&member.context))
        .map(|(node, _)| *node)
        .collect()
}

/// Where peers reach the members of root.
pub fn peer_urls(members: &Membership) -> SortedMap<NodeId, Vec<String>> {
    let urls = |node| Some(MemberInfo::decode_or_default(&members.get(node)?.context).peer_urls);
    members
        .nodes()
        .into_iter()
        .filter_map(|node| Some((node, urls(node)?)))
        .collect::<SortedMap<_, _>>()
}

/// The members of root that may hold replicas: voters and data nodes. A data node counts once it has introduced itself, because
/// its zone is not known before. Health is what the membership alone shows, and no member is marked as draining.
pub fn holders(root: &Membership) -> Vec<balancer::Member> {
    let mut zones = SortedMap::new();
    let holders = root.members.iter().filter_map(|(node, member)| {
        let info = MemberInfo::decode_or_default(&member.context);
        let health = match member.standing {
            Standing::Voter => Health::Up,
            Standing::Learner if info.is_data_node && !info.name.is_empty() => Health::Up,
            Standing::Learner => return None,
            Standing::Recovering => Health::Silent,
        };
        let unused = Zone(zones.len());
        let zone = (!info.zone.is_empty()).then(|| *zones.entry(info.zone).or_insert(unused));
        Some(balancer::Member {
            node: *node,
            health,
            is_draining: false,
            is_impaired: false,
            zone,
            disk_bytes: 0,
        })
    });
    holders.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_of_no_member_is_kept_apart_from_the_own_one_and_earlier_versions_can_clear_it() {
        let (me, alarm, mut info) = (NodeId(1), Alarm::NoSpace, MemberInfo::default());
        for (of, is_raised, expected) in [
            (NO_MEMBER, true, (false, true)),
            (me, true, (true, true)),
            (NO_MEMBER, false, (true, false)),
            (NO_MEMBER, true, (true, true)),
            (me, false, (false, true)),
            (me, false, (false, false)),
        ] {
            info.set_alarm(of, alarm, is_raised);
            assert_eq!((info.own_alarms().eq([alarm]), info.carries(alarm)), expected);
            assert_eq!(info.alarms().eq([alarm]), expected != (false, false));
        }
        assert!(info.alarm_numbers.is_empty());
    }

    #[test]
    fn the_marks_that_an_earlier_version_leaves_behind_do_not_count() {
        let (alarm, mut info) = (Alarm::NoSpace, MemberInfo::default());
        info.set_alarm(NO_MEMBER, alarm, true);
        // That version clears the alarm, and later raises it for the member.
        info.alarm_numbers.retain(|number| *number != alarm.number());
        info.alarm_numbers.insert(0, alarm.number());
        assert!(info.own_alarms().eq([alarm]) && !info.carries(alarm));
        info.set_alarm(NodeId(1), alarm, false);
        assert!(info.alarm_numbers.is_empty());

        info.alarm_numbers = vec![alarm.number(), CARRIED + alarm.number()];
        assert!(info.carries(alarm), "the first version with marks lists each number once");
    }
}
