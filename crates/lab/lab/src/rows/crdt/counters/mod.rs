//! Counters on show.

use quorate_core::NodeId;
use quorate_protocols::crdt::counters::{Count, PnCounter};
use quorate_protocols::crdt::replica::Replica;

use super::replicated::{
    ANSWERS_EARLY, BEYOND, DURABILITY, EVENTUAL_DELIVERY, Kind, Known, NOT_PROMISED, Replicated,
    SENDS_ONCE, STRONG_CONVERGENCE,
};
use crate::about::{About, Claim, about, mutants};
use crate::check::{applies, checked_if};
use crate::harness::{Broken, Goal};
use crate::scenario::scenarios;

impl Kind for PnCounter {
    const ABOUT: About = About {
        claims: &[
            STRONG_CONVERGENCE,
            Claim::new(
                "exact",
                "The value is the sum of the updates that the replica knows, each counted once.",
            ),
            DURABILITY,
            EVENTUAL_DELIVERY,
            Claim::unpromised(
                "never_negative",
                "If each replica takes only what it sees, no more is taken than was there.",
            ),
        ],
        mutants: mutants! {
            with ANSWERS_EARLY;
            with SENDS_ONCE;
            "merge_adds" breaks "strong_convergence":
                "A merge adds the entries, so that a repeated message counts again.";
            "counts_in_one_entry" breaks "exact":
                "All replicas count in one entry, so that the maximum loses what was counted at one time.";
            "subtracts_from_its_entry" breaks "exact":
                "A replica lowers its entry to subtract, and the maximum brings the old number back.";
        },
        parameters: &[BEYOND],
        scenarios: scenarios! {
            "likes_at_three_sites" in "asks=n1@0,n2@5,n3@20,n1@40&delay=10-10&lasts=60&faults=cut:n3@0+60":
                "Three sites count likes. n3 is cut off and counts on. Once it is back, one message each way is enough.";
            "the_last_ticket_is_sold_twice" breaks "never_negative" in "nodes=2&asks=n1@0,n1.1@40,n2.1@41&delay=10-10&lasts=60&beyond=1":
                "One ticket is left, and both replicas see it. Each sells it before it hears of the other's sale.";
        },
        ..about!(Crdt, "counters", "crdt/counters.rs")
    };

    const GOALS: &'static [Goal<Replicated<Self>>] = &[
        ("both have counted, and know of each other", |cluster| {
            cluster
                .states()
                .all(|replica| !replica.updates().is_empty() && replica.known().entries() == 2)
        }),
        ("the value is below zero", |cluster| {
            cluster.states().any(|replica| replica.object().value() < 0)
        }),
    ];

    fn operations(_: u32, _: NodeId, is_beyond: bool) -> Vec<Count> {
        vec![Count::Up, if is_beyond { Count::Take } else { Count::Down }]
    }

    const MEANING: &'static str = "exact";

    fn is_as_asked(_: &Replica<Self>, count: &Count, change: &i8) -> bool {
        match count {
            Count::Up => *change == 1,
            Count::Down => *change == -1,
            Count::Take => (-1..=0).contains(change),
        }
    }

    fn judge(&self, known: &Known<'_, i8>, is_beyond: bool) -> Result<(), Broken> {
        let sum: i128 = known.iter().map(|(_, change)| i128::from(*change)).sum();
        checked_if("exact", || known.iter().next().is_some());
        checked_if("never_negative", || known.iter().any(|(_, change)| *change < 0));
        if self.value() != sum {
            let what = format!("has {self:?}, and the updates that it knows make {sum}");
            return Err(Broken::new("exact", what));
        }
        if applies("never_negative", is_beyond, NOT_PROMISED) && sum < 0 {
            let what = format!("has {self:?}: more was taken than was there");
            return Err(Broken::new("never_negative", what));
        }
        Ok(())
    }

    fn shown(&self) -> Vec<(&'static str, String)> {
        vec![("value", self.value().to_string())]
    }
}
