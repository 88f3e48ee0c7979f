//! The tours of replicated data types that merge.

use super::{Tour, at};

pub(super) const TOURS: &[Tour] = &[
    Tour {
        row: "counters",
        scenario: "likes_at_three_sites",
        title: "Three sites count likes, and one is cut off",
        place: 0,
        captions: &[
            at(
                "without asking the others",
                "Each site counts in an entry of its own, and answers its client immediately. No other site is needed for that.",
            ),
            at(
                "together they have",
                "A merge takes the greater number of each entry. Each entry only grows, so the greater is the newer.",
            ),
        ],
        next: "Choose the bug “merge adds” and let messages arrive twice: the same like counts again.",
    },
    Tour {
        row: "counters",
        scenario: "the_last_ticket_is_sold_twice",
        title: "The last ticket is sold twice",
        place: 0,
        captions: &[
            at("add 1", "There is one ticket. Soon both replicas know of it."),
            at(
                "take 1 if any is left",
                "This replica looks first, sees the ticket, and sells it. The other does the same before it hears of this.",
            ),
        ],
        next: "No type can prevent this by merging alone. How could each replica get a share of the tickets in advance?",
    },
    Tour {
        row: "registers",
        scenario: "a_reader_settles_it",
        title: "Two values side by side, until a reader chooses",
        place: 0,
        captions: &[
            at(
                "write 2",
                "n2 has not heard of the first write. So neither of the two replaces the other.",
            ),
            at("write 3", "n3 has seen both values. Its write replaces both, in both registers."),
        ],
        next: "Let n3 write before it has heard of the others: how many values are there then?",
    },
    Tour {
        row: "registers",
        scenario: "two_write_at_one_time",
        title: "The last writer wins, and the other is not told",
        place: 0,
        captions: &[at(
            "write 2",
            "Both clients hear that their write is done. Only one of the two values will be there in the end.",
        )],
        next: "Compare the two registers of a node: the multi-value register keeps both.",
    },
    Tour {
        row: "sets",
        scenario: "added_and_removed_at_one_time",
        title: "Added here, removed there: four sets, four answers",
        place: 0,
        captions: &[
            at("add a", "All four kinds of set have the element now."),
            at(
                "remove a",
                "n3 removes what it has seen: the first addition. It does not know that n2 has added the element again.",
            ),
        ],
        next: "Change the order of the two, and see which sets give another answer.",
    },
    Tour {
        row: "sets",
        scenario: "removed_for_good",
        title: "What a two-phase set removes never comes back",
        place: 0,
        captions: &[at(
            "remove a",
            "The two-phase set notes that the element was removed. It never forgets that, whatever is added later.",
        )],
        next: "Look at the observed-remove set: it has the element again.",
    },
    Tour {
        row: "or_map",
        scenario: "a_list_comes_back_with_one_item",
        title: "A list is removed while somebody changes it",
        place: 0,
        captions: &[
            at("remove list L", "n2 removes all that it has seen of the list."),
            at(
                "write L.",
                "n3 changes one item before it hears of the removal. That write is new to n2, so it stays.",
            ),
        ],
        next: "Choose the bug “overwrites in place”: now the removal takes the new value too.",
    },
    Tour {
        row: "text",
        scenario: "two_words_at_one_place",
        title: "Two people type at one place",
        place: 0,
        captions: &[
            at("type", "Each types into a copy of their own, and sees only their own letters."),
            at(
                "together they have",
                "The copies meet. Each word is one branch of the tree of letters, so the words stand side by side.",
            ),
        ],
        next: "Play the same in RGA, with words that are typed backwards.",
    },
    Tour {
        row: "text",
        scenario: "typed_backwards_in_rga",
        title: "RGA mixes words that were typed backwards",
        place: 0,
        captions: &[at(
            "before that",
            "Each letter goes directly behind its left neighbour, the newest first. All of these have the same left neighbour.",
        )],
        next: "Switch the bug off: Fugue looks at the right neighbour too, and keeps the words whole.",
    },
    Tour {
        row: "text",
        scenario: "one_slip_corrected_twice",
        title: "One slip, corrected twice",
        place: 0,
        captions: &[at(
            "delete at",
            "Two people see the same wrong letter. Both delete it, which is the same as deleting it once.",
        )],
        next: "Both corrections are there in the end. A merge knows letters, and not what people mean.",
    },
    Tour {
        row: "delta_state",
        scenario: "a_lost_delta_is_in_the_next",
        title: "A lost delta is in the next one",
        place: 0,
        captions: &[at(
            "The next delta begins after them",
            "A sender leaves out only what the receiver has acknowledged. What is lost stays among the news.",
        )],
        next: "Choose the bug “takes sent for received”: now the lost element never arrives.",
    },
    Tour {
        row: "delta_state",
        scenario: "a_crash_forgets_the_deltas",
        title: "After a crash, everything is sent once more",
        place: 0,
        captions: &[at(
            "the whole set",
            "n1 no longer knows what the others have. The whole state is always right, only longer.",
        )],
        next: "Add another element at n1 after n2 has acknowledged the whole set: that message is a delta again.",
    },
    Tour {
        row: "operation_based",
        scenario: "a_removal_waits_for_its_addition",
        title: "A removal waits for its addition",
        place: 0,
        captions: &[
            at(
                "holds that back",
                "The removal names an addition that n3 has not heard of. If n3 performed it now, it would find nothing to remove.",
            ),
            at(
                "had to wait",
                "The addition has come, and the removal follows it. All replicas agree.",
            ),
        ],
        next: "Choose the bug “delivers before the dependency”: the element stays at n3 for good.",
    },
];
