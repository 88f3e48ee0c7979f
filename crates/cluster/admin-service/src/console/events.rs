//! The last changes of the cluster that this node has seen: elections, members, shards and alarms. A restart loses them.
//!
//! An event is a difference between two looks at the node's own state. Its text is the same on all nodes that see the same
//! change, so the page can merge them. An event names the members that have caused it, so the page can list the troubles of
//! shards below the loss of a member.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_admin::console::millis;
use quorate_admin::endpoints::Endpoints;
use quorate_admin::keyspace::PrivateNames;
use quorate_core::{GroupId, NodeId, SortedMap, SortedSet, StableSort};
use quorate_duties::service::{Alarm, Member};
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::health::Health;
use quorate_root::error::Error;
use serde_json::{Value, json};

/// How many events are kept of each kind. So the changes of many shards do not push out the election that has caused them.
const EVENTS_MAX: usize = 250;
/// A member that is not heard for so long is silent.
const SILENT_AFTER: Duration = Duration::from_secs(3);
/// How many shards an event names.
const SHARDS_NAMED_MAX: usize = 8;

/// The node's state at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Look {
    /// The leader and its term.
    leader: Option<(NodeId, u64)>,
    commit_index: u64,
    applied_index: u64,
    members: Vec<Member>,
    health: Health,
    directory: Arc<Directory>,
    /// How many bytes each peer has ever sent.
    received: Vec<(NodeId, u64)>,
    /// The peers whose connections to this node have ended.
    disconnected: Vec<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Election,
    Member,
    Shard,
    Alarm,
}

#[derive(Clone, Copy, Debug)]
enum Severity {
    Good,
    Info,
    Warning,
    Bad,
}

#[derive(Debug)]
struct Event {
    number: u64,
    at: Instant,
    severity: Severity,
    /// Apart from the text, because not all users may see the names of topics.
    keyspace: Option<String>,
    text: String,
    /// The ids of the members whose loss or return the event is, or follows from.
    causes: Vec<u64>,
}

#[derive(Debug)]
struct Log {
    events: SortedMap<Topic, VecDeque<Event>>,
    last_number: u64,
    /// The time of the events that are added.
    now: Instant,
}

/// Compares each look with the previous one.
#[derive(Debug)]
pub(super) struct Observer {
    me: NodeId,
    previous: Look,
    /// The commit index when the node first had a leader. Changes up to it are old ones, which the node replays.
    replays_upto: Option<u64>,
    /// The bytes that each peer had sent when it was last heard, and that time.
    heard: SortedMap<NodeId, (u64, Instant)>,
    leads_since: Option<Instant>,
    silent: SortedSet<NodeId>,
    log: Log,
}

/// The shards of one change, by keyspace.
type Affected<'a> = SortedMap<&'a str, Vec<u32>>;

/// The members without a working replica, by shard.
type Missing<'a> = SortedMap<u32, &'a [u64]>;

impl Look {
    /// `unchanged` is the last look, if root has not changed since.
    pub(super) async fn at(endpoints: &Endpoints, unchanged: Option<Look>) -> Result<Self, Error> {
        let Endpoints { vitals, runtime, .. } = endpoints;
        let of_root = match unchanged {
            Some(look) => look,
            None => Look::at_root(endpoints).await?,
        };
        let received = runtime
            .peers()
            .into_iter()
            .map(|(peer, bytes)| (peer, bytes.received.load(std::sync::atomic::Ordering::Relaxed)));
        let disconnected = runtime.peers().into_iter().filter(|(_, it)| it.calls_from().is_none());
        let health = vitals.survey.borrow().troubled.clone();
        Ok(Look {
            health,
            received: received.collect(),
            disconnected: disconnected.map(|(peer, _)| peer).collect(),
            ..of_root
        })
    }

    async fn at_root(Endpoints { node, .. }: &Endpoints) -> Result<Self, Error> {
        let (status, members) = (node.status().await?, node.members(false).await?.members);
        Ok(Look {
            leader: status.leader.map(|leader| (leader, status.term)),
            commit_index: status.commit_index,
            applied_index: status.applied_index,
            members,
            directory: node.cluster(false).await?.directory,
            ..Look::default()
        })
    }

    fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }

    fn name(&self, node: NodeId) -> String {
        self.member(node).map_or_else(|| format!("member {:x}", node.0), name)
    }
}

impl Observer {
    pub(super) fn new(me: NodeId, now: Instant) -> Self {
        Observer {
            me,
            previous: Look::default(),
            replays_upto: None,
            heard: SortedMap::new(),
            leads_since: None,
            silent: SortedSet::new(),
            log: Log { events: SortedMap::new(), last_number: 0, now },
        }
    }

    /// The last look, if that has found a leader.
    pub(super) fn last_look(&self) -> Option<&Look> {
        Some(&self.previous).filter(|it| it.leader.is_some())
    }

    pub(super) fn observe(&mut self, look: Look, now: Instant) {
        self.log.now = now;
        if self.log.last_number == 0 {
            self.log.add(Topic::Member, Severity::Info, format!("{} started", look.name(self.me)));
        }
        self.compare_leaders(&look);
        self.find_silent(&look, now);
        if self.replays_upto.is_some_and(|index| self.previous.applied_index >= index) {
            self.log.compare_members(&self.previous, &look);
            self.log.compare_shards(&self.previous, &look);
        }
        self.log.compare_health(&self.previous.health, &look);
        self.replays_upto = self.replays_upto.or(look.leader.map(|_| look.commit_index));
        self.previous = look;
    }

    /// How long ago a peer has last sent something. Followers have little to say to each other.
    pub(super) fn heard_ago(&self, peer: NodeId, now: Instant) -> Option<Duration> {
        self.heard.get(&peer).map(|(_, at)| now - *at)
    }

    /// The events after the one with this number, oldest first.
    pub(super) fn events(&self, after: u64, hidden: &[PrivateNames], now: Instant) -> Vec<Value> {
        let all =
            self.log.events.iter().flat_map(|(topic, it)| it.iter().map(move |it| (topic, it)));
        let mut new: Vec<_> = all.filter(|(_, event)| event.number > after).collect();
        new.stable_sort_by_key(|(_, event)| event.number);
        let to_json = |(topic, event): (&Topic, &Event)| {
            let keyspace = event.keyspace.as_deref();
            let private =
                keyspace.and_then(|name| hidden.iter().find(|it| name.starts_with(it.prefix)));
            json!({
                "number": event.number,
                "age_ms": millis(now - event.at),
                "kind": format!("{topic:?}").to_lowercase(),
                "severity": format!("{:?}", event.severity).to_lowercase(),
                "keyspace": private.map(|it| it.placeholder).or(keyspace),
                "text": event.text,
                "causes": Vec::from_iter(event.causes.iter().map(u64::to_string)),
            })
        };
        new.into_iter().map(to_json).collect()
    }

    fn compare_leaders(&mut self, look: &Look) {
        match (self.previous.leader, look.leader) {
            (before, Some((leader, term))) if before != look.leader => {
                let text = format!("{} leads in term {term}", look.name(leader));
                self.log.add(Topic::Election, Severity::Good, text);
            }
            (Some((leader, term)), None) => {
                let text = format!("Lost the leader of term {term}, {}", look.name(leader));
                self.log.add(Topic::Election, Severity::Bad, text);
            }
            _ => {}
        }
    }

