//! The observed-remove map on show.

use quorate_core::{NodeId, SortedSet};
use quorate_protocols::crdt::or_map::{Edit, Lists};
use quorate_protocols::crdt::replica::{Replica, Update};

use super::replicated::{
    ANSWERS_EARLY, DURABILITY, EVENTUAL_DELIVERY, Kind, Known, Replicated, SENDS_ONCE,
    STRONG_CONVERGENCE,
};
use crate::about::{About, Claim, about, mutants};
use crate::check::checked_if;
use crate::harness::{Broken, Goal};
use crate::scenario::scenarios;

impl Kind for Lists {
    const ABOUT: About = About {
        claims: &[
            STRONG_CONVERGENCE,
            Claim::new(
                "write_wins",
                "A value stays until another write of it, or a removal of it or of its list, has seen it.",
            ),
            Claim::new("removed", "A value that such a write or removal has seen is gone."),
            DURABILITY,
            EVENTUAL_DELIVERY,
        ],
        mutants: mutants! {
            with ANSWERS_EARLY;
            with SENDS_ONCE;
            "merges_the_top_alone" breaks "write_wins":
                "A merge takes whole lists from the other copy, and does not merge what is in them.";
            "overwrites_in_place" breaks "strong_convergence":
                "A write of an item that is there changes the value under the old dot. A replica that has seen this dot keeps the old value.";
            "forgets_what_was_seen" breaks "removed":
                "A merge keeps what is in either copy, so that removed items come back.";
        },
        scenarios: scenarios! {
            "a_list_comes_back_with_one_item" in "asks=n1@0,n1.1@5,n2.3@40,n3@41&delay=10-10&lasts=60":
                "n2 removes a list while n3 changes one item of it. The change stays, and the rest of the list is gone.";
        },
        ..about!(Crdt, "or_map", "crdt/or_map.rs")
    };

    const GOALS: &'static [Goal<Replicated<Self>>] = &[
        ("a value has two concurrent writes", |cluster| {
            cluster.states().any(|replica| {
                let mut lists = replica.object().0.get().iter();
                lists.any(|(_, items)| items.iter().any(|(_, them)| them.values().count() == 2))
            })
        }),
        ("a list is gone that was there", |cluster| {
            let is_write = |it: &Update<Edit>| matches!(it.done, Edit::Write(..));
            cluster.states().any(|replica| replica.updates().iter().any(is_write))
                && cluster.states().all(|replica| {
                    replica.known().entries() > 0 && replica.object().0.get().iter().count() == 0
                })
        }),
    ];

    fn operations(asked: u32, _: NodeId, _: bool) -> Vec<Edit> {
        // Two lists do not touch each other, so most edits are of one.
        let list = if asked % 5 == 4 { 'M' } else { 'L' };
        let amount = asked + 1;
        vec![
            Edit::Write(list, 'a', amount),
            Edit::Write(list, 'b', amount),
            Edit::RemoveItem(list, 'a'),
            Edit::RemoveList(list),
        ]
    }

    const MEANING: &'static str = "write_wins";

    fn is_as_asked(_: &Replica<Self>, asked: &Edit, done: &Edit) -> bool {
        asked == done
    }

    fn judge(&self, known: &Known<'_, Edit>, _: bool) -> Result<(), Broken> {
        let covers = |edit: &Edit, list, item| match *edit {
            Edit::Write(l, i, _) | Edit::RemoveItem(l, i) => (l, i) == (list, item),
            Edit::RemoveList(l) => l == list,
        };
        let mut due = SortedSet::new();
        for (dot, edit) in known.iter() {
            if let Edit::Write(list, item, amount) = *edit
                && !known.is_followed(dot, |later| covers(later, list, item))
            {
                due.insert((list, item, amount));
            }
        }
        let writes = || known.iter().filter(|(_, edit)| matches!(edit, Edit::Write(..))).count();
        checked_if("write_wins", || !due.is_empty());
        checked_if("removed", || writes() > due.len());
        let items = self.0.get().iter().flat_map(|(list, items)| {
            items.iter().map(move |(item, amounts)| (*list, *item, amounts))
        });
        let there: SortedSet<(char, char, u32)> = items
            .flat_map(|(list, item, amounts)| amounts.values().map(move |it| (list, item, *it)))
            .collect();
        if let Some((list, item, amount)) = due.difference(&there).next() {
            let what = format!("lacks {list}.{item} = {amount}, which nothing has replaced");
            return Err(Broken::new("write_wins", what));
        }
        match there.difference(&due).next() {
            Some((list, item, amount)) => {
                let what = format!("has {list}.{item} = {amount}, which was replaced or removed");
                Err(Broken::new("removed", what))
            }
            None => Ok(()),
        }
    }

    fn shown(&self) -> Vec<(&'static str, String)> {
        vec![("lists", format!("{self:?}"))]
    }
}
