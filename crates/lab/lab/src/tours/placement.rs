//! The tours of the ways to assign keys to nodes.

use super::{Tour, at};

pub(super) const TOURS: &[Tour] = &[
    Tour {
        row: "consistent_hashing",
        scenario: "a_node_joins",
        title: "A node joins, and most slots stay",
        place: 0,
        captions: &[
            at(
                "n3 is to be a member",
                "Keys are grouped into slots. Slots and members are hashed onto a ring, and a slot belongs to the next member \
                 on it that has room.",
            ),
            at(
                "n2 learns that the members are",
                "Each node computes the owners from the list of members alone. Five of the twelve slots move, all of them to \
                 n3.",
            ),
            at(
                "which is not there",
                "n2 sent this write before it knew of n3. n1 has given the slot away and must not write it, so n2 will try \
                 again at n3.",
            ),
        ],
        next: "Choose the bug “takes the remainder” and press “Find a run that breaks it”: with the hash modulo the number of \
               members, too many slots move.",
    },
    Tour {
        row: "rendezvous_hash",
        scenario: "a_node_joins",
        title: "The highest score gets the slot",
        place: 0,
        captions: &[
            at(
                "n3 is to be a member",
                "Keys are grouped into slots. Each member has a score for each slot, a hash of both names. The member with the \
                 highest score owns the slot.",
            ),
            at(
                "n2 learns that the members are",
                "The scores of n1 and n2 have not changed. So a slot moves only if n3 beats both, and never between n1 and n2. \
                 Here two of eight move.",
            ),
        ],
        next: "Choose the bug “takes the remainder”: slots also move between the old members.",
    },
    Tour {
        row: "range_partitioning",
        scenario: "a_split_and_a_move_during_writes",
        title: "A range is split and moved during writes",
        place: 0,
        captions: &[
            at(
                "cuts its range in two",
                "A node serves ranges of neighbouring keys. A split moves no data: n1 has both halves, and can now move each \
                 by itself.",
            ),
            at(
                "From now on n1 does not serve",
                "n1 stops serving the upper half before it sends it. For a moment no node serves these keys, but two nodes \
                 never do.",
            ),
            at(
                "the key has moved",
                "n2 had passed a write on to n1, where it came too late. n1 has named the new owner, n2 itself, and so the \
                 write is made there.",
            ),
        ],
        next: "Play “The receiver is down”: n1 cannot take the range back, and no node serves it.",
    },
    Tour {
        row: "chord",
        scenario: "two_leave_in_a_row",
        title: "A ring closes a gap",
        place: 0,
        captions: &[
            at(
                "leaves, and tells no other node",
                "Each member lists its next three successors. Two neighbours leave, and n2 still points to both.",
            ),
            at(
                "n2 takes n4 for dead",
                "n2 goes down its list. The third entry is alive, so the ring was never broken.",
            ),
            at(
                "n5 takes n2 for its predecessor",
                "n5 has checked that its old predecessor is gone. The nodes before n2 get the news when they next copy a \
                 list.",
            ),
        ],
        next: "Play “Three leave in a row”: n2 has no live successor left.",
    },
    Tour {
        row: "kademlia",
        scenario: "a_lookup_closes_in",
        title: "A lookup closes in on a key",
        place: 0,
        captions: &[
            at(
                "n1 begins a lookup",
                "The key is the identifier of n11, which n1 does not know. n1 asks the contact whose identifier has the \
                 smallest XOR with the key.",
            ),
            at(
                "n1 hears of n11",
                "A node knows few of the nodes far from it, and most of those near it. So each answer leads closer to the \
                 key.",
            ),
            at(
                "the lookup ends",
                "The two closest nodes have answered, and know none that is closer.",
            ),
        ],
        next: "Play “A third has left”: the lookup goes around the nodes that do not answer.",
    },
    Tour {
        row: "secondary_indexes",
        scenario: "a_query_waits_for_the_lock",
        title: "A row and its index change together",
        place: 0,
        captions: &[
            at(
                "n1 is to make k1 Blue",
                "The row k1 is at n1. The index has red rows at n2 and blue rows at n3. So this write concerns three nodes.",
            ),
            at(
                "so the query of n3 waits",
                "n2 cannot know whether k1 is still red. Either answer could be wrong, so it gives none.",
            ),
            at(
                "n2 removes k1 from Red",
                "The row has changed while both entries were locked. Now the query gets its answer.",
            ),
        ],
        next: "Play “A confirmed write is missed”: an asynchronous index does not wait, and is wrong for a time.",
    },
];
