//! The tours of snapshots.

use super::{Tour, at};

pub(super) const TOURS: &[Tour] = &[
    Tour {
        row: "chandy_lamport",
        scenario: "money_in_flight_is_counted",
        title: "Counting money that moves",
        place: 0,
        captions: &[
            at(
                "n1 begins a snapshot",
                "Three accounts have $100 each. n1 wants to count the money, and the bank does not stop for that.",
            ),
            at(
                "n2 gets its first marker",
                "n2 has paid $20 to n1, so it records $80. n1 recorded its account before that money came. No recorded \
                 account has it.",
            ),
            at(
                "records it as in flight",
                "The channel keeps the order, so the payment comes ahead of the marker of n2. That tells n1 that it was sent \
                 before the cut. The sum is $300 again.",
            ),
        ],
        next: "Play “A payment overtakes the marker”: on a channel that reorders, the same money is counted twice.",
    },
    Tour {
        row: "checkpoint_recovery",
        scenario: "a_restart_from_the_cut",
        title: "One crashes, and all go back",
        place: 0,
        captions: &[
            at(
                "n1 begins a checkpoint",
                "A checkpoint is a Chandy–Lamport snapshot whose parts go to disk.",
            ),
            at(
                "n1 commits",
                "All three parts are durable, with the $20 that were in flight. Only now is the client of that payment \
                 answered.",
            ),
            at(
                "n3 pays",
                "This payment comes after the cut. Its client has to wait for the next checkpoint.",
            ),
            at(
                "n2 has crashed",
                "n2 has forgotten the $30 from n3. If it went back alone, that money would be gone. So n3 goes back too, and \
                 tells its client that the payment is undone.",
            ),
        ],
        next: "Choose the bug “restarts alone” and press “Find a run that breaks it”: a node has money that was never sent.",
    },
];
