//! Runs of Raft worth seeing.

use crate::scenario::{Scenario, scenarios};

pub(crate) const SCENARIOS: &[Scenario] = scenarios! {
    "a_first_election" in "seed=10&kinds=1&asks=n2@100&lasts=150&delay=5-5":
        "Three members start, n1 asks for votes and leads, and a proposal that is put to n2 is committed.";
    "the_leader_crashes" in "seed=10&kinds=1&asks=n1@100,n2@103,n3@103&lasts=1500&delay=5-5&faults=crash:n1@104+1200":
        "The leader crashes with proposals under way; another is elected, and no proposal that was sent to it or to n3 is lost.";
    "a_partitioned_server_rejoins" in "seed=10&kinds=1&asks=n1@300&lasts=1200&delay=5-5&faults=cut:n3@100+1000":
        "n3 is cut off. Before it enters a new term, it asks whether others would vote for it. So when it is back, it learns that there is a leader, and does not disrupt it.";
    "no_majority_no_progress" breaks "progress" in "kinds=1&asks=n1@100&lasts=3000&patience=0&delay=5-5&faults=cut:n1@0+3000,cut:n2@0+3000":
        "Two of three are cut off from each other and from the third: nothing is committed, and nothing can be.";
    "figure_8" in "seed=64&nodes=5&bytes=1&kinds=1&lasts=3100&delay=20-20&asks=n1@400&faults=cut:n1.n2@390+800,crash:n1@450+750,unheard:n5@1075+45,crash:n5@1120+900,cut:n4@1210+790,unheard:n1@1960+40,crash:n1@1990+1100,cut:n2@1990+1100":
        "Figure 8 of the paper. n1 brings an entry to n2 and crashes; n5 leads, and crashes with an entry of its own. n1 leads again and brings its old entry to n3, and so to a majority, but no entry of its new term. It doesn't count that; n5, which leads next, overwrites it.";
    "two_membership_changes_in_flight" in "seed=10&nodes=5&kinds=8&asks=n1.15@100,n1.19@105,n1.19@200&lasts=250&delay=5-5":
        "n1 is asked to remove n4, and then n5. Two concurrent changes might move two votes, so it refuses the second until the first is committed.";
    "a_change_before_the_first_commit" in "seed=52&nodes=4&kinds=8&delay=20-20&lasts=2300&asks=n1.14@700,n2.2@1251&faults=cut:n1@690+626,unheard:n2.n4@1236+1000":
        "n1 proposes to take n4's vote away, and no other member receives that. n2 then leads the other three. If it took n1's vote away before an entry of its own term is committed, n2 and n4 would be enough to commit that, and n1 and n3 could then elect n1. So it refuses.";
    "two_votes_move_at_once" in "seed=10&nodes=5&kinds=16&asks=n1.9@100&lasts=150&delay=5-5":
        "n4 and n5 lose their votes in one change: while both memberships are in force, everything needs both majorities.";
    "a_learner_gets_a_vote" in "seed=10&nodes=4&spare=1&kinds=8&asks=n1.12@100,n1.13@150,n1.13@1100&lasts=1150&delay=5-5":
        "n4 is added, receives the log, and may vote once it has caught up.";
    "leadership_is_handed_over" in "seed=10&kinds=5&asks=n1@100,n1.1@102&lasts=150&delay=5-5":
        "n1 is asked to hand over to n2. Once n2 has all that n1 has, n1 tells it to campaign immediately, and the others vote even though they hear from a leader.";
    "reads_ask_a_majority" in "seed=10&kinds=3&asks=n1@100,n1.1@120,n2.1@140&lasts=160&delay=5-5":
        "A read at n1, which leads, and one at n2. For each, n1 records its commit index, and confirms with a majority that it still leads.";
    "a_lease_read" in "seed=10&kinds=3&lease=10&asks=n1@100,n1.1@120,n2.1@140&lasts=160&delay=5-5":
        "With a lease the leader answers immediately.";
    "a_lease_and_clocks_that_drift" in "seed=64&kinds=3&lease=40&drift=40&delay=20-20&lasts=1700&asks=n2@1000,n1.1@1400&faults=cut:n1@700+900":
        "The leader's clock is slow, the others' are fast, by as much as the lease allows for. n1 is cut off; when n2 leads, n1's lease has long been out, and its read waits.";
    "clocks_worse_than_trusted" breaks "linearizable_reads" in "seed=64&kinds=3&lease=0&drift=40&delay=20-20&lasts=1700&asks=n2@1000,n1.1@1400&faults=cut:n1@700+900":
        "The same with a lease that assumes perfect clocks: n1 reads data from before n2's term.";
    "a_paused_leader_reads" in "seed=10&kinds=3&lease=0&delay=20-20&lasts=1800&asks=n2@1000,n1.1@1690&faults=pause:n1@700+1000":
        "n1 is paused while it holds a lease, and resumes when n2 or n3 has led for a while. A read that waited at n1 is not answered by the lease.";
};