    /// Only the leader hears all members regularly. Other nodes go by their connections, which works without a majority.
    fn find_silent(&mut self, look: &Look, now: Instant) {
        self.heard.retain(|peer, _| look.member(*peer).is_some());
        self.silent.retain(|peer| look.member(*peer).is_some());
        for &(peer, bytes) in &look.received {
            let before = self.heard.get(&peer).map_or(0, |(bytes, _)| *bytes);
            if bytes != before && look.member(peer).is_some() {
                self.heard.insert(peer, (bytes, now));
                if self.silent.remove(&peer) {
                    let text = format!("{} answers again", look.name(peer));
                    self.log.push(Topic::Member, Severity::Good, None, text, vec![peer.0]);
                }
            }
        }
        let leads = look.leader.is_some_and(|(leader, _)| leader == self.me);
        self.leads_since = leads.then(|| self.leads_since.unwrap_or(now));
        for member in look.members.iter().filter(|member| member.node != self.me) {
            let heard = self.heard.get(&member.node).map(|(_, at)| *at);
            let is_gone =
                [&self.previous, look].iter().all(|it| it.disconnected.contains(&member.node));
            let quiet_since = match heard {
                Some(at) if is_gone => Some(at),
                _ => self.leads_since.map(|since| since.max(heard.unwrap_or(since))),
            };
            if quiet_since.is_some_and(|at| now - at >= SILENT_AFTER)
                && self.silent.insert(member.node)
            {
                let text = format!("{} is down or cut off", name(member));
                self.log.push(Topic::Member, Severity::Bad, None, text, vec![member.node.0]);
            }
        }
    }
}

impl Log {
    fn add(&mut self, topic: Topic, severity: Severity, text: String) {
        self.push(topic, severity, None, text, Vec::new());
    }

    fn push(
        &mut self,
        topic: Topic,
        severity: Severity,
        keyspace: Option<String>,
        text: String,
        causes: Vec<u64>,
    ) {
        self.last_number += 1;
        let events = self.events.entry(topic).or_default();
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(Event {
            number: self.last_number,
            at: self.now,
            severity,
            keyspace,
            text,
            causes,
        });
    }

    /// One event for each keyspace.
    fn add_shards(
        &mut self,
        severity: Severity,
        change: &str,
        affected: Affected<'_>,
        missing: &Missing<'_>,
    ) {
        for (keyspace, shards) in affected {
            let named: Vec<_> = shards.iter().take(SHARDS_NAMED_MAX).map(u32::to_string).collect();
            let text = match shards.len() {
                1 => format!("Shard {} is {change}", named.concat()),
                ..=SHARDS_NAMED_MAX => format!("Shards {} are {change}", named.join(", ")),
                all => format!("{all} shards are {change}: {}, …", named.join(", ")),
            };
            let mut causes = Vec::new();
            for member in shards.iter().filter_map(|shard| missing.get(shard)).copied().flatten() {
                if !causes.contains(member) {
                    causes.push(*member);
                }
            }
            self.push(Topic::Shard, severity, Some(keyspace.to_owned()), text, causes);
        }
    }

    fn compare_members(&mut self, before: &Look, now: &Look) {
        for gone in before.members.iter().filter(|member| now.member(member.node).is_none()) {
            self.add(Topic::Member, Severity::Info, format!("{} was removed", name(gone)));
        }
        for member in &now.members {
            let name = name(member);
            let Some(old) = before.member(member.node) else {
                self.add(Topic::Member, Severity::Info, format!("{name} was added"));
                continue;
            };
            if old.is_learner != member.is_learner {
                let change = if member.is_learner { "lost" } else { "got" };
                self.add(Topic::Member, Severity::Info, format!("{name} {change} its vote"));
            }
            let [had, has] = [old, member].map(|it| SortedSet::from_iter(it.info.alarms()));
            for alarm in has.difference(&had) {
                let text = format!("Alarm on {name}: {}", alarm_text(*alarm));
                self.add(Topic::Alarm, Severity::Bad, text);
            }
            for alarm in had.difference(&has) {
                let text = format!("Alarm on {name} is cleared: {}", alarm_text(*alarm));
                self.add(Topic::Alarm, Severity::Good, text);
            }
        }
    }

    fn compare_shards(&mut self, before: &Look, now: &Look) {
        if before.directory.version == now.directory.version {
            return;
        }
        let (old, new) = (
            placement(&before.directory, &now.directory),
            placement(&now.directory, &before.directory),
        );
        let mut moves = SortedMap::<_, Affected<'_>>::new();
        for (shard, (keyspace, nodes)) in &new {
            if old.get(shard).is_some_and(|(_, before)| before != nodes) {
                moves.entry(nodes).or_default().entry(keyspace).or_default().push(*shard);
            }
        }
        self.add_shards(Severity::Info, "removed", only_in(&old, &new), &Missing::new());
        self.add_shards(Severity::Info, "created", only_in(&new, &old), &Missing::new());
        for (nodes, affected) in moves {
            let names = SortedSet::from_iter(nodes.iter().map(|node| now.name(*node)));
            let change = format!("assigned to {}", Vec::from_iter(names).join(", "));
            self.add_shards(Severity::Info, &change, affected, &Missing::new());
        }
    }

