//! The measures of a cluster, with made-up machines and links.

use prost::Message as _;
use quorate_core::Mutants;
use quorate_multiraft::health::ReplicaReport;
use quorate_raft::Membership;

use super::*;

const QUICK: Duration = Duration::from_millis(2);
const SLOW: Duration = Duration::from_millis(600);

struct Cluster {
    now: Duration,
    measures: Vec<Measure>,
    /// The places of the members that have ever had a verdict.
    blamed: SortedSet<usize>,
    /// A member with pauses runs for two seconds, and then stands still for so many.
    pause_seconds: u64,
    /// The places of the members that answer late, but send promptly.
    busy: &'static [usize],
    /// The round trip of a slow link.
    distance: Duration,
    /// The place of a member whose messages arrive in parts.
    flooding: Option<usize>,
    /// Whether a member that loses packets sends segments again.
    resends: bool,
    /// Each so many seconds, the probes of all links are late.
    late_every: u64,
}

impl Cluster {
    fn new(voters: u64, learners: u64) -> Self {
        let nodes = || (0..voters + learners).map(NodeId);
        let measure = |me| {
            let mut measure = Measure::new(me, Duration::from_millis(500), Mutants::NONE);
            measure.set_members(nodes().map(|node| (node, node.0 < voters)).collect());
            measure
        };
        let measures = nodes().map(measure).collect();
        let (now, blamed) = Default::default();
        let mut cluster = Cluster {
            now,
            measures,
            blamed,
            pause_seconds: 2,
            busy: &[],
            distance: SLOW / 2,
            flooding: None,
            resends: true,
            late_every: u64::MAX,
        };
        cluster.run(60, Cause::SlowDisk, &[]);
        cluster
    }

    /// Runs for some seconds, in which the members at some places have a fault.
    fn run(&mut self, seconds: u64, fault: Cause, struck: &[usize]) {
        let has = |place: usize, cause| fault == cause && struck.contains(&place);
        let (began, end) = (self.now, self.now + Duration::from_secs(seconds));
        while self.now < end {
            self.now += SAMPLE_EVERY;
            let (now, since) = (self.now, self.now - began);
            let is_in_pause = since.as_secs() % (2 + self.pause_seconds) >= 2;
            let is_frozen = |place| has(place, Cause::Pauses) && is_in_pause;
            for place in (0..self.measures.len()).filter(|it| !is_frozen(*it)) {
                let sample = Sample {
                    slowest_sync: Some(if has(place, Cause::SlowDisk) { SLOW } else { QUICK }),
                    blocked: since * u32::from(has(place, Cause::HungDisk)),
                    lacks_inodes: has(place, Cause::NoInodes),
                    is_log_disk_full: has(place, Cause::FullLogDisk),
                };
                let waited = |peer: NodeId| now * u32::from(self.flooding == Some(peer.0 as usize));
                let sent = now.as_millis() as u64;
                let segments =
                    (self.resends && has(place, Cause::LostPackets)).then_some((sent / 10, sent));
                self.measures[place].on_connections(now, &waited, segments);
                self.measures[place].on_sample(now, sample, false);
                self.blamed.extend(self.measures[place].report().cause().map(|_| place));
                for Probe { peer, is_large } in self.measures[place].take_due_probes(now) {
                    let other = peer.0 as usize;
                    let is_on_link = |cause| has(place, cause) || has(other, cause);
                    let is_slow = is_on_link(Cause::SlowLink) || self.busy.contains(&other);
                    let is_late = (is_on_link(Cause::LostPackets)
                        && now.as_secs().is_multiple_of(2))
                        || (now.as_secs() + 1).is_multiple_of(self.late_every);
                    let took = if is_slow { self.distance } else { QUICK };
                    let probed = Probed {
                        took: took + SLOW * u32::from(is_late),
                        has_large_arrived: is_large.then(|| !is_on_link(Cause::LargePackets)),
                        report: Some(self.measures[other].report().clone()),
                    };
                    self.measures[place].on_probed(
                        now,
                        peer,
                        (!is_frozen(other)).then_some(probed),
                    );
                }
            }
        }
    }

    /// Whether each member calls exactly these impaired.
    fn agrees_on(&self, impaired: &[u64]) -> bool {
        self.measures
            .iter()
            .all(|it| it.impaired().iter().map(|it| it.0).eq(impaired.iter().copied()))
    }
}

