//! The tours of failure detectors.

use super::{Tour, at};

pub(super) const TOURS: &[Tour] = &[
    Tour {
        row: "heartbeat",
        scenario: "a_crash_is_noticed",
        title: "A silent node is suspected",
        place: 0,
        captions: &[
            at(
                "that it is alive",
                "Every 100 ms each node sends the others a heartbeat: a message that says only that it is alive.",
            ),
            at(
                "n1 has heard nothing of n2",
                "The timeout has passed without a heartbeat from n2, so n1 suspects it. That is a guess: a slow network would \
                 look the same as this crash.",
            ),
            at(
                "n1 hears n2 again",
                "A suspicion is not final. n2 is back, and one heartbeat is enough for n1 to trust it again.",
            ),
        ],
        next: "Play “Delay spike”: no node crashes, and running nodes are suspected all the same.",
    },
    Tour {
        row: "phi_accrual",
        scenario: "a_crash_is_noticed",
        title: "Suspicion that grows with silence",
        place: 0,
        captions: &[
            at(
                "n1 hears that n2 is alive",
                "Heartbeats arrive at uneven intervals. Instead of using a fixed timeout, each node learns how long the \
                 intervals are and how much they vary.",
            ),
            at(
                "n2 crashes",
                "From the intervals, n1 computes how unlikely so long a silence of a running node is. That is the level φ, and \
                 it rises while n2 is silent.",
            ),
            at(
                "n1 has heard nothing of n2",
                "φ has passed the threshold, so n1 suspects n2. If the heartbeats had been more regular, that would have \
                 happened sooner.",
            ),
        ],
        next: "Play “Slow network at noon”: the delays grow, the detector adapts, and no node is suspected.",
    },
    Tour {
        row: "swim",
        scenario: "slow_member",
        title: "A suspected member defends itself",
        place: 0,
        captions: &[
            at(
                "begins a round of its own",
                "In each round a member probes just one other. So the usual load on a member does not grow with the group.",
            ),
            at(
                "so it asks n2 to try as well",
                "n1 is paused, and does not answer n3. n3 asks n2 to probe it too. If that fails as well, n1 is only \
                 suspected, and not yet declared dead.",
            ),
            at(
                "is suspected itself",
                "News travels on the probes, so n1 learns of the suspicion. It raises its incarnation number, and its “alive” \
                 with that number overrides the suspicion.",
            ),
        ],
        next: "Play “Too slow to refute”: the pause is longer, and a running member is declared dead.",
    },
];
