//! A text in which several people type, on show.

use quorate_core::{NodeId, SortedMap, SortedSet};
use quorate_protocols::broadcast::merkle_anti_entropy::Stamp;
use quorate_protocols::crdt::replica::Replica;
use quorate_protocols::crdt::text::{Edit, Edited, Text};

use super::replicated::{
    ANSWERS_EARLY, DURABILITY, EVENTUAL_DELIVERY, Kind, Known, Replicated, SENDS_ONCE,
    STRONG_CONVERGENCE,
};
use crate::about::{About, Claim, about, mutants};
use crate::check::{checked, checked_if};
use crate::harness::{Broken, Goal};
use crate::scenario::scenarios;

impl Kind for Text {
    const ABOUT: About = About {
        claims: &[
            STRONG_CONVERGENCE,
            Claim::new(
                "in_place",
                "The text has the letters that were typed and not deleted, each between those between which it was typed.",
            ),
            Claim::new(
                "no_interleaving",
                "Letters that were typed one directly after the other, or each directly before the last, stay together, unless something \
                 else was typed at that place.",
            ),
            DURABILITY,
            EVENTUAL_DELIVERY,
        ],
        mutants: mutants! {
            with ANSWERS_EARLY;
            with SENDS_ONCE;
            "first_come_first" breaks "strong_convergence":
                "Of letters that were typed at one place, the one that arrives first is first.";
            "always_goes_right" breaks "in_place":
                "A letter knows its left neighbour alone, so that what is typed before another letter may go behind it.";
            "types_at_the_end" breaks "in_place":
                "A replica puts each letter at the end of its text, wherever the client has typed it.";
            "goes_right_newest_first" breaks "no_interleaving":
                "A letter goes directly behind its left neighbour, and the newest is first, as in RGA. Words that were typed backwards mix.";
        },
        scenarios: scenarios! {
            "two_words_at_one_place" in "nodes=2&asks=n1@0,n2@1,n1@2,n2@3,n1@4,n2@5&delay=20-20&lasts=60":
                "Two people type at the start of an empty text, letter by letter. When their copies meet, the words stand side by side.";
            "typed_backwards_in_rga" breaks "no_interleaving" in "nodes=2&asks=n1@0,n2@1,n1.1@2,n2.1@3&delay=20-20&lasts=60&mutant=goes_right_newest_first":
                "Both type each letter before the last one. RGA mixes the two words.";
            "one_slip_corrected_twice" in "asks=n1@0,n2.3@40,n3.3@41,n2.2@42,n3.2@43&delay=10-10&lasts=60":
                "n2 and n3 both replace a wrong letter. The wrong one is gone, and both corrections are there.";
        },
        ..about!(Crdt, "text", "crdt/text.rs")
    };