    fn compare_health(&mut self, before: &Health, now: &Look) {
        if *before == now.health {
            return;
        }
        let (old, new) = (troubles(before), troubles(&now.health));
        let (mut unavailable, mut short) = (Affected::new(), Affected::new());
        for (shard, (keyspace, is_unavailable)) in &new {
            if old.get(shard).is_none_or(|(_, was)| was != is_unavailable) {
                let affected = if *is_unavailable { &mut unavailable } else { &mut short };
                affected.entry(keyspace).or_default().push(*shard);
            }
        }
        let missing = missing_in(&now.health);
        self.add_shards(Severity::Bad, "unavailable", unavailable, &missing);
        self.add_shards(Severity::Warning, "under-replicated", short, &missing);
        // A shard may also have left the lists because it was removed.
        let mut remaining = old;
        remaining.retain(|shard, _| now.directory.shard(GroupId(*shard)).is_some());
        self.add_shards(
            Severity::Good,
            "healthy again",
            only_in(&remaining, &new),
            &missing_in(before),
        );
    }
}

/// A member's name. One that has never started has none.
pub(crate) fn name(member: &Member) -> String {
    match member.info.name.as_str() {
        "" => format!("member {:x}", member.node.0),
        name => name.to_owned(),
    }
}

/// What an alarm means.
pub(crate) fn alarm_text(alarm: Alarm) -> &'static str {
    match alarm {
        Alarm::NoSpace => "the quota of etcd's keys is used up",
        Alarm::DiskFull => "its disk is full",
        Alarm::OverQuota(Kind::SLOTS) => "the quota of the Redis keys is used up",
        Alarm::OverQuota(_) => "the quota of a keyspace is used up",
        Alarm::Corrupt => "its data differs from that of the other members",
        Alarm::Damaged => "one of its replicas is damaged",
    }
}

/// The keyspace and the nodes of each shard that may differ in another directory.
fn placement<'a>(
    directory: &'a Directory,
    other: &Directory,
) -> SortedMap<u32, (&'a str, SortedSet<NodeId>)> {
    let mut shards = SortedMap::new();
    for keyspace in directory.keyspaces_unlike(other) {
        for shard in keyspace.shards {
            shards.insert(shard.group().0, (keyspace.name, shard.nodes().collect()));
        }
    }
    shards
}

/// The keyspace of each unhealthy shard, and whether it is unavailable.
fn troubles(health: &Health) -> SortedMap<u32, (&str, bool)> {
    let mut shards = SortedMap::new();
    for keyspace in &health.keyspaces {
        let name = keyspace.name.as_str();
        shards.extend(keyspace.unavailable.iter().map(|it| (it.group, (name, true))));
        shards.extend(keyspace.under_replicated.iter().map(|it| (it.group, (name, false))));
    }
    shards
}

fn missing_in(health: &Health) -> Missing<'_> {
    let mut missing = Missing::new();
    for keyspace in &health.keyspaces {
        for shard in keyspace.unavailable.iter().chain(&keyspace.under_replicated) {
            missing.insert(shard.group, shard.missing.as_slice());
        }
    }
    missing
}

fn only_in<'a, T>(
    these: &SortedMap<u32, (&'a str, T)>,
    others: &SortedMap<u32, (&str, T)>,
) -> Affected<'a> {
    let mut affected = Affected::new();
    for (shard, (keyspace, _)) in these.iter().filter(|(shard, _)| !others.contains_key(*shard)) {
        affected.entry(*keyspace).or_default().push(*shard);
    }
    affected
}

#[cfg(test)]
mod tests {
    use quorate_multiraft::health::{KeyspaceHealth, ShardHealth};
    use quorate_root::members::MemberInfo;

