//! The catalogue: every row, family by family.

use crate::about::Family;
use crate::names;
use crate::refusal::{Refusal, nearest};
use crate::row::Row;
use crate::rows::{
    bft, broadcast, clock, consensus, coordination, crdt, detector, placement, replication,
    snapshot, system, transaction,
};

/// Every row, in the order of the catalogue.
pub fn rows() -> impl Iterator<Item = &'static dyn Row> {
    FAMILIES.iter().flat_map(|(_, rows)| rows.iter().copied())
}

/// The families, each with its rows. Not a constant: each crate that uses one compiles all that it refers to.
pub static FAMILIES: &[(Family, &[&dyn Row])] = &[
    (Family::Clock, clock::ROWS),
    (Family::Broadcast, broadcast::ROWS),
    (Family::Coordination, coordination::ROWS),
    (Family::Detector, detector::ROWS),
    (Family::Consensus, consensus::ROWS),
    (Family::Bft, bft::ROWS),
    (Family::Replication, replication::ROWS),
    (Family::Transaction, transaction::ROWS),
    (Family::Crdt, crdt::ROWS),
    (Family::Placement, placement::ROWS),
    (Family::Snapshot, snapshot::ROWS),
    (Family::System, system::ROWS),
];

/// The row of that name, or the only one that is also [called](names::called) so.
pub fn row(name: &str) -> Result<&'static dyn Row, Refusal> {
    match names::called(name).as_slice() {
        [row] => Ok(*row),
        [] => Err(Refusal::Row {
            name: name.to_owned(),
            hint: nearest(name, rows().map(|row| row.about().name)).without_all(),
        }),
        several => {
            let names: Vec<&str> = several.iter().map(|row| row.about().name).collect();
            Err(Refusal::Bound(format!(
                "{name:?} fits several protocols; choose one of {}",
                names.join(", ")
            )))
        }
    }
}
