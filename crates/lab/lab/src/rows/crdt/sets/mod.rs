//! Sets on show.

use quorate_core::{NodeId, SortedSet};
use quorate_protocols::clock::version_vector::Dot;
use quorate_protocols::crdt::causal::Versions;
use quorate_protocols::crdt::replica::{Replica, Update};
use quorate_protocols::crdt::sets::{Change, Sets};

use super::replicated::{
    ANSWERS_EARLY, BEYOND, Carries, DURABILITY, EVENTUAL_DELIVERY, Kind, Known, NOT_PROMISED,
    Replicated, SENDS_ONCE, STRONG_CONVERGENCE,
};
use crate::about::{About, Claim, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::harness::{Broken, Goal, Harness, Moment};
use crate::scenario::scenarios;

pub(super) const ADD_WINS: Claim = Claim::new(
    "add_wins",
    "The observed-remove set has an element exactly if some addition of it was seen by no known removal.",
);

const CLAIMS: &[Claim] = &[
    STRONG_CONVERGENCE,
    Claim::new("grow_only", "The grow-only set has exactly the elements that were ever added."),
    Claim::new(
        "two_phase",
        "The two-phase set has those of them that were never removed once they had been added.",
    ),
    Claim::new(
        "last_update_wins",
        "For each element, the last-writer-wins set follows an update that no other one had seen.",
    ),
    ADD_WINS,
    Claim::new(
        "no_litter",
        "The observed-remove set keeps at most one dot of each replica for an element, and none for removed elements.",
    ),
    DURABILITY,
    EVENTUAL_DELIVERY,
    Claim::unpromised("back_again", "An element that is added after its removal is there again."),
];

impl Kind for Sets {
    const ABOUT: About = About {
        claims: CLAIMS,
        mutants: mutants! {
            with ANSWERS_EARLY;
            with SENDS_ONCE;
            "forgets_what_was_seen" breaks "strong_convergence":
                "A merge of observed-remove sets keeps the elements of both copies, so that removed ones come back.";
            "removes_from_the_grow_only_set" breaks "grow_only":
                "A replica takes an element out of the grow-only set. The next merge brings it back.";
            "adding_clears_the_tombstone" breaks "two_phase":
                "A replica removes the tombstone of an element that is added again. The next merge brings the tombstone back.";
            "forgets_who_was_first" breaks "last_update_wins":
                "A replica stamps an update as the first of its element, whatever it replaces.";
            "does_not_add_what_is_there" breaks "add_wins":
                "An addition of an element that is there does nothing, so that a removal under way takes the element.";
            "adds_beside_its_dots" breaks "no_litter":
                "Each addition leaves the earlier dots of the element where they are.";
        },
        parameters: &[BEYOND],
        scenarios: scenarios! {
            "added_and_removed_at_one_time" in "asks=n1@0,n2@40,n3.1@41&delay=10-10&lasts=60":
                "n2 adds an element again while n3 removes it. Each kind of set has its own answer.";
            "removed_for_good" breaks "back_again" in "nodes=2&asks=n1@0,n1.1@40,n2@80&delay=10-10&lasts=100&beyond=1":
                "An element is added, removed, and added again. The two-phase set never has it again.";
        },
        ..about!(Crdt, "sets", "crdt/sets.rs")
    };

    const GOALS: &'static [Goal<Replicated<Self>>] =
        &[("the last update is a removal, and the addition has won", |cluster| {
            cluster.states().any(|replica| {
                let sets = replica.object();
                sets.observed.iter().count() == 1 && sets.last.iter().count() == 0
            })
        })];

    fn operations(asked: u32, _: NodeId, _: bool) -> Vec<Change> {
        // Two elements do not touch each other, so most updates are of one.
        let element = if asked % 4 == 3 { 'b' } else { 'a' };
        vec![Change::Add(element), Change::Remove(element)]
    }

    const MEANING: &'static str = "add_wins";

    fn is_as_asked(_: &Replica<Self>, asked: &Change, done: &Change) -> bool {
        asked == done
    }

    fn judge(&self, known: &Known<'_, Change>, is_beyond: bool) -> Result<(), Broken> {
        applies("back_again", is_beyond, NOT_PROMISED);
        let elements: SortedSet<char> = known.iter().map(|(_, change)| *change.element()).collect();
        for element in elements {
            judge_element(self, element, known, is_beyond)?;
        }
        add_wins(known, &self.observed.iter().copied().collect())
    }

    fn shown(&self) -> Vec<(&'static str, String)> {
        vec![
            ("grow-only", self.grown.iter().collect()),
            ("two-phase", self.two_phase.iter().collect()),
            ("last writer wins", self.last.iter().collect()),
            ("observed-remove", self.observed.iter().collect()),
        ]
    }
}

/// Whether an addition was removed, by a removal that knew of it.
fn is_removed(known: &Known<'_, Change>, added: Dot, element: char) -> bool {
    known.is_followed(added, |later| *later == Change::Remove(element))
}

/// All updates of a cluster, each by its replica and its number there.
fn updates<'a, E>(cluster: &Moment<'a, E>) -> Vec<(Dot, &'a Update<Change>)>
where
    E: Harness<Protocol: Carries<Done = Change>>,
{
    let mut all = Vec::new();
    for (replica, of) in cluster.states().zip(1..) {
        let numbered = replica.updates().iter().zip(1..);
        all.extend(numbered.map(|(update, number)| (Dot { of: NodeId(of), number }, update)));
    }
    all
}

/// The removals of an element that was there, which all replicas know.
fn removals<'a, E>(cluster: &Moment<'a, E>) -> Vec<(Dot, &'a Update<Change>)>
where
    E: Harness<Protocol: Carries<Done = Change>>,
{
    let all = updates(cluster);
    let has_seen = |removal: &Update<Change>, element| {
        all.iter().any(|(dot, it)| it.done == Change::Add(element) && dot.is_in(&removal.past))
    };
    let is_such = |(dot, it): &(Dot, &'a Update<Change>)| {
        matches!(it.done, Change::Remove(element) if has_seen(it, element))
            && cluster.states().all(|replica| dot.is_in(replica.known()))
    };
    all.iter().copied().filter(is_such).collect()
}

/// Whether all replicas know the removal of an element that was there.
pub(super) fn has_removal_come<E>(cluster: &Moment<'_, E>) -> bool
where
    E: Harness<Protocol: Carries<Done = Change>>,
{
    !removals(cluster).is_empty()
}

/// Whether all replicas know such a removal, and an addition of the same element, of which neither had seen the other.
pub(super) fn has_addition_won<E>(cluster: &Moment<'_, E>) -> bool
where
    E: Harness<Protocol: Carries<Done = Change>>,
{
    let all = updates(cluster);
    removals(cluster).iter().any(|(removal, removed)| {
        all.iter().any(|(addition, added)| {
            added.done == Change::Add(*removed.done.element())
                && !addition.is_in(&removed.past)
                && !removal.is_in(&added.past)
                && cluster.states().all(|replica| addition.is_in(replica.known()))
        })
    })
}

/// Checks that a set has the elements whose addition no known removal knew of, and no others.
pub(super) fn add_wins(known: &Known<'_, Change>, there: &SortedSet<char>) -> Result<(), Broken> {
    checked_if(ADD_WINS.name, || known.iter().next().is_some());
    let additions = known.iter().filter_map(|(dot, change)| match change {
        Change::Add(element) => Some((dot, *element)),
        Change::Remove(_) => None,
    });
    let due = additions.filter(|(dot, element)| !is_removed(known, *dot, *element));
    let due: SortedSet<char> = due.map(|(_, element)| element).collect();
    if *there == due {
        return Ok(());
    }
    let words = |elements: &SortedSet<char>| elements.iter().collect::<String>();
    let what = format!("has ‘{}’, and of what was added ‘{}’ is left", words(there), words(&due));
    Err(Broken::new(ADD_WINS.name, what))
}

fn judge_element(
    sets: &Sets,
    element: char,
    known: &Known<'_, Change>,
    is_beyond: bool,
) -> Result<(), Broken> {
    let demand = |claim: &str, holds: bool, set: &str, has: bool| {
        checked(claim);
        let has = if has { "has" } else { "lacks" };
        let broken = || Broken::new(claim, format!("{has} {element} in its {set} set"));
        if holds { Ok(()) } else { Err(broken()) }
    };
    let add = Change::Add(element);
    let added: Vec<Dot> = known.iter().filter(|(_, it)| **it == add).map(|(dot, _)| dot).collect();
    let has = sets.grown.contains(&element);
    demand("grow_only", has != added.is_empty(), "grow-only", has)?;

    let has = sets.two_phase.iter().any(|it| *it == element);
    let is_removed = |dot: &Dot| is_removed(known, *dot, element);
    let stays = !added.is_empty() && !added.iter().any(is_removed);
    demand("two_phase", has == stays, "two-phase", has)?;
    let is_back = has || added.iter().all(is_removed);
    if is_beyond && added.iter().any(is_removed) {
        demand("back_again", is_back, "two-phase", has)?;
    }

    let has = sets.last.iter().any(|it| *it == element);
    let is_last = |dot| !known.is_followed(dot, |later| *later.element() == element);
    let mut last = known.iter().filter(|(dot, it)| *it.element() == element && is_last(*dot));
    let follows = last.any(|(_, change)| (*change == add) == has);
    demand("last_update_wins", follows, "last-writer-wins", has)?;

    let dots = sets.observed.get().get(&element);
    let of: Vec<NodeId> = dots.into_iter().flat_map(Versions::dots).map(|dot| dot.of).collect();
    checked_if("no_litter", || !added.is_empty());
    if of.windows(2).any(|pair| pair[0] == pair[1]) {
        let what = format!("keeps several dots of one replica for {element}: {of:?}");
        return Err(Broken::new("no_litter", what));
    }
    Ok(())
}
