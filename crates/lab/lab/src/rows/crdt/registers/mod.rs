//! Registers on show.

use quorate_core::NodeId;
use quorate_protocols::crdt::registers::{Registers, Write};
use quorate_protocols::crdt::replica::{Replica, Update};

use super::replicated::{
    ANSWERS_EARLY, BEYOND, DURABILITY, EVENTUAL_DELIVERY, Kind, Known, NOT_PROMISED, Replicated,
    SENDS_ONCE, STRONG_CONVERGENCE,
};
use crate::about::{About, Claim, about, mutants};
use crate::check::{applies, checked_if};
use crate::harness::{Broken, Goal};
use crate::scenario::scenarios;

impl Kind for Registers {
    const ABOUT: About = About {
        claims: &[
            STRONG_CONVERGENCE,
            Claim::new(
                "last_writer_wins",
                "The last-writer-wins register shows a write that no other writer had seen.",
            ),
            Claim::new(
                "all_concurrent",
                "The multi-value register shows all writes that no other writer had seen, and nothing else.",
            ),
            DURABILITY,
            EVENTUAL_DELIVERY,
            Claim::unpromised(
                "no_lost_write",
                "No register discards a write that no other writer had seen.",
            ),
        ],
        mutants: mutants! {
            with ANSWERS_EARLY;
            with SENDS_ONCE;
            "keeps_its_own_in_a_tie" breaks "strong_convergence":
                "Stamps have no names, and a replica keeps its own value if two are equal.";
            "counts_its_own_writes" breaks "last_writer_wins":
                "A replica counts its own writes alone, like a clock that is behind: its next write is older than what it replaces.";
            "forgets_what_was_seen" breaks "all_concurrent":
                "A merge keeps the values of both copies, so that values which were replaced come back.";
        },
        parameters: &[BEYOND],
        scenarios: scenarios! {
            "a_reader_settles_it" in "asks=n1@0,n2@5,n3@40&delay=10-10&lasts=60":
                "n1 and n2 write at one time. The multi-value register shows both values, until n3, which has seen them, writes another.";
            "two_write_at_one_time" breaks "no_lost_write" in "nodes=2&asks=n1@0,n2@5&delay=10-10&lasts=60&beyond=1":
                "Both clients were told that their write is done. The last-writer-wins register keeps one of them.";
        },
        ..about!(Crdt, "registers", "crdt/registers.rs")
    };

    const GOALS: &'static [Goal<Replicated<Self>>] = &[
        ("two values stand side by side", |cluster| {
            cluster.states().any(|replica| replica.object().multi.get().values().count() == 2)
        }),
        ("a third write has replaced two concurrent ones", |cluster| {
            let is_first = |it: &Update<u32>| it.past.entries() == 0;
            let has_seen_both = |it: &Update<u32>| it.past.entries() == 2;
            cluster.states().all(|replica| replica.updates().first().is_some_and(is_first))
                && cluster.states().any(|replica| replica.updates().iter().any(has_seen_both))
        }),
    ];

    fn operations(asked: u32, _: NodeId, _: bool) -> Vec<Write> {
        vec![Write(asked + 1)]
    }

    const MEANING: &'static str = "last_writer_wins";

    fn is_as_asked(_: &Replica<Self>, Write(asked): &Write, written: &u32) -> bool {
        asked == written
    }

    fn judge(&self, known: &Known<'_, u32>, is_beyond: bool) -> Result<(), Broken> {
        let current = known.iter().filter(|(dot, _)| !known.is_followed(*dot, |_| true));
        let mut current: Vec<u32> = current.map(|(_, value)| *value).collect();
        current.sort_unstable();
        applies("no_lost_write", is_beyond, NOT_PROMISED);
        for claim in ["last_writer_wins", "all_concurrent", "no_lost_write"] {
            checked_if(claim, || !current.is_empty());
        }
        let last: Vec<u32> = self.last.get().copied().into_iter().collect();
        let is_current = last.iter().all(|value| current.contains(value));
        if !is_current || last.is_empty() != current.is_empty() {
            let what = format!("shows {last:?} as the last, and current are {current:?}");
            return Err(Broken::new("last_writer_wins", what));
        }
        let mut all: Vec<u32> = self.multi.get().values().copied().collect();
        all.sort_unstable();
        if all != current {
            let what = format!("shows {all:?} as all, and current are {current:?}");
            return Err(Broken::new("all_concurrent", what));
        }
        match current.iter().find(|value| is_beyond && !last.contains(value)) {
            Some(lost) => {
                let what = format!("shows {last:?} as the last, and has lost {lost}");
                Err(Broken::new("no_lost_write", what))
            }
            None => Ok(()),
        }
    }

    fn shown(&self) -> Vec<(&'static str, String)> {
        let all: Vec<String> = self.multi.get().values().map(u32::to_string).collect();
        let last = self.last.get().map_or("nothing".to_owned(), u32::to_string);
        vec![("last writer wins", last), ("all concurrent", all.join(" and "))]
    }
}