#[test]
fn all_members_learn_each_cause_of_one_member_and_its_end() {
    for (voters, learners, struck) in [(3, 0, 0), (5, 0, 4), (3, 4, 1), (3, 4, 6), (1, 2, 0)] {
        for cause in Cause::ALL {
            let (mut cluster, case) = (Cluster::new(voters, learners), (cause, voters, struck));
            cluster.run(21, cause, &[struck]);
            assert!(cluster.agrees_on(&[struck as u64]), "{case:?}");
            assert_eq!(
                cluster.measures[0].cause_of(NodeId(struck as u64)),
                Some(cause),
                "{case:?}"
            );
            cluster.run(30, cause, &[]);
            assert!(cluster.agrees_on(&[]) && cluster.blamed == [struck].into(), "{case:?}");
        }
    }
}

#[test]
fn a_fault_of_half_of_the_members_or_more_blames_none() {
    for (voters, struck) in
        [(3, &[0, 1, 2][..]), (3, &[0, 1]), (5, &[0, 1, 2]), (2, &[0]), (1, &[0])]
    {
        for cause in Cause::ALL {
            let mut cluster = Cluster::new(voters, 0);
            cluster.run(120, cause, struck);
            cluster.run(30, cause, &[]);
            assert!(cluster.blamed.is_empty(), "{cause:?} on {struck:?}: {:?}", cluster.blamed);
        }
    }
}

#[test]
fn a_member_is_not_blamed_for_its_busy_peers() {
    let mut cluster = Cluster { busy: &[1, 2], ..Cluster::new(3, 0) };
    cluster.run(60, Cause::SlowLink, &[]);
    assert!(cluster.measures[0].has_symptom(Cause::SlowLink) && cluster.blamed.is_empty());
}

#[test]
fn a_short_queue_makes_a_link_slow_only_if_messages_wait_for_it_too() {
    let queue = Duration::from_millis(70);
    for (distance, flooding, blamed) in [
        (queue, Some(0), &[0][..]),
        (queue, Some(1), &[0]),
        (queue, None, &[]),
        (QUICK, Some(0), &[]),
    ] {
        let mut cluster = Cluster { distance, flooding, ..Cluster::new(3, 0) };
        cluster.run(30, Cause::SlowLink, &[0]);
        assert!(
            cluster.blamed.iter().eq(blamed),
            "{distance:?}, {flooding:?}: {:?}",
            cluster.blamed
        );
    }
}

#[test]
fn late_probes_blame_no_member_that_sends_nothing_again() {
    let mut cluster = Cluster { resends: false, ..Cluster::new(3, 0) };
    cluster.run(60, Cause::LostPackets, &[0]);
    assert!(cluster.measures[0].is_often_late() && cluster.blamed.is_empty());
}

#[test]
fn single_late_probes_between_the_sound_peers_do_not_delay_a_verdict() {
    let mut cluster = Cluster { late_every: 4, ..Cluster::new(3, 0) };
    cluster.run(14, Cause::SlowLink, &[0]);
    assert!(cluster.agrees_on(&[0]));
}

#[test]
fn a_throttled_process_pauses_and_has_no_slow_disk() {
    for period in [300, 400, 490, 700].map(Duration::from_millis) {
        let mut measure = Measure::new(NodeId(0), Duration::from_secs(1), Mutants::NONE);
        for number in 1..60 {
            let sample = Sample { slowest_sync: Some(2 * period), ..Sample::default() };
            measure.on_sample(number * period, sample, false);
            assert!(!measure.has_symptom(Cause::SlowDisk), "{period:?}");
        }
        assert!(measure.has_symptom(Cause::Pauses), "{period:?}");
    }
}

#[test]
fn single_late_samples_are_no_pauses_and_hide_no_slow_disk() {
    let (mut measure, mut now) =
        (Measure::new(NodeId(0), Duration::from_secs(1), Mutants::NONE), Duration::ZERO);
    for number in 0..200 {
        now += SAMPLE_EVERY + Duration::from_millis(number % 3 * 100);
        measure.on_sample(now, Sample { slowest_sync: Some(SLOW), ..Sample::default() }, false);
    }
    assert!(measure.has_symptom(Cause::SlowDisk) && measure.report().pauses == 0);
}

#[test]
fn a_member_that_runs_only_briefly_between_long_pauses_is_blamed() {
    for (struck, blamed) in [(&[0][..], &[0][..]), (&[0, 1, 2], &[])] {
        let mut cluster = Cluster { pause_seconds: 10, ..Cluster::new(3, 0) };
        cluster.run(70, Cause::Pauses, struck);
        assert!(cluster.blamed.iter().eq(blamed), "{:?}", cluster.blamed);
    }
}

