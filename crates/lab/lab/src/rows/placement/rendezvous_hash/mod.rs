//! Rendezvous hashing and jump hash on show, beside the ring.

use quorate_core::NodeId;
use quorate_protocols::placement::consistent_hashing::Rules;
use quorate_protocols::placement::slots::Scheme;

use super::spread::{
    ARRIVAL, Hashed, Hashing, JOINING, NO_LOST_WRITE, ONE_OWNER, SLOTS, Spread, WRITES,
};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked;
use crate::curve::{Curve, Points, Series};
use crate::harness::Broken;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) type RendezvousHash = Hashed<Rendezvous>;

/// What this row adds to [`Hashed`].
pub(crate) struct Rendezvous;

/// The ways to find a node for a slot that are compared.
const LINES: &[Series] = &[
    Series { label: "rendezvous", setup: "joining=0&slots=16384&requests=0&scheme=0" },
    Series { label: "jump", setup: "joining=0&slots=16384&requests=0&scheme=1" },
    Series { label: "ring", setup: "joining=0&slots=16384&requests=0&scheme=2" },
    Series { label: "ring with a bound", setup: "joining=0&slots=16384&requests=0&scheme=3" },
    Series { label: "remainder", setup: "joining=0&slots=16384&requests=0&scheme=4" },
];

const CURVES: &[Curve] = &[
    Curve {
        name: "balance",
        what: "Without a ring, slots spread as evenly as random assignment does: the fullest of many members has a little more than the average.",
        vary: "nodes",
        x: "members",
        values: &[4, 8, 16, 32, 64],
        measure: "fullest",
        y: "slots of the fullest member, by the average",
        lines: LINES,
        seeds: 1,
        holds: chance_is_fairer_than_a_ring,
    },
    Curve {
        name: "moves",
        what: "What moves when any member leaves. With rendezvous hashing, only that member's slots move; with jump hash it is half of all slots, since members after it change places, and with a remainder nearly all.",
        vary: "nodes",
        x: "members",
        values: &[4, 8, 16, 32, 64],
        measure: "moved",
        y: "slots that move with one member (%)",
        lines: LINES,
        seeds: 1,
        holds: nothing_moves_for_nothing,
    },
];

fn chance_is_fairer_than_a_ring(lines: &[Points]) -> Result<(), String> {
    let [rendezvous, jump, ring, ..] = lines else { return Err("a line is missing".into()) };
    let last = |line: &Points| line.last().map_or(0.0, |(_, fullest)| *fullest);
    let is_fair = last(rendezvous) < last(ring) && last(jump) < last(ring);
    if is_fair { Ok(()) } else { Err("the ring of 64 points a member is fairer".into()) }
}

fn nothing_moves_for_nothing(lines: &[Points]) -> Result<(), String> {
    let [rendezvous, jump, _, _, remainder] = lines else { return Err("a line is missing".into()) };
    if remainder.iter().any(|(_, moved)| *moved < 70.0) {
        return Err("the remainder moves few slots".into());
    }
    if rendezvous.iter().any(|(members, moved)| (moved - 100.0 / members).abs() > 0.01) {
        return Err("rendezvous hashing moves more than what the member had".into());
    }
    let is_costly = rendezvous.iter().zip(jump).all(|(one, other)| other.1 > 1.5 * one.1);
    if is_costly { Ok(()) } else { Err("jump hash does not mind who leaves".into()) }
}

impl Hashing for Rendezvous {
    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "minimal_disruption",
                "A join moves slots to the new member alone, and a departure only those of the member that left.",
            ),
            ONE_OWNER,
            NO_LOST_WRITE,
            ARRIVAL,
        ],
        mutants: mutants! {
            "takes_the_remainder" breaks "minimal_disruption": "A slot's member is its hash modulo their number.";
            "keeps_what_it_gives" breaks "one_owner": "A node goes on serving the slots that it has sent away.";
            "keeps_writes_in_memory" breaks "no_lost_write" in "crashes=8&requests=50": "A node does not persist a client's write.";
            "takes_a_parcel_again" breaks "no_lost_write" in "duplicates=50&delay=1-300&requests=50&slots=2":
                "A node accepts a late copy of slots that have been written to since.";
            "sends_once" breaks "arrival": "A node does not repeat messages without an answer.";
        },
        parameters: &[
            SLOTS,
            JOINING,
            WRITES,
            Parameter::new(
                "scheme",
                0..=4,
                0,
                "0 for rendezvous hashing, 1 for jump hash, 2 for a ring, 3 for one with ε = 25 %, 4 for the remainder",
            ),
        ],
        scenarios: scenarios! {
            "a_node_joins" in "nodes=3&slots=8&asks=n1.1@0&delay=10-10&lasts=100":
                "n3 becomes a member. Each of the others gives it some slots, and keeps the rest.";
            "jump_when_the_last_joins" in "nodes=3&slots=8&scheme=1&asks=n1.1@0&delay=10-10&lasts=100":
                "Jump hash does the same if the new member is the last by name.";
            "jump_when_one_in_the_middle_leaves" breaks "minimal_disruption" in "nodes=3&slots=8&scheme=1&joining=0&asks=n1.2@0&delay=10-10&lasts=100":
                "With jump hash, n3 takes the place of n2 when that leaves. Slots move from n3 to n1, though both stay.";
        },
        curves: CURVES,
        ..about!(Placement, "rendezvous_hash", "placement/rendezvous_hash.rs")
    };

    const SETTINGS: &'static [&'static str] = &["", "joining=4", "nodes=3&slots=4"];

    fn scheme(setup: &Setup) -> Scheme {
        let ring = |epsilon| Scheme::Ring(Rules { replicas: 1, epsilon, points: 64 });
        match setup.parameter(&Self::ABOUT, "scheme") {
            0 => Scheme::Rendezvous,
            1 => Scheme::Jump,
            2 => ring(None),
            3 => ring(Some(25)),
            _ => Scheme::Remainder,
        }
    }

    fn judge(_: Scheme, before: Option<&Spread>, after: &Spread) -> Result<(), Broken> {
        let Some(before) = before else { return Ok(()) };
        checked("minimal_disruption");
        let stays = |node: &NodeId| before.members.contains(node) && after.members.contains(node);
        match before.moved(after).find(|(from, to)| stays(from) && stays(to)) {
            Some((from, to)) => {
                let what = format!("a slot moves from {from} to {to}, and both stay");
                Err(Broken::new("minimal_disruption", what))
            }
            None => Ok(()),
        }
    }
}
