//! Raft's deliberate bugs, each with a setup in which it shows.

use crate::about::{Mutant, mutants};

/// Many faults for each second of simulated time.
const STORMY: &str = "kinds=1&crashes=12&partitions=6&requests=12&lasts=6000&loss=20";
/// Many reads and proposals, and leaders that are cut off.
const READ: &str = "kinds=3&requests=60&crashes=4&partitions=10&lasts=6000";
/// One and two votes move at the same time, among few members.
const CHANGED: &str = "kinds=25&requests=40&crashes=6&partitions=12&lasts=5000&loss=10";

/// The leader is cut off just after it has told n2 to take over, and then receives a read that its lease could answer.
const HANDED_OVER: &str = "kinds=7&lease=0&requests=0&loss=0&duplicates=0&crashes=0&partitions=0&pauses=0&delay=20-20\
    &lasts=1500&asks=n1.2@700,n2@790,n1.1@900&faults=cut:n1@725+700";
/// The leader is cut off, and the others forget in a crash which leader they have heard.
const FORGETFUL: &str = "kinds=3&lease=0&requests=0&loss=0&duplicates=0&crashes=0&partitions=0&pauses=0&delay=20-20\
    &lasts=1700&asks=n2@760,n1.1@1150&faults=cut:n1@700+900,crash:n2@705+20,crash:n3@705+20";
/// The leader is cut off, and its clock is slow.
const DRIFTING: &str = "kinds=3&lease=40&drift=40&requests=0&loss=0&duplicates=0&crashes=0&partitions=0&pauses=0\
    &delay=20-20&lasts=1700&asks=n2@1000,n1.1@1400&faults=cut:n1@700+900";
/// Leaders stand still while they hold a lease.
const PAUSED: &str =
    "kinds=3&lease=0&requests=80&crashes=4&partitions=10&pauses=10&lasts=6000&loss=0";
/// The scenario `figure_8`, with any seed.
const FIGURE_8: &str = "nodes=5&bytes=1&kinds=1&requests=0&loss=0&duplicates=0&crashes=0&partitions=0&pauses=0\
    &delay=20-20&lasts=3100&asks=n1@400&faults=cut:n1.n2@390+800,crash:n1@450+750,unheard:n5@1075+45,\
    crash:n5@1120+900,cut:n4@1210+790,unheard:n1@1960+40,crash:n1@1990+1100,cut:n2@1990+1100";
/// The scenario `a_change_before_the_first_commit`, with any seed.
const TOO_SOON: &str = "nodes=4&kinds=8&requests=0&loss=0&duplicates=0&crashes=0&partitions=0&pauses=0&delay=20-20\
    &lasts=2300&asks=n1.14@700,n2.2@1251&faults=cut:n1@690+626,unheard:n2.n4@1236+1000";

pub(crate) const MUTANTS: &[Mutant] = mutants! {
    "votes_before_durable" breaks "election_safety" in STORMY: "Sends its vote before it is on the disk.";
    "votes_by_old_majority_only" breaks "election_safety" in CHANGED:
        "Is elected, while two votes move, without the majority that is to come.";
    "yields_to_conflicts" breaks "leader_append_only" in STORMY: "Cuts its own log, as a leader, where a follower's differs.";
    "skips_log_matching" breaks "log_matching" in STORMY: "Takes entries without looking at the one before them.";
    "ignores_conflicts" breaks "log_matching" in STORMY: "Keeps an entry of its own where the leader has another.";
    "counts_older_term" breaks "leader_completeness" in FIGURE_8:
        "Commits an entry of an older term, as a leader, because a majority holds it.";
    "grants_to_shorter_logs" breaks "leader_completeness" in STORMY: "Votes for a candidate that lacks what it holds itself.";
    "acknowledges_before_durable" breaks "leader_completeness" in STORMY:
        "Says that it holds entries before they are on its disk.";
    "acknowledges_conflicts" breaks "leader_completeness" in STORMY: "Says that it holds an entry where it holds another.";
    "truncates_on_old_messages" breaks "leader_completeness" in STORMY: "Drops what follows a message, however old that is.";
    "changes_before_first_commit" breaks "leader_completeness" in TOO_SOON:
        "Changes who takes part before an entry of its own term is committed.";
    "commits_joint_by_new_majority_only" breaks "leader_completeness" in CHANGED:
        "Commits, while two votes move, without the majority that was.";
    "commits_beyond_match" breaks "state_machine_safety" in STORMY:
        "Takes the leader's commit index for entries that it may not share.";
    "serves_stale_reads" breaks "linearizable_reads" in READ:
        "Answers reads, as a leader, without asking whether it still leads.";
    "reads_before_its_term_opens" breaks "linearizable_reads" in READ:
        "Answers reads, as a new leader, before it knows what is committed.";
    "lease_without_drift" breaks "linearizable_reads" in DRIFTING:
        "Trusts its lease for as long as others have promised, whatever the clocks do.";
    "lease_survives_pause" breaks "linearizable_reads" in PAUSED: "Reads by its lease before it has looked whether that is out.";
    "keeps_lease_through_transfer" breaks "linearizable_reads" in HANDED_OVER:
        "Reads by its lease after it has told another to take over.";
    "votes_within_lease_after_restart" breaks "linearizable_reads" in FORGETFUL:
        "A member forgets in a crash that it has promised not to vote.";
    "accepts_repeated_proposals" breaks "at_most_once" in STORMY: "Appends a submission again that came twice.";
    "resubmits_without_barrier" breaks "at_most_once" in STORMY: "A member submits a proposal again before it knows the outcome.";
    "counts_learners" breaks "progress" in "nodes=5&spare=1&kinds=25&requests=40&crashes=6&partitions=8&lasts=6000&loss=10":
        "A leader waits for a majority of all members, not of the voters.";
};
