//! The tours of broadcast, gossip and anti-entropy.

use super::{Tour, at};

pub(super) const TOURS: &[Tour] = &[
    Tour {
        row: "reliable_broadcast",
        scenario: "the_sender_dies_half_way",
        title: "The sender dies, and its message still arrives",
        place: 0,
        captions: &[
            at(
                "A client has n1 say a line",
                "n1 sends a line to all, but n3 is cut off. To deliver a line means to hand it to the application.",
            ),
            at(
                "n1 crashes",
                "Only n2 has received the line, and the sender is gone. If only senders sent, n2 and n3 would disagree from \
                 now on.",
            ),
            at(
                "n3 delivers",
                "Each node passes on what it delivers, until it knows that all have it. So n3 gets the line from n2.",
            ),
        ],
        next: "Choose the bug “does not relay”: n3 does not get the line while n1 is down.",
    },
    Tour {
        row: "fifo_broadcast",
        scenario: "the_second_overtakes_the_first",
        title: "The second line waits for the first",
        place: 0,
        captions: &[
            at(
                "A client has n1 say a line",
                "n1 numbers its lines. n3 is cut off, and misses the first.",
            ),
            at(
                "holds it back",
                "n3 gets line 2 of n1, and the number shows that line 1 is missing. n3 keeps line 2, but does not deliver it \
                 to the application yet.",
            ),
            at(
                "nothing is missing any more",
                "Line 1 was sent again. n3 delivers both lines, in the order in which n1 said them.",
            ),
        ],
        next: "Play “A reply seen before its question”: FIFO order says nothing about lines of different senders.",
    },
    Tour {
        row: "causal_broadcast",
        scenario: "a_reply_waits_for_its_question",
        title: "A reply waits for its question",
        place: 0,
        captions: &[
            at(
                "A client has n2 say a line",
                "n3 has missed the question of n1. Now n2 replies, and the reply carries a vector that says which lines n2 had \
                 delivered.",
            ),
            at(
                "holds it back",
                "The vector shows n3 that the reply follows a line of n1 that n3 lacks. So n3 does not deliver the reply to \
                 the application yet.",
            ),
            at(
                "nothing is missing any more",
                "The question was sent again. n3 delivers it first and then the reply: the cause before its effect.",
            ),
        ],
        next: "Choose the bug “delivers before the dependency”: n3 sees the reply before the question.",
    },
    Tour {
        row: "total_order_broadcast",
        scenario: "two_speak_at_once",
        title: "Two speak at once, and all hear one order",
        place: 0,
        captions: &[
            at(
                "A client has n3 say a line",
                "n2 and n3 speak at the same time. Each has its own line first, so the order of arrival differs from node to \
                 node.",
            ),
            at(
                "n1 delivers",
                "n1 is the sequencer. It gives each line the next place as the line arrives, and tells all nodes.",
            ),
            at(
                "n3 delivers the question of n2",
                "n3 has waited for the sequencer, even with its own line. It delivers the line of n2 first, as all nodes do.",
            ),
        ],
        next: "Play “No sequencer no order”: while the sequencer is down, no node can deliver.",
    },
    Tour {
        row: "bracha_broadcast",
        scenario: "equivocating_sender",
        title: "The sender lies, and the others still agree",
        place: 0,
        captions: &[
            at(
                "n1 lies",
                "The sender tells n2 and n3 the value 1, and n4 the value 2. No node trusts it: each echoes to all what it was \
                 told.",
            ),
            at(
                "n3 is ready to deliver it",
                "Three of four nodes have echoed 1. An honest node echoes only once, so with one liar no other value can get \
                 three echoes.",
            ),
            at(
                "n4 delivers 1",
                "n4 was told 2. But two nodes are ready for 1, and at least one of them is honest. So n4 joins them, and with \
                 three ready it delivers 1 too.",
            ),
        ],
        next: "Play “Two liars among four”: four nodes can tolerate only one liar.",
    },
    Tour {
        row: "gossip",
        scenario: "a_rumour_among_eight",
        title: "A rumour spreads without a plan",
        place: 0,
        captions: &[
            at(
                "A rumour starts at n1",
                "In each round, every node that knows the rumour tells one other node, chosen at random.",
            ),
            at(
                "n6 hears the rumour",
                "At first most calls reach a node that has not heard it, so the number that know can double in a round. After \
                 three rounds, six of eight know.",
            ),
            at(
                "n7 hears the rumour",
                "Only n8 is left. Now most calls are wasted on nodes that know already, and it takes two more rounds until one \
                 reaches n8.",
            ),
        ],
        next: "Play “Push and pull among eight”: nodes that have not heard the rumour ask for it.",
    },
    Tour {
        row: "merkle_anti_entropy",
        scenario: "one_key_of_many_differs",
        title: "Finding one key among 65,536",
        place: 0,
        captions: &[
            at(
                "the digest of all that it has",
                "Each replica has a tree of hashes: a leaf covers one key, and a parent covers its two children. If the roots \
                 are equal, there is nothing to repair.",
            ),
            at(
                "compares one level below",
                "The roots differ. Each step compares two halves, and goes on only in the half whose hashes differ.",
            ),
            at(
                "has found the keys that differ",
                "Sixteen halvings lead to one key of 65,536. Only that key and its value are sent.",
            ),
        ],
        next: "Choose the bug “descends everywhere”: the replicas also compare the parts that are equal.",
    },
];