#[test]
fn a_hung_member_wants_to_end_only_beside_a_sound_majority() {
    for (seconds, struck, wants) in [(19, &[0][..], false), (21, &[0], true), (60, &[0, 1], false)]
    {
        let mut cluster = Cluster::new(3, 0);
        cluster.run(seconds, Cause::HungDisk, struck);
        assert_eq!(cluster.measures[0].wants_to_end(), wants, "{struck:?} for {seconds} s");
    }
}

#[test]
fn a_short_trouble_blames_no_member() {
    for cause in Cause::ALL {
        let mut cluster = Cluster::new(3, 0);
        cluster.run(2, cause, &[0]);
        cluster.run(30, cause, &[]);
        assert!(cluster.blamed.is_empty(), "{cause:?}");
    }
}

#[test]
fn a_verdict_lasts_longer_after_each_relapse() {
    let mut cluster = Cluster::new(3, 0);
    let lasts = [(); 3].map(|()| {
        cluster.run(5, Cause::NoInodes, &[0]);
        (0..).find(|_| {
            cluster.run(1, Cause::NoInodes, &[]);
            cluster.measures[0].report().cause().is_none()
        })
    });
    assert_eq!(lasts, [9, 19, 39].map(Some));
}

#[test]
fn a_verdict_lasts_while_a_replica_is_behind() {
    let mut cluster = Cluster::new(3, 0);
    cluster.run(5, Cause::NoInodes, &[0]);
    let (later, measure) = (cluster.now + Duration::from_secs(60), &mut cluster.measures[0]);
    let causes = [true, false].map(|is_behind| {
        measure.on_sample(later, Sample::default(), is_behind);
        measure.report().cause()
    });
    assert_eq!(causes, [Some(Cause::NoInodes), None]);
}

#[test]
fn a_call_explains_only_a_member_that_is_silent() {
    let (mut cluster, peer) = (Cluster::new(3, 0), NodeId(1));
    let known = |it: &Measure| (it.cause_of(peer), it.has_ended(peer));
    cluster.measures[0].on_hung_peer(peer, true);
    assert_eq!(known(&cluster.measures[0]), (None, false));
    for _ in 0..1_000 {
        cluster.now += SAMPLE_EVERY;
        cluster.measures[0].on_sample(cluster.now, Sample::default(), false);
    }
    assert_eq!(known(&cluster.measures[0]), (Some(Cause::HungDisk), true));
    cluster.run(2, Cause::HungDisk, &[]);
    assert_eq!(known(&cluster.measures[0]), (None, false));
}

#[test]
fn a_probe_keeps_its_bytes_and_asks_an_earlier_version_for_its_clock() {
    let caller = Caller { is_hung: true, ..Caller::default() };
    let bytes =
        prost::Message::encode_to_vec(&AskProgress { clock: true, caller, padding: vec![0] });
    assert_eq!(bytes, b"\x38\x01\xca\x10\x02\x10\x01\xd2\x10\x01\0");
}

/// The field of a leader's report that names the followers which it hears.
#[derive(prost::Message)]
struct Heard {
    #[prost(fixed64, repeated, tag = "6")]
    followers: Vec<u64>,
}

#[test]
fn a_hung_member_is_needed_if_another_replica_of_its_shard_is_silent() {
    let root = Membership::of_voters((1..=5).map(NodeId));
    let directory = Directory::default().with_placement(3).create_slots(1, 3, &root);
    let shard = &directory.shards()[0];
    let [leader, hung, other] = Vec::from_iter(shard.nodes())[..] else {
        panic!("it has three replicas")
    };
    let mut follows = ReplicaReport::default();
    (follows.group, follows.is_sound) = (shard.group().0, true);
    let mut leads = follows.clone();
    leads.is_serving = true;
    let heard = Heard { followers: vec![leader.0, hung.0, other.0] };
    leads.merge(&heard.encode_to_vec()[..]).expect("it is a part of a report");
    for (report, expected) in
        [(NodeReport::Replicas(vec![follows]), true), (NodeReport::Late, false)]
    {
        let mut reports = Reports::from_iter(
            root.voters().into_iter().map(|it| (it, NodeReport::Replicas(Vec::new()))),
        );
        reports.extend([
            (leader, NodeReport::Replicas(vec![leads.clone()])),
            (hung, NodeReport::Late),
            (other, report),
        ]);
        assert_eq!(is_dispensable(hung, &root.voters(), &directory, reports), expected);
    }
}

#[test]
fn a_hung_member_ends_only_on_the_word_of_a_majority() {
    assert_eq!(
        [(1, 2), (2, 2), (2, 4), (3, 4)].map(|it| is_majority_without_me(it.0, it.1)),
        [false, true, false, true]
    );
}
