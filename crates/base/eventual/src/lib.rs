//! Eventual keys: strings, counters, sets and hashes that stay writable without a majority, and merge afterwards.
//!
//! Source: DeCandia and others, "Dynamo: Amazon's highly available key-value store", 2007; Shapiro, Preguiça, Baquero and
//! Zawirski, "Conflict-free replicated data types", 2011.
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered; disks are lost; members come and go.
//! Safety: an acknowledged write is on W disks, which are in two zones if W > 1 and two answer in time. No increment is lost or
//! doubled. A removal removes only what it has seen, and what it has removed never returns.
//! Liveness: a write succeeds if its node reaches any W members of the ring, and a read with any R. In the end all homes of a key
//! are equal, and hints and tombstones are gone. Needs: members that come back or are removed, messages that arrive.
//! Departures: values merge by themselves, so clients see no siblings and pass no context: a write reads first. Any node
//! coordinates. A hint names no home, and stays until all homes have it. Tombstones go by epochs that all members take part in.
//! Omitted: conditions.
//! Cost: a read takes 2 message delays. A write takes 4, or 2 at a home with R = 1. A repair grows with the difference.
//! Boundary: R + W > N is not linearizable, because a sloppy quorum need not meet another one. A write that failed may have
//! happened. A counter keeps a total for each start of a node that incremented it, until it is set or deleted.
//! Read next: `element.rs`, `coordinator.rs`, `epochs.rs`.

// What must never live here: I/O, a clock, or a client protocol. The lab compiles this source a second time as a module, so paths
// begin with `super`.

mod address;
mod backup;
mod cleanup;
mod clock;
mod closing;
mod codec;
mod config;
mod coordinator;
mod deadline;
mod disk;
mod element;
mod epochs;
mod gaps;
mod handoff;
mod length;
mod machine;
mod message;
mod names;
mod peers;
mod quorum;
mod repair;
mod replica;
mod request;
mod ring;
mod salvage;
mod scan;
mod store;
mod sweep;
mod task;
mod tree;
mod view;
mod writes;

use crate::MutantSwitch as Mutants;

pub use address::Type;
pub use backup::{LiveElement, count_keys, digest, export, import, visit_live};
pub use codec::Malformed;
pub use config::{Config, Member, Prefix, PrefixId, Quorums, Topology};
pub use disk::{Durable, Log, Record};
pub use element::Element;
pub use gaps::Gap;
pub use machine::{Eventual, Space, Timer};
pub use message::{Body, Delivery, Message, Purpose, Refusal};
pub use request::{
    COMMAND_BYTES_MAX, COMMAND_ELEMENTS_MAX, Command, Counters, Error, Expiry, NAME_BYTES_MAX,
    REPLY_BYTES_MAX, Reply, Request, Response, Stats, VALUE_BYTES_MAX,
};
pub use ring::Ring;
pub use view::read_view;

/// The switch for deliberate bugs. `quorate-flawed` compiles this source again, and has another at its root.
pub type MutantSwitch = quorate_core::Mutants;

/// The names of all deliberate bugs that [`Config::mutants`] can switch on.
pub const MUTANTS: &[&str] = &[
    "confirms_before_sync",
    "one_disk_is_enough",
    "one_answer_is_enough",
    "has_no_stand_ins",
    "reuses_actor",
    "counts_on_from_read",
    "continues_deleted_total",
    "removes_unseen_writes",
    "overwrites_by_the_clock",
    "trusts_own_clock",
    "skips_read_repair",
    "skips_anti_entropy",
    "sends_whole_partitions",
    "keeps_hints",
    "drops_hints_early",
    "takes_all_hints",
    "drops_tombstones_early",
    "ignores_silent_members",
    "ignores_hints",
    "takes_late_elements",
    "trusts_old_disk",
    "trusts_early_copy",
    "takes_new_disk_for_copy",
    "asks_one_member_about_its_disk",
    "empties_damaged_engine",
    "stores_during_salvage",
    "salvages_out_of_turn",
    "waits_for_put_off_salvage",
    "salvages_without_the_log",
    "trusts_engine_of_unknown_age",
    "is_complete_after_salvage",
    "trusts_damaged_home",
    "full_disk_refuses_repairs",
    "full_disk_stays_complete",
    "hints_wait_for_full_disk",
    "counts_full_disk_for_hint",
    "trusts_old_heartbeat",
    "ignores_zones",
    "writes_to_one_zone",
    "keeps_old_disk_after_a_change",
    "answers_before_it_knows_its_age",
    "counts_one_replica",
    "expires_by_own_clock",
    "sweeps_unsettled_keys",
    "deadline_outlives_key",
    "fast_stamp_escapes_deadline",
    "closes_without_silent_members",
    "closed_prefix_takes_values",
];

type Io<'a, E> = quorate_core::Out<'a, Eventual<E>>;
