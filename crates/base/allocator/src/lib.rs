//! Makes mimalloc the allocator of a program that says `use quorate_allocator as _;`.
//!
//! A request allocates dozens of small pieces, and the engine's threads free what the event loop has allocated. The C library's
//! allocator takes more CPU time for both.
//!
//! The entry points of an allocator are compiled where it is declared. This crate is optimised, and the programs are not.

use std::ffi::c_long;
use std::thread;
use std::time::Duration;

use mimalloc::sys;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Up to this budget, a burst of freed memory would be a large part of the process.
const SMALL_BUDGET_BYTES: usize = 1 << 30;
/// With a small budget, a freed block of this size goes back to the system immediately.
const LARGE_BLOCK_KIB: c_long = 8 << 10;
/// The same size while the process takes more than half of its budget. Reusing such blocks then costs page faults.
const TIGHT_BLOCK_KIB: c_long = 256;
/// With a small budget, other freed memory goes back after a small multiple of this time.
const PURGE_DELAY_MS: c_long = 25;
/// How often an idle process returns its freed memory.
const COLLECT_EVERY: Duration = Duration::from_secs(1);

/// Makes a server with this memory budget return freed memory to the system.
///
/// By itself, mimalloc keeps freed memory for seconds, and returns it only during later allocations.
pub fn return_freed_memory(budget_bytes: usize, resident_bytes: fn() -> Option<i64>) {
    let is_small = budget_bytes <= SMALL_BUDGET_BYTES;
    if is_small {
        // A larger block gets its own mapping. It then grows without a copy, and its unused zeros take no memory.
        mimalloc::option_set(sys::mi_option_arena_max_object_size, LARGE_BLOCK_KIB);
        mimalloc::option_set(sys::mi_option_arena_purge_immediate_size, LARGE_BLOCK_KIB);
        mimalloc::option_set(sys::mi_option_purge_delay, PURGE_DELAY_MS);
    }
    let run = move || loop {
        thread::sleep(COLLECT_EVERY);
        if is_small {
            let is_tight = resident_bytes().is_some_and(|bytes| bytes as usize > budget_bytes / 2);
            let block_kib = if is_tight { TIGHT_BLOCK_KIB } else { LARGE_BLOCK_KIB };
            mimalloc::option_set(sys::mi_option_arena_purge_immediate_size, block_kib);
        }
        collect(false);
    };
    // Without the thread, memory only goes back later.
    drop(thread::Builder::new().name("allocator".into()).spawn::<_, ()>(run));
}

/// Returns freed memory to the system immediately.
pub fn purge() {
    collect(true);
}

fn collect(is_forced: bool) {
    // mimalloc ignores the call on a thread that has never allocated.
    drop(std::hint::black_box(Box::new(0_u8)));
    mimalloc::collect(is_forced);
}
