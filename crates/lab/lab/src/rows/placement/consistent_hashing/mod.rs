//! Consistent hashing on show.

use quorate_protocols::placement::consistent_hashing::Rules;
use quorate_protocols::placement::slots::Scheme;

use super::spread::{
    ARRIVAL, Hashed, Hashing, JOINING, NO_LOST_WRITE, ONE_OWNER, SLOTS, Spread, WRITES,
};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{applies, checked};
use crate::curve::{Curve, Points, Series};
use crate::harness::Broken;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) type ConsistentHashing = Hashed<Ring>;

/// What this row adds to [`Hashed`].
pub(crate) struct Ring;

const CURVES: &[Curve] = &[
    Curve {
        name: "fullest",
        what: "Virtual nodes even out the load, and a bound does so with few of them.",
        vary: "points",
        x: "virtual nodes of each member",
        values: &[1, 4, 16, 64, 256],
        measure: "fullest",
        y: "slots of the fullest of 20 members, by the average",
        lines: &[
            Series {
                label: "no bound",
                setup: "nodes=20&joining=0&slots=16384&requests=0&bound=0",
            },
            Series { label: "ε = 25 %", setup: "nodes=20&joining=0&slots=16384&requests=0" },
        ],
        seeds: 1,
        holds: the_bound_holds,
    },
    Curve {
        name: "moves",
        what: "The tighter the bound, the more slots move when a member joins. Without one, a member of n gets 1/n of them.",
        vary: "epsilon",
        x: "ε (%)",
        values: &[5, 10, 25, 50, 100],
        measure: "moved",
        y: "slots that move with one of 20 members (%)",
        lines: &[
            Series { label: "with the bound", setup: "nodes=20&joining=0&slots=16384&requests=0" },
            Series {
                label: "no bound",
                setup: "nodes=20&joining=0&slots=16384&requests=0&bound=0",
            },
        ],
        seeds: 1,
        holds: few_move,
    },
];

fn the_bound_holds(lines: &[Points]) -> Result<(), String> {
    let [free, bounded] = lines else { return Err("two lines were expected".into()) };
    if bounded.iter().any(|(_, fullest)| *fullest > 1.26) {
        return Err("a member has more than its bound".into());
    }
    if free.first().is_none_or(|(_, fullest)| *fullest < 2.0) {
        return Err("one point a member is enough".into());
    }
    Ok(())
}

fn few_move(lines: &[Points]) -> Result<(), String> {
    let [bounded, _] = lines else { return Err("two lines were expected".into()) };
    let due = |epsilon: f64| (100.0 + epsilon) / 20.0;
    match bounded.iter().find(|(epsilon, moved)| *epsilon >= 25.0 && *moved > due(*epsilon)) {
        Some((epsilon, moved)) => Err(format!("with ε = {epsilon} %, {moved} % of the slots move")),
        None => Ok(()),
    }
}

impl Hashing for Ring {
    const ABOUT: About = About {
        claims: &[
            Claim::new("load", "No member is given more than ⌈(1 + ε) · average⌉ of the slots."),
            Claim::new(
                "few_moves",
                "When one of n members joins or leaves, no more than 2 · (1 + ε)/n of the slots move. This is a rule of thumb for up to five members, and fails for many. It is judged with at least 64 slots, 16 points a member, and ε of 10 %.",
            ),
            ONE_OWNER,
            NO_LOST_WRITE,
            ARRIVAL,
        ],
        mutants: mutants! {
            "ignores_the_bound" breaks "load" in "points=4": "A slot goes to the next point of the ring, however much its member has.";
            "takes_the_remainder" breaks "few_moves": "A slot's member is its hash modulo their number.";
            "keeps_writes_in_memory" breaks "no_lost_write" in "crashes=8&requests=50": "A node does not persist a client's write.";
            "keeps_what_it_gives" breaks "one_owner": "A node goes on serving the slots that it has sent away.";
            "takes_a_parcel_again" breaks "one_owner" in "duplicates=50&delay=1-300":
                "A node accepts a late copy of slots that it has given away since.";
            "sends_once" breaks "arrival": "A node does not repeat messages without an answer.";
        },
        parameters: &[
            SLOTS,
            JOINING,
            WRITES,
            Parameter::new(
                "epsilon",
                0..=1_000,
                25,
                "how many of a hundred a member may have above the average",
            ),
            Parameter::new("bound", 0..=1, 1, "0 if a member may have any number of slots"),
            Parameter::new("points", 1..=1_024, 64, "how many points on the ring a member has"),
        ],
        scenarios: scenarios! {
            "a_node_joins" in "nodes=3&slots=12&asks=n1.1@0,n2@5&delay=10-10&lasts=200":
                "n3 becomes a member, and gets slots from n1. A write that n2 passes on comes too late at n1, and is sent to n3 later.";
            "a_node_leaves_and_crashes" in "nodes=3&slots=8&joining=0&asks=n1.2@0&delay=10-10&lasts=400&faults=crash:n2@12+100":
                "n2 is to leave, and crashes when it has sent its slots away. They are at one node each when it is back.";
            "few_slots_for_each_member" breaks "few_moves" in "nodes=20&joining=0&asks=n1.2@0&delay=10-10&lasts=100":
                "n2 leaves, and 14 of 64 slots move instead of about 3. Few moves are only an average: with so few slots for each member, many members are full, and one slot displaces the next.";
        },
        curves: CURVES,
        ..about!(Placement, "consistent_hashing", "base/placement", "consistent_hashing.rs")
    };

    const SETTINGS: &'static [&'static str] = &["", "joining=4", "epsilon=10&points=16", "nodes=3"];

    fn scheme(setup: &Setup) -> Scheme {
        let parameter = |name| setup.parameter(&Self::ABOUT, name).unsigned_abs() as u32;
        let epsilon = (parameter("bound") == 1).then(|| parameter("epsilon"));
        Scheme::Ring(Rules { replicas: 1, epsilon, points: parameter("points") })
    }

    fn judge(scheme: Scheme, before: Option<&Spread>, after: &Spread) -> Result<(), Broken> {
        let Scheme::Ring(Rules { epsilon: Some(epsilon), points, .. }) = scheme else {
            for claim in ["load", "few_moves"] {
                applies(claim, false, "With bound=0 the load has no bound.");
            }
            return Ok(());
        };
        checked("load");
        let (slots, count) = (after.owners.len(), after.members.len());
        let allowed =
            |share: usize, of: usize| (slots * share * (100 + epsilon as usize)).div_ceil(100 * of);
        let fullest = after.fullest();
        if fullest > allowed(1, count) {
            let what = format!("one of {count} members has {fullest} of {slots} slots");
            return Err(Broken::new("load", what));
        }
        let Some(before) = before else { return Ok(()) };
        let (moved, count) = (before.moved(after).count(), count.max(before.members.len()));
        let is_claimed = slots >= 64 && points >= 16 && epsilon >= 10;
        checked("few_moves");
        if applies("few_moves", is_claimed, "There are too few slots or points, or ε is too small.")
            && moved > allowed(2, count)
        {
            let what = format!("{moved} of {slots} slots move with one of {count} members");
            return Err(Broken::new("few_moves", what));
        }
        Ok(())
    }
}
