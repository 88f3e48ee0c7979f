//! Groups that sleep, and are disturbed: whatever happens to one member, the group finds a leader again, although no client
//! asks for anything, and nobody is woken by time alone.

use std::time::Duration;

use quorate_core::{Mutants, NodeId};
use quorate_raft::Raft;

use super::Storm;
use crate::member::Member;

/// The deliberate bugs that show only here.
pub(super) const MUTANTS: [&str; 2] = ["sleeps_while_others_wait", "is_silent_if_it_cannot_lead"];

/// Time enough for some elections, and for a group to fall asleep.
const WHILE: Duration = Duration::from_secs(15);
/// How often each group is disturbed.
const ROUNDS: usize = 6;
const SEEDS: u64 = 150;

impl Storm {
    /// A group of members that sleep, but for one in some groups: it is of a version that does not know how.
    fn of_sleepers(seed: u64, mutants: Mutants) -> Self {
        let mut storm = Storm::new(seed, 3 + 2 * (seed as usize % 2), 0, mutants);
        let is_mixed = seed % 5 == 4;
        for (at, member) in storm.members.iter_mut().enumerate() {
            member.config.lease = None;
            member.config.request_timeout = Duration::from_secs(1000);
            member.config.sleeps_after = (at > 0 || !is_mixed).then_some(2);
        }
        storm
    }

    /// Nothing is asked for a while. In the second half of it, all is settled.
    fn rest(&mut self) -> Result<(), String> {
        self.calm(self.now + WHILE)?;
        let elections = self.elections;
        self.calm(self.now + WHILE)?;
        let leaders =
            self.members.iter().filter(|member| member.raft().is_some_and(Raft::is_leader));
        let leaders: Vec<NodeId> = leaders.map(Member::id).collect();
        let [leader] = leaders[..] else {
            return Err(format!("liveness: {leaders:?} lead a group that is left alone"));
        };
        let knows = |member: &Member| {
            member.raft().is_some_and(|raft| raft.leader(&member.config) == Some(leader))
        };
        if let Some(member) = self.members.iter().find(|member| !knows(member)) {
            return Err(format!("liveness: {} does not follow {leader}", member.id()));
        }
        if self.elections > elections {
            return Err("a member misses the heartbeats of a leader that is well".into());
        }
        Ok(())
    }

    fn sleepers(&self) -> usize {
        let sleeps = |member: &&Member| {
            member.raft().is_some_and(|raft| raft.sleeps_under(&member.config).is_some())
        };
        self.members.iter().filter(sleeps).count()
    }

    /// A member restarts so soon that no other node misses it. It may have lost its disk or its state, and for a while
    /// nobody hears it.
    fn disturb(&mut self) -> Result<(), String> {
        let leads = |member: &Member| member.raft().is_some_and(Raft::is_leader);
        let leader = self.members.iter().position(leads).filter(|_| self.dice.chance(700));
        let at = leader.unwrap_or_else(|| self.dice.below(self.members.len()));
        match self.dice.below(4) {
            0 if self.all_are_well() => self.wipe(at)?,
            1 if self.all_are_well() => {
                let deeds = self.members[at].damage();
                self.took_step(at, deeds)?;
                self.crash(at)?;
            }
            _ => self.crash(at)?,
        }
        self.boot(at);
        let id = self.members[at].id();
        self.cuts.extend(self.members.iter().map(|member| (id, member.id())));
        let unheard = Duration::from_millis(self.dice.below(1500) as u64);
        self.calm(self.now + unheard)?;
        self.cuts.clear();
        Ok(())
    }

    /// Asks every member for something. All is answered before any timer runs out.
    fn ask_all(&mut self) -> Result<(), String> {
        for at in 0..self.members.len() {
            let is_reading = self.dice.chance(500);
            self.ask(at, is_reading)?;
            while self.calm_step()? {}
            if !self.asked.is_empty() {
                return Err("a request waits for a timer because the group slept".into());
            }
        }
        Ok(())
    }
}

/// Returns how many members slept when they were disturbed.
fn ride(seed: u64, mutants: Mutants) -> Result<usize, String> {
    let mut storm = Storm::of_sleepers(seed, mutants);
    storm.heal();
    storm.rest()?;
    let mut sleepers = 0;
    for _ in 0..ROUNDS {
        sleepers += storm.sleepers();
        storm.disturb()?;
        storm.rest()?;
        if storm.dice.chance(300) {
            storm.ask_all()?;
            storm.rest()?;
        }
    }
    Ok(sleepers)
}

#[test]
fn a_group_that_sleeps_is_woken_by_whatever_needs_a_leader() {
    let mut sleepers = 0;
    for seed in 0..SEEDS {
        sleepers += ride(seed, Mutants::NONE).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
    assert!(sleepers > 1500, "hardly any member slept: {sleepers}");
}

#[test]
fn groups_that_nobody_wakes_are_found() {
    for mutant in MUTANTS {
        let found = (0..SEEDS).find_map(|seed| ride(seed, Mutants::only(mutant)).err());
        println!("{mutant}: {found:?}");
        assert!(found.is_some(), "{mutant} goes unnoticed");
    }
}
