//! The log and the data directory on a simulated disk. The tests are one program, so that what they share is compiled once.

mod blobs;
mod corruption;
mod crash_mutants;
mod crashes;
mod full_disk;
mod lost_pages;
mod memory_disk;
mod pending;
mod restoring;
mod set_aside;
mod wiping;
