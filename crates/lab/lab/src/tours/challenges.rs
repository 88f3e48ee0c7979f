//! Tasks for the reader: to break a claim by choosing the right deliberate bug.

use super::Challenge;

/// All challenges.
pub const CHALLENGES: &[Challenge] = &[
    Challenge {
        row: "raft",
        task: "Make two leaders in one term. Which bug allows it?",
        breaks: "election_safety",
        hint: "A server has one vote in a term. What if it forgets in a crash that it has given it away?",
    },
    Challenge {
        row: "raft",
        task: "Lose a write that was committed.",
        breaks: "leader_completeness",
        hint: "What if a server votes for a candidate whose log is shorter than its own?",
    },
    Challenge {
        row: "paxos",
        task: "Make Paxos decide twice.",
        breaks: "agreement",
        hint: "A new proposer must look at what was accepted before. What if it does not?",
    },
    Challenge {
        row: "two_phase_commit",
        task: "Make one node commit what another aborts.",
        breaks: "agreement",
        hint: "A vote must outlive a crash.",
    },
    Challenge {
        row: "counters",
        task: "Count the same like twice.",
        breaks: "strong_convergence",
        hint: "A message may arrive twice. What if a merge adds?",
    },
];
