//! The tours of logical and physical clocks.

use super::{Tour, at};

pub(super) const TOURS: &[Tour] = &[
    Tour {
        row: "lamport_clock",
        scenario: "transfers_in_order",
        title: "Counting events instead of reading a clock",
        place: 0,
        captions: &[
            at(
                "Something happens at n1",
                "Each node has a counter, and adds one for each of its events. The number is the event's stamp.",
            ),
            at(
                "n1 hears of event 1 of n3",
                "A message carries its stamp. The receiver takes the greater of that and its own counter, and adds one. So a \
                 cause has a smaller stamp than its effect.",
            ),
            at(
                "Something happens at n2",
                "The reverse is not true. This event has stamp 1, and n1 is at 3 already. A smaller stamp does not mean that \
                 an event came earlier.",
            ),
        ],
        next: "Choose the bug “ignores what it hears” and press “Find a run that breaks it”: a message is received with a \
               stamp that is too small.",
    },
    Tour {
        row: "vector_clock",
        scenario: "chat_with_concurrent_lines",
        title: "Two answers that do not know of each other",
        place: 0,
        captions: &[
            at(
                "n1 says its line 1",
                "A stamp is a vector: one count for each node. It says how many events of each node the sender knows of.",
            ),
            at(
                "they are concurrent",
                "The stamp of n2's answer is greater in one entry, and the stamp of n3's in another. So neither answer was \
                 written in knowledge of the other.",
            ),
            at(
                "n1 says its line 2",
                "n1 has heard both answers. No entry of its new stamp is smaller than theirs, so every node can tell that this \
                 line comes after both.",
            ),
        ],
        next: "Play “A number cannot tell”: with one counter for a stamp, concurrent events look ordered.",
    },
    Tour {
        row: "version_vector",
        scenario: "two_clients_through_one_replica",
        title: "Which write replaces which?",
        place: 0,
        captions: &[
            at(
                "n2 writes at n1",
                "Two clients write the same key at the replica n1. Each write carries a vector that says which versions its \
                 client has read.",
            ),
            at(
                "side by side",
                "Neither client had read the other's value. The replica cannot know which one matters, so it keeps both, as \
                 siblings.",
            ),
            at(
                "That replaces",
                "n2 has read both siblings before this write, and its vector shows that. So the new value replaces both.",
            ),
        ],
        next: "Play “Lost by a plain vector”: with a simpler vector, one of two concurrent writes is lost.",
    },
    Tour {
        row: "hybrid_logical_clock",
        scenario: "the_clock_jumps_back",
        title: "The clock jumps back, the stamps do not",
        place: 0,
        captions: &[
            at(
                "the stamp is 1010+0",
                "A stamp has two parts: the latest clock reading that the node knows of, and a counter. While the clock moves \
                 forward, the counter is 0.",
            ),
            at(
                "Its clock says only 990",
                "The clock of n1 was set back. n1 keeps the reading 1010 and raises the counter, so this stamp is still \
                 greater than the last.",
            ),
            at(
                "the stamp is 1060+0",
                "The clock of n1 has passed every reading that n1 knows of. The stamp follows the clock again, and the counter \
                 returns to 0.",
            ),
        ],
        next: "Play “Physical time alone”: without the hybrid stamp, a message seems to arrive before it was sent.",
    },
    Tour {
        row: "truetime",
        scenario: "one_after_the_other",
        title: "Waiting until a timestamp is in the past",
        place: 0,
        captions: &[
            at(
                "A client begins a transaction at n1",
                "Each clock may be wrong by up to 20 ms, and the nodes know that bound. n1 adds 20 ms to its reading, so the \
                 true time is not later than the timestamp.",
            ),
            at(
                "n1 hears that n2 has a copy",
                "A majority has the write, but n1 does not commit yet. It waits until its timestamp is in the past, even if \
                 its clock is 20 ms ahead.",
            ),
            at(
                "A client begins a transaction at n2",
                "The clock of n2 is 40 ms behind the clock of n1. Because n1 has waited, this later transaction still gets the \
                 greater timestamp.",
            ),
        ],
        next: "Play “Commit wait left out”: the later transaction gets the smaller timestamp.",
    },
    Tour {
        row: "clock_sync",
        scenario: "a_server_is_asked",
        title: "Asking a server for the time",
        place: 0,
        captions: &[
            at(
                "n2 asks n1 what time it is",
                "n2 notes when it asks. The answer will be out of date when it arrives, and n2 cannot measure by how much.",
            ),
            at(
                "so n2 adds half of that",
                "n2 can measure only the round trip: 16 ms. It assumes that the way back took half. So it is wrong by at most \
                 8 ms, and here both ways were equally long.",
            ),
        ],
        next: "Play “Asymmetric delay”: one way is slow, and the error is nearly half of the round trip.",
    },
];
