//! Flexible Paxos in plain sentences: those of Paxos, with quorums that need be no majorities.

use quorate_protocols::consensus::paxos::Paxos;

use crate::portrayal::{Moved, Portrayal};
use crate::rows::consensus::paxos::portrayal as paxos;

pub(super) const PORTRAYAL: Portrayal<Paxos> = Portrayal { tell, ..paxos::PORTRAYAL };

fn tell(moved: &Moved<'_, Paxos>) -> Option<String> {
    let told = (paxos::PORTRAYAL.tell)(moved)?;
    let told = told.replace("A majority has promised", "A quorum of phase 1 has promised");
    Some(told.replace("A majority has accepted", "A quorum of phase 2 has accepted"))
}