    const GOALS: &'static [Goal<Replicated<Self>>] = &[
        ("both replicas have three letters", |cluster| {
            cluster.states().all(|replica| replica.object().chars().count() == 3)
        }),
        ("a letter was typed beside one that was deleted meanwhile", |cluster| {
            cluster.states().all(|replica| {
                replica.object().letters().map(|(_, is_there)| is_there).eq([false, true])
            })
        }),
    ];

    fn operations(asked: u32, node: NodeId, _: bool) -> Vec<Edit> {
        // Each person has an alphabet, so that one sees whose letters they are.
        let first = [b'a', b'A', b'0'][(node.0.wrapping_sub(1) % 3) as usize];
        let char = char::from(first + (asked % 10) as u8);
        let place = asked as usize / 2;
        vec![Edit::Next(char), Edit::Before(char), Edit::Insert(place, char), Edit::Delete(place)]
    }

    const MEANING: &'static str = "in_place";

    fn is_as_asked(replica: &Replica<Self>, edit: &Edit, edited: &Edited) -> bool {
        let letters: Vec<(Stamp, bool)> = replica.object().letters().collect();
        let place = |id: Stamp| letters.iter().position(|(letter, _)| *letter == id);
        // Where a reader of the text finds a place.
        let shown_before =
            |place: usize| letters[..place].iter().filter(|(_, is_there)| *is_there).count();
        let length = shown_before(letters.len());
        let (id, after, before) = match (*edit, *edited) {
            (Edit::Delete(_), Edited::Nothing) => return length == 0,
            (Edit::Delete(index), Edited::Deleted(id)) => {
                return place(id)
                    .is_some_and(|at| !letters[at].1 && shown_before(at) == index % (length + 1));
            }
            (_, Edited::Typed { id, after, before }) => (id, after, before),
            _ => return false,
        };
        let Some(at) = place(id).filter(|at| letters[*at].1) else { return false };
        let index = shown_before(at);
        let earlier = replica.updates().iter().rev().filter_map(|it| Typed::read(&it.done)).nth(1);
        let cursor = earlier.and_then(|typed| place(typed.id));
        // How many letters of the text before the edit are to the left of a place.
        let left_of = |place: usize| shown_before(place) - usize::from(at < place);
        let (wanted, char) = match *edit {
            Edit::Next(char) => (cursor.map_or(length - 1, |at| left_of(at + 1)), char),
            Edit::Before(char) => (cursor.map_or(0, left_of), char),
            Edit::Insert(index, char) => (index % length, char),
            Edit::Delete(_) => return false,
        };
        let left = letters[..at].iter().rfind(|(_, is_there)| *is_there).map(|(id, _)| *id);
        let right = letters.get(at + 1).map(|(id, _)| *id);
        index == wanted
            && replica.object().chars().nth(index) == Some(char)
            && (after, before) == (left, right)
    }

    fn judge(&self, known: &Known<'_, Edited>, _: bool) -> Result<(), Broken> {
        let letters: Vec<(Stamp, bool)> = self.letters().collect();
        let places: SortedMap<Stamp, usize> = letters.iter().map(|(id, _)| *id).zip(0..).collect();
        let deleted: SortedSet<Stamp> = known.iter().filter_map(|(_, it)| it.deleted()).collect();
        let typed: Vec<Typed> = known.iter().filter_map(|(_, it)| Typed::read(it)).collect();
        checked_if("in_place", || !typed.is_empty());
        let in_place = |id: Stamp, why: &str| Err(Broken::new("in_place", format!("{why} {id:?}")));
        if let Some((id, _)) = letters.iter().find(|(id, _)| typed.iter().all(|it| it.id != *id)) {
            return in_place(*id, "has a letter that nobody typed,");
        }
        for Typed { id, after, before } in &typed {
            let Some(place) = places.get(id) else { return in_place(*id, "lacks the letter") };
            if letters[*place].1 == deleted.contains(id) {
                return in_place(*id, "is wrong about whether somebody has deleted");
            }
            let is_after = after.is_none_or(|after| places.get(&after) < Some(place));
            let is_before = before.is_none_or(|before| places.get(&before) > Some(place));
            if !is_after || !is_before {
                return in_place(*id, "has not left where it was typed the letter");
            }
        }
        do_runs_stay_whole(&typed, &places)
            .map_err(|(one, next)| {
                let what = format!("has {self:?}, with something between {one:?} and {next:?}, which were typed together");
                Broken::new("no_interleaving", what)
            })
    }

    fn shown(&self) -> Vec<(&'static str, String)> {
        vec![("text", self.chars().collect())]
    }
}

/// A letter, and between which others it was typed.
struct Typed {
    id: Stamp,
    after: Option<Stamp>,
    before: Option<Stamp>,
}

impl Typed {
    fn read(edited: &Edited) -> Option<Typed> {
        match *edited {
            Edited::Typed { id, after, before } => Some(Typed { id, after, before }),
            Edited::Deleted(_) | Edited::Nothing => None,
        }
    }
}

/// Checks two letters of a run: the second was typed directly after the first, or the first directly before the second and at
/// the same place. They stand together if nothing else was typed there. An error names the two.
fn do_runs_stay_whole(
    typed: &[Typed],
    places: &SortedMap<Stamp, usize>,
) -> Result<(), (Stamp, Stamp)> {
    let is_alone =
        |is_such: &dyn Fn(&Typed) -> bool| typed.iter().filter(|it| is_such(it)).count() == 1;
    let stand_together = |one: Stamp, next: Stamp| {
        checked("no_interleaving");
        let place = |id| places.get(&id).copied().unwrap_or_default();
        if place(one) + 1 == place(next) { Ok(()) } else { Err((one, next)) }
    };
    for letter in typed {
        if let Some(after) = letter.after
            && is_alone(&|it| it.after == Some(after))
        {
            stand_together(after, letter.id)?;
        }
        if let Some(before) = letter.before
            && is_alone(&|it| it.before == Some(before))
            && typed.iter().any(|it| it.id == before && it.after == letter.after)
        {
            stand_together(letter.id, before)?;
        }
    }
    Ok(())
}
