//! The tours of elections, locks and barriers.

use super::{Tour, at};

pub(super) const TOURS: &[Tour] = &[
    Tour {
        row: "bully_election",
        scenario: "the_lowest_asks",
        title: "The highest name wins",
        place: 0,
        captions: &[
            at(
                "A client asks n1 for an election",
                "The running node with the highest name is to lead. n1 asks all higher nodes, and would lead only if none of \
                 them answered in time.",
            ),
            at(
                "No name is higher than its own",
                "n4 has no higher node to ask. It announces to all that it leads.",
            ),
            at(
                "n1 gives way",
                "One answer from a higher node is enough: n1 stops, and waits to hear who has won.",
            ),
        ],
        next: "Play “Split brain”: a leader that is cut off looks dead, and then there are two.",
    },
    Tour {
        row: "ring_election",
        scenario: "names_rise_along_the_ring",
        title: "The highest name goes round the ring",
        place: 0,
        captions: &[
            at(
                "A client asks n1 for an election",
                "Each node knows only the next one in the ring. n1 sends its own name as a candidate.",
            ),
            at(
                "n2 has a higher name than n1",
                "A node passes on a name that is higher than its own, and drops a lower one. So only the highest name can go \
                 all the way round.",
            ),
            at(
                "has come all the way round",
                "n4 gets its own name back, so no node is higher. A second round tells the others.",
            ),
        ],
        next: "Play “A gap in the ring”: with one dead node, no name gets round.",
    },
    Tour {
        row: "central_mutex",
        scenario: "one_after_the_other",
        title: "A coordinator admits one at a time",
        place: 0,
        captions: &[
            at(
                "n2 asks n1 to enter",
                "Only one node at a time may be inside, for example to change a shared file. The coordinator n1 remembers \
                 which node that is.",
            ),
            at(
                "It has to wait",
                "n2 has been admitted, so n1 puts n3 in a queue and does not answer yet.",
            ),
            at(
                "lets n3 in",
                "n2 has left, and the first in the queue is next. Each visit costs three messages: request, permission and \
                 release.",
            ),
        ],
        next: "Play “The coordinator forgets”: after a crash of n1, two nodes are inside.",
    },
    Tour {
        row: "ricart_agrawala",
        scenario: "two_at_one_time",
        title: "Taking turns without a coordinator",
        place: 0,
        captions: &[
            at(
                "n3 wants to enter",
                "Only one node at a time may be inside. A node enters when all others have agreed. n1 and n3 ask at the same \
                 logical time.",
            ),
            at(
                "The lower name goes first",
                "All nodes order requests by the same rule: the earlier stamp, and then the lower name. So n3 has agreed, and \
                 n1 holds back its answer.",
            ),
            at(
                "n1 leaves",
                "Now n1 sends the answer that it held back. It is the last one that n3 needs.",
            ),
        ],
        next: "Choose the bug “knows no names”: with equal stamps, each waits for the other.",
    },
    Tour {
        row: "token_ring",
        scenario: "once_round",
        title: "Only the holder of the token may enter",
        place: 0,
        captions: &[
            at(
                "n1 makes a token",
                "One token goes round the ring, and only its holder may enter. While there is just one token, two nodes cannot \
                 be inside together.",
            ),
            at(
                "n2 has the token",
                "n3 wanted to enter before n2 did. But the token reaches n2 first: the ring sets the order.",
            ),
            at(
                "n2 leaves",
                "n2 has kept the token while it was inside. Now it passes it on, and n3 has its turn.",
            ),
        ],
        next: "Play “A late token”: a token is taken for lost and replaced, and two nodes are inside.",
    },
    Tour {
        row: "lease_lock",
        scenario: "paused_beyond_its_lease",
        title: "The store refuses an expired lease",
        place: 0,
        captions: &[
            at(
                "n3 stands still",
                "n3 holds the lock by lease 1, for a limited time. It is paused just before it writes, as in a long garbage \
                 collection.",
            ),
            at(
                "shows lease 2",
                "Lease 1 has expired, and n4 has the lock. The store n2 remembers the highest lease number that it has seen: \
                 the fencing token.",
            ),
            at(
                "n2 refuses what n3 sends",
                "n3 has resumed and sent its write under lease 1. The lock service could not prevent that. The store does, by \
                 comparing the numbers.",
            ),
        ],
        next: "Play “A store without fencing”: the late write of n3 overwrites the write of n4.",
    },
    Tour {
        row: "redlock",
        scenario: "a_client_stands_still",
        title: "A majority of locks, and two clients inside",
        place: 0,
        captions: &[
            at(
                "so it enters",
                "A client holds the lock when a majority of the servers have locked for it. Each lock expires, so that a dead \
                 client cannot block the others.",
            ),
            at(
                "n4 stands still",
                "n4 is paused while it is inside. The servers cannot tell that from a crash.",
            ),
            at(
                "The lock at n1 runs out",
                "The locks expire while n4 is still inside. Now n5 can get a majority too, and there is no fencing token that \
                 would stop n4 later.",
            ),
        ],
        next: "Open “Lease lock with fencing”: there the store refuses the client that was paused.",
    },
    Tour {
        row: "barrier",
        scenario: "all_come",
        title: "All start together, and all end together",
        place: 0,
        captions: &[
            at(
                "n2 comes to the entry",
                "Three members are to work in step. Each reports to n1 when it arrives, and waits.",
            ),
            at(
                "is the last to come to the entry",
                "n1 has counted all three, and only now lets them start. The slowest member sets the pace.",
            ),
            at(
                "waits at the exit",
                "The exit is a second barrier. n4 is done first, but may not leave until all are done.",
            ),
        ],
        next: "Play “One does not come”: the wait ends with a timeout, and all members are told.",
    },
];
