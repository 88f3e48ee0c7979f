//! Tells the event loops and the APIs what a node with a full disk [still writes](quorate_multiraft::disk_pressure).

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

pub use quorate_multiraft::disk_pressure::DiskPressure;

use crate::{LocalNode, calls};

calls! {
    /// Tells a loop the state of the disk.
    SetDiskPressure(DiskPressure) -> (), urgent;
}

#[derive(Default)]
struct SparesRoot(AtomicBool);

#[derive(Default)]
struct HasDefragmented(AtomicBool);

impl LocalNode {
    /// Tells all running loops, and waits for none of them.
    pub fn set_disk_pressure(&self, pressure: DiskPressure) {
        self.state::<SparesRoot>().0.store(pressure.spares_root, Relaxed);
        self.loops().for_each(|it| drop(self.call_loop(it, SetDiskPressure(pressure))));
    }

    /// Whether a defragmentation has run since the last call. Stopped followers then get room to fetch the deletions.
    pub fn take_defragmented(&self) -> bool {
        self.state::<HasDefragmented>().0.swap(false, Relaxed)
    }

    pub(crate) fn note_defragmented(&self) {
        self.state::<HasDefragmented>().0.store(true, Relaxed);
    }

    /// Whether this node refuses the commands for root that take room.
    pub fn is_disk_full_for_root(&self) -> bool {
        self.is_disk_full() && !self.state::<SparesRoot>().0.load(Relaxed)
    }
}
