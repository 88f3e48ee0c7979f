//! The tours of consensus, and of its limits.

use super::{Tour, at};

pub(super) const TOURS: &[Tour] = &[
    Tour {
        row: "raft",
        scenario: "a_first_election",
        title: "Raft elects a leader",
        place: 1,
        captions: &[
            at(
                "hears no leader",
                "Three servers keep the same log, a list of requests. One leads for a term, a numbered period, and decides \
                 their order. Each waits a random time, so that one asks for votes first. That is n1.",
            ),
            at(
                "binds it to nothing",
                "n1 begins with a poll, the pre-vote. A server that still hears a leader answers no. So a server that has \
                 only lost its own link cannot start an election against a leader that works.",
            ),
            at(
                "So it enters term",
                "Now the election begins, and with it term 1. Each election has a new term, and a term has at most one leader. \
                 If n1 gets no majority in time, it tries again.",
            ),
            at(
                "votes for n1",
                "A server votes only if the candidate's log is not behind its own, so that the new leader lacks nothing \
                 important. Then it draws a new random wait, to give the candidate time.",
            ),
            at(
                "a majority, so it leads",
                "With its own vote n1 has two of three: a majority. Each server has one vote in a term, so no other can get a \
                 majority in this term.",
            ),
            at(
                "n1 leads already",
                "A new leader may find older entries, and cannot tell which are committed: final. So it always adds an empty \
                 one, the dash in its log. Once a majority holds that, all before it are committed too.",
            ),
            at(
                "which leads term 1",
                "The leader sends an “Append” every 50 ms as its heartbeat. Each restarts a follower's timeout of 500 ms. If \
                 that runs out, the follower draws a random wait again, and then stands for election.",
            ),
            at(
                "commits it",
                "An entry of the leader's own term that a majority holds is committed. Any later leader needs \
                 votes from a majority, and one of those voters has the entry. So it will never be lost.",
            ),
        ],
        next: "Now the leader takes requests of clients, such as v1. Press it and crash it. Who leads next, and in which term?",
    },
    Tour {
        row: "raft",
        scenario: "the_leader_crashes",
        title: "Raft copies a log, and loses its leader",
        place: 2,
        captions: &[
            at(
                "appends entry 2",
                "A client asks for something. The leader writes it into its log and sends it to the followers. Until a \
                 majority has it, it counts for nothing.",
            ),
            at(
                "crashes",
                "The leader crashes while it sends v1, which reaches n3 but not n2. They do not know of the crash. They only \
                 hear nothing.",
            ),
            at(
                "would not vote for n2",
                "n2 is refused: its log lacks v1, which n3 has. n3 cannot know whether n1 has committed v1 and told a client so. \
                 That is why a server never votes for a log that is behind its own.",
            ),
            at(
                "a majority, so it leads",
                "A new leader, for a new numbered period: term 2. Only a server with all committed entries can get a majority. \
                 Its empty entry will commit v1 too, which n1 left unfinished.",
            ),
        ],
        next: "Choose the bug “grants to shorter logs” and look for a seed that breaks it: now a server that lacks entries can lead.",
    },
    Tour {
        row: "paxos",
        scenario: "two_proposers_one_value",
        title: "Paxos decides one value of two",
        place: 3,
        captions: &[
            at(
                "It begins ballot",
                "Two clients want different values. Each proposer first asks for promises, under a number that is its own: \
                 a ballot.",
            ),
            at(
                "A majority has promised",
                "With promises from a majority, nothing can be decided in an earlier ballot any more. If one of them has \
                 accepted a value already, that value may be decided, and the proposer must take it over.",
            ),
            at(
                "so it is decided",
                "A majority has accepted the same value in the same ballot. Whatever happens now, no other can be decided.",
            ),
        ],
        next: "Choose the bug “ignores what was accepted”, and look for a seed that breaks it: Paxos decides twice.",
    },
    Tour {
        row: "raft",
        scenario: "figure_8",
        title: "Figure 8: why a majority is not always enough",
        place: 0,
        captions: &[
            at(
                "appends entry",
                "Figure 8 of the Raft paper. Watch the colours in the logs: each is a term, the numbered period of one leader.",
            ),
            at(
                "crashes",
                "n1 crashes when only n2 has its entry. Another server can lead now, and write something else at the same place.",
            ),
        ],
        next: "The bug “counts older term” commits such an entry too early. Switch it on, and see it being lost.",
    },
    Tour {
        row: "raft",
        scenario: "no_majority_no_progress",
        title: "Without a majority, nothing moves",
        place: 0,
        captions: &[at(
            "cut off from all others",
            "No two of the three servers can talk. Each could decide alone, and then there would be three truths. Raft waits instead.",
        )],
        next: "Connect one of them again: press it, or make the cut shorter in the settings.",
    },
    Tour {
        row: "paxos",
        scenario: "duelling_proposers",
        title: "Two proposers that never let each other finish",
        place: 0,
        captions: &[at(
            "refuses ballot",
            "Each proposer overtakes the other before it has finished. Nothing wrong is ever decided, and nothing right either.",
        )],
        next: "Let a proposer that was overtaken wait first: it is in the settings.",
    },
    Tour {
        row: "two_generals",
        scenario: "the_last_messenger",
        title: "The last messenger is never confirmed",
        place: 0,
        captions: &[
            at(
                "sends the first messenger",
                "Two generals win only if both attack. Their plan has three messengers, and a general attacks if all that were \
                 meant for him have come.",
            ),
            at(
                "Messenger 2 reaches n1",
                "n1 has all its messengers, so it will attack. It sends the third, who is caught. For n1 that looks exactly as \
                 if he had arrived.",
            ),
        ],
        next: "Play “One more messenger”: a longer plan only moves the doubt to the other general.",
    },
    Tour {
        row: "flp",
        scenario: "the_scheduler_as_adversary",
        title: "No crash, no loss, and no decision",
        place: 0,
        captions: &[
            at(
                "A client proposes 1 to n3",
                "Two nodes start with 0, and one with 1. Any node might crash, so each goes on when it has two reports of \
                 three.",
            ),
            at(
                "No value has more than half",
                "The scheduler chooses only the order of messages. It lets each node see a 0 and a 1 first. The third report \
                 arrives too late to count.",
            ),
            at(
                "begins round 2",
                "The nodes follow a fixed rule, so the scheduler can do the same in every round. Each deterministic consensus \
                 protocol that tolerates a crash has an endless run.",
            ),
        ],
        next: "Play “A scheduler that means no harm”: the same inputs in another order, and all decide.",
    },
    Tour {
        row: "multi_paxos",
        scenario: "a_new_leader_finishes_what_the_old_began",
        title: "A new leader finishes what the old one began",
        place: 0,
        captions: &[
            at(
                "so n1 leads",
                "Commands get numbered slots, and Paxos chooses one command for each slot. A leader collects promises only \
                 once, for all slots.",
            ),
            at(
                "n3 accepts c1 for slot 1",
                "n1 has crashed, but its proposal has reached n3. So c1 may be chosen for slot 1 already, and no running node \
                 can tell.",
            ),
            at(
                "so n3 leads",
                "n3 wanted slot 1 for c2. But a new leader must first propose what its majority has accepted before. So c1 \
                 keeps slot 1, and c2 gets slot 2.",
            ),
        ],
        next: "Choose the bug “skips adopted values” and press “Find a run that breaks it”: one slot gets two commands.",
    },
    Tour {
        row: "flexible_paxos",
        scenario: "a_row_of_three_decides",
        title: "Three nodes of nine decide",
        place: 0,
        captions: &[
            at(
                "It begins ballot",
                "The nine nodes form a grid of three by three. Phase 1 needs promises from a whole column, and phase 2 needs a \
                 whole row to accept.",
            ),
            at(
                "n9 crashes",
                "Six of nine nodes are down, so there is no majority. But n1 has the promises of a column already, and the row \
                 n1, n2, n3 is up.",
            ),
            at(
                "so it is decided",
                "One row is enough. Every column crosses this row, so any later proposer learns of the value in its phase 1.",
            ),
        ],
        next: "Play “Rows on either side”: if the quorums of the two phases need not meet, two values are decided.",
    },
    Tour {
        row: "epaxos",
        scenario: "nothing_interferes",
        title: "Two commands, two leaders, one round trip",
        place: 0,
        captions: &[
            at(
                "A client asks n3",
                "Each replica leads the commands of its own clients. These two commands have different keys, so their order \
                 does not matter.",
            ),
            at(
                "tells n3 which commands",
                "A replica answers with the commands it knows that interfere with the new one: its dependencies. Here there \
                 are none.",
            ),
            at(
                "after a single round",
                "All replicas that were asked name the same dependencies. So the command is committed after one round trip: \
                 the fast path.",
            ),
        ],
        next: "Play “Two clients interfere”: both commands have the same key, and each needs a second round trip.",
    },
    Tour {
        row: "viewstamped_replication",
        scenario: "view_change_during_recovery",
        title: "A log that survives without a disk",
        place: 0,
        captions: &[
            at(
                "so n1 executes it",
                "A view is a numbered period with one primary. The primary executes a request when a majority has it. The logs \
                 are in memory only.",
            ),
            at(
                "n1 is back",
                "n3 and the primary n1 have crashed and lost their logs. They must not vote until they have recovered, and for \
                 that they need a working primary.",
            ),
            at(
                "n2 is at work again",
                "The three others are a majority, and begin view 1 with n2 as its primary. Their logs have the request, so n3 \
                 and n1 can recover it.",
            ),
        ],
        next: "Play “A majority forgets”: if most replicas lose their memory at once, the group stops.",
    },
    Tour {
        row: "zab",
        scenario: "the_leader_dies_between_propose_and_commit",
        title: "The next leader delivers the last proposal",
        place: 0,
        captions: &[
            at(
                "so n1 leads",
                "An epoch is a numbered period with one leader. Before it proposes anything, the leader makes sure that a \
                 majority has the same log.",
            ),
            at(
                "n1 crashes",
                "n2 and n3 have c1 in their logs. They cannot know whether n1 has committed it and told its client.",
            ),
            at(
                "n2 has the promise of n3",
                "So the next leader takes the newest log of a majority, with c1 in it. It delivers c1 as soon as a majority \
                 has taken over that log.",
            ),
        ],
        next: "Play “A lone proposal is forgotten”: a proposal that only the old leader has is dropped.",
    },
    Tour {
        row: "ben_or",
        scenario: "the_schedule_that_blocks_flp",
        title: "Coins beat a hostile scheduler",
        place: 0,
        captions: &[
            at(
                "No value has more than half",
                "Each node goes on with two reports of three. A hostile scheduler lets it see a 0 and a 1 first, so no node \
                 finds a majority.",
            ),
            at(
                "begins round 2",
                "No value was proposed, so each node tosses a coin for its next value. While the coins differ, the scheduler \
                 can do the same again.",
            ),
            at(
                "More than half of all nodes report 1",
                "For round 7 all three coins show 1. Now any two reports agree, and no order of messages can prevent the \
                 decision.",
            ),
        ],
        next: "Play “All propose the same”: one round is enough, and no coin is tossed.",
    },
];