    use super::*;

    fn look(leader: Option<(u64, u64)>, members: u64) -> Look {
        let member = |number| Member {
            node: NodeId(number),
            is_learner: false,
            info: MemberInfo { name: format!("n{number}"), ..MemberInfo::default() },
        };
        let leader = leader.map(|(node, term)| (NodeId(node), term));
        Look { leader, members: (1..=members).map(member).collect(), ..Look::default() }
    }

    /// The events of node 1 after these looks, which are two seconds apart.
    fn events(looks: impl IntoIterator<Item = Look>, hidden: &[PrivateNames]) -> Vec<Value> {
        let mut now = Instant::now();
        let mut observer = Observer::new(NodeId(1), now);
        for look in looks {
            now += Duration::from_secs(2);
            observer.observe(look, now);
        }
        observer.events(1, hidden, now)
    }

    fn texts(looks: impl IntoIterator<Item = Look>) -> Value {
        events(looks, &[]).iter().map(|event| event["text"].clone()).collect()
    }

    #[test]
    fn changes_are_events_unless_the_node_replays_them_after_its_start() {
        let at = |index, look| Look { commit_index: 5, applied_index: index, ..look };
        let mut alarmed = look(Some((3, 8)), 3);
        alarmed.members[1].info.alarm_numbers.push(Alarm::DiskFull.number());
        let led = |members| look(Some((2, 7)), members);
        let looks = [at(1, led(2)), at(5, led(3)), at(5, led(4)), at(5, look(None, 4)), alarmed];
        let expected = json!([
            "n2 leads in term 7",
            "n4 was added",
            "Lost the leader of term 7, n2",
            "n3 leads in term 8",
            "n4 was removed",
            "Alarm on n2: its disk is full",
        ]);
        assert_eq!(texts(looks), expected);
    }

    #[test]
    fn a_node_without_a_leader_names_the_lost_member_as_the_cause() {
        let heard = Look { received: vec![(NodeId(2), 1)], ..look(None, 2) };
        let unavailable = vec![ShardHealth { missing: vec![2], ..Default::default() }];
        let mut lost = Look { disconnected: vec![NodeId(2)], ..heard.clone() };
        lost.health.keyspaces.push(KeyspaceHealth { unavailable, ..Default::default() });
        let events = events([heard, lost.clone(), lost], &[]);
        let found: Value = events.iter().map(|it| json!([it["text"], it["causes"]])).collect();
        let expected = json!([["Shard 0 is unavailable", ["2"]], ["n2 is down or cut off", ["2"]]]);
        assert_eq!(found, expected);
    }

    #[test]
    fn only_the_leader_says_that_a_connected_member_is_silent() {
        let looks = |leader| {
            let received = |bytes| vec![(NodeId(2), bytes)];
            [1, 1, 1, 1, 2].map(|it| Look { received: received(it), ..look(Some((leader, 1)), 2) })
        };
        let expected = ["n1 leads in term 1", "n2 is down or cut off", "n2 answers again"];
        assert_eq!(texts(looks(1)), json!(expected));
        assert_eq!(texts(looks(2)), json!(["n2 leads in term 1"]));
    }

    #[test]
    fn a_flood_of_shard_events_keeps_the_election_and_hides_topics_from_other_users() {
        let flapping = (0..6 * EVENTS_MAX).map(|number| {
            let unavailable = vec![ShardHealth::default(); number % 2];
            let name = "topic/secret".into();
            let keyspaces = vec![KeyspaceHealth { name, unavailable, ..Default::default() }];
            Look { health: Health { keyspaces, ..Health::default() }, ..look(Some((2, 1)), 2) }
        });
        let events = events(flapping, &[PrivateNames { prefix: "topic/", placeholder: "a topic" }]);
        assert_eq!(events.len(), 1 + EVENTS_MAX);
        assert_eq!(events[0]["kind"], "election");
        assert_eq!(events[EVENTS_MAX]["text"], "Shard 0 is unavailable");
        assert!(!json!(events).to_string().contains("secret"));
    }
}
