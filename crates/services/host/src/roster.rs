//! The members that an agent knows, and the order in which it tries them. This file does no I/O.
//!
//! Each agent ranks the members by a hash of its own id and their URLs (rendezvous hashing). So a fleet spreads evenly, and a new
//! member draws only its own share of the agents.

use std::hash::{DefaultHasher, Hash, Hasher};

/// How long a member that has failed is not tried, unless the others fail too.
const RETRY_AFTER_MS: u64 = 60_000;

pub(crate) struct Roster {
    id: String,
    /// The URLs from `--endpoints`. They stay, because they may name a load balancer.
    given: Vec<String>,
    /// The URLs that the last heartbeat has brought.
    learned: Vec<String>,
    /// The member that has taken the last heartbeat.
    current: Option<String>,
    /// The members whose last heartbeat has failed, with its time.
    failures: Vec<(String, u64)>,
}

impl Roster {
    /// A URL is `http://HOST:PORT` or `https://HOST:PORT`.
    pub(crate) fn new(id: &str, given: Vec<String>) -> Self {
        Roster { id: id.into(), given, learned: Vec::new(), current: None, failures: Vec::new() }
    }

    pub(crate) fn given(&self) -> &[String] {
        &self.given
    }

    pub(crate) fn learned(&self) -> &[String] {
        &self.learned
    }

    /// Replaces the learned members, unless none of these URLs is of use. Returns whether they have changed.
    pub(crate) fn learn(&mut self, mut urls: Vec<String>) -> bool {
        let (has_tls, is_local) =
            (self.given.iter().any(|it| is_tls(it)), self.given.iter().any(|it| is_loopback(it)));
        // Tokens must not leave TLS, or go to this machine because another one has said "localhost".
        urls.retain(|it| is_tls(it) == has_tls && (is_local || !is_loopback(it)));
        if urls.is_empty() || urls == self.learned {
            return false;
        }
        self.failures.retain(|(url, _)| urls.contains(url) || self.given.contains(url));
        self.learned = urls;
        true
    }

    /// All members: the current one, then those that have not failed.
    pub(crate) fn order(&self) -> Vec<String> {
        let mut left = Vec::from_iter(self.current.iter().chain(&self.learned).chain(&self.given));
        let mut order = Vec::new();
        let place = |url: &&String| {
            (self.current.as_ref() != Some(*url), self.failed_at(url).is_some(), self.rank(url))
        };
        while let Some(next) = left.iter().copied().min_by_key(place) {
            left.retain(|it| *it != next);
            order.push(next.clone());
        }
        order
    }

    /// The member that should take over from the current one, if there is one.
    pub(crate) fn better(&self, now_ms: u64) -> Option<String> {
        let current = self.rank(self.current.as_ref()?);
        let is_due = |url: &&String| {
            self.failed_at(url).is_none_or(|at_ms| now_ms.saturating_sub(at_ms) >= RETRY_AFTER_MS)
        };
        let better = self.learned.iter().filter(|it| self.rank(it) < current).filter(is_due);
        // Members that stay out of reach must not keep the others from their turn.
        better.min_by_key(|it| (self.failed_at(it), self.rank(it))).cloned()
    }

    /// A member has taken a heartbeat.
    pub(crate) fn served(&mut self, url: &str) {
        self.failures.retain(|(other, _)| other != url);
        self.current = Some(url.into());
    }

    /// A member has not taken a heartbeat.
    pub(crate) fn failed(&mut self, url: &str, now_ms: u64) {
        self.failures.retain(|(other, _)| other != url);
        self.failures.push((url.into(), now_ms));
        self.current.take_if(|it| it == url);
    }

    fn failed_at(&self, url: &str) -> Option<u64> {
        self.failures.iter().find(|(other, _)| other == url).map(|(_, at_ms)| *at_ms)
    }

    /// A lower rank is better. A given URL that the cluster does not name may be that of a removed member.
    fn rank(&self, url: &String) -> (bool, u64) {
        let mut hasher = DefaultHasher::new();
        (&self.id, url).hash(&mut hasher);
        (!self.learned.contains(url), hasher.finish())
    }
}

pub(crate) fn is_tls(url: &str) -> bool {
    url.starts_with("https://")
}

/// The `HOST:PORT` of a URL.
pub(crate) fn address_of(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address)
}

fn is_loopback(url: &str) -> bool {
    quorate_command::addresses::is_local(address_of(url))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(numbers: &[u8]) -> Vec<String> {
        numbers.iter().map(|it| format!("http://10.0.0.{it}:2379")).collect()
    }

    /// Sends heartbeats as the agent does, to members that all work. Returns the member at which it stays.
    fn settle(roster: &mut Roster, members: &[String]) -> String {
        let first =
            roster.order().into_iter().find(|it| members.contains(it)).expect("a member is known");
        roster.served(&first);
        roster.learn(members.to_vec());
        while let Some(better) = roster.better(0) {
            roster.served(&better);
        }
        roster.order().remove(0)
    }

    #[test]
    fn a_fleet_that_knows_one_member_spreads_evenly_and_outlives_all_members() {
        let mut fleet =
            Vec::from_iter((0..600).map(|it: u32| Roster::new(&it.to_string(), urls(&[1]))));
        let mut before = Vec::new();
        for members in [&[1, 2, 3][..], &[1, 2, 3, 4], &[2, 3, 4], &[3, 4, 5], &[4, 5, 6]].map(urls)
        {
            let chosen = Vec::from_iter(fleet.iter_mut().map(|it| settle(it, &members)));
            for member in &members {
                let count = chosen.iter().filter(|it| *it == member).count();
                assert!(count.abs_diff(600 / members.len()) < 50, "{member} has {count}");
            }
            let moves_needlessly = |(old, new): (&String, &String)| {
                old != new && members.contains(old) && before.contains(new)
            };
            assert!(!before.iter().zip(&chosen).any(moves_needlessly));
            before = chosen;
        }
    }

    #[test]
    fn members_out_of_reach_come_last_and_are_tried_once_a_minute() {
        let mut roster = Roster::new("a", urls(&[9]));
        roster.served(&urls(&[9])[0]);
        roster.learn(urls(&[1, 2]));
        for _ in 0..2 {
            roster.failed(&roster.better(0).unwrap(), 0);
        }
        assert_eq!((roster.better(59_999), roster.better(60_000).is_some()), (None, true));
        roster.learn(urls(&[1, 2, 3]));
        assert_eq!(roster.order()[..2], urls(&[9, 3]));
    }

    #[test]
    fn no_token_leaves_tls_or_goes_to_another_machines_loopback() {
        let mut roster = Roster::new("a", vec!["https://db:2379".into()]);
        let named = ["http://10.0.0.1:2379", "https://127.0.0.1:2379", "https://10.0.0.2:2379"];
        roster.learn(named.map(String::from).into());
        assert!(!roster.learn(Vec::new()));
        assert_eq!(roster.learned(), &named[2..]);
    }
}
