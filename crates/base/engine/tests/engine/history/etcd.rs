//! Ranges and leases of etcd, after deletions and compactions.

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_engine::{AnyEngine, Size};
use quorate_kv::request::{
    Command, CompactRequest, DeleteRangeRequest, KeyRange, LeaseGrantRequest, LeaseId, PutRequest,
    Query, RangeEnd, RangeRequest, Revision,
};
use quorate_kv::store::Store;

use super::{Pattern, Subject};

const LEASE: LeaseId = LeaseId(7);

type Etcd = Store;

impl Subject for Etcd {
    fn open(engine: AnyEngine) -> Self {
        Store::open(engine, Mutants::NONE).expect("the store opens")
    }

    fn into_engine(mut self) -> AnyEngine {
        self.commit();
        Store::into_engine(self)
    }

    fn flush(&mut self) {
        Store::flush(self);
    }

    fn end_turn(&mut self) -> Size {
        self.commit();
        self.poll().expect("the disk is well");
        self.size()
    }
}

fn key(number: u64) -> Bytes {
    format!("jobs/{number:010}").into()
}

fn apply(store: &mut Etcd, command: Command) {
    store.apply(&command).expect("the command is valid");
}

fn put(store: &mut Etcd, number: u64, lease: LeaseId) {
    let (key, value) = (key(number), "value".into());
    let put =
        PutRequest { key, value, lease, prev_kv: false, ignore_value: false, ignore_lease: false };
    apply(store, Command::Put(put));
}

/// Deletes a key, and compacts after each tenth.
fn delete(store: &mut Etcd, number: u64) {
    let range = KeyRange { start: key(number), end: RangeEnd::Single };
    apply(store, Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));
    if number % 10 == 9 {
        let revision = Revision(store.revision().0 - 1);
        apply(store, Command::Compact(CompactRequest { revision, physical: true }));
        while store.collect_garbage(100).expect("the disk is well") {}
    }
    store.commit();
}

#[test]
fn a_range_now_and_at_an_earlier_revision() {
    Pattern::<Etcd> {
        add: |store, number| put(store, number, LeaseId(0)),
        remove: |store, oldest, _| {
            delete(store, oldest);
            // An answer counts all keys of its range, so the range ends after some.
            let range = KeyRange { start: key(0), end: RangeEnd::Before(key(oldest + 10)) };
            for revision in [None, Some(Revision(store.revision().0 - 1))] {
                let request = RangeRequest { revision, ..RangeRequest::of(range.clone()) };
                store.query(&Query::Range(request)).expect("the revision is there");
            }
        },
    }
    .check();
}

#[test]
fn the_keys_of_a_lease() {
    Pattern::<Etcd> {
        add: |store, number| {
            if number == 0 {
                apply(store, Command::LeaseGrant(LeaseGrantRequest { id: LEASE, ttl_seconds: 60 }));
            }
            // An answer has all keys of the lease, so most keys have none.
            put(store, number, if number % 10 == 0 { LEASE } else { LeaseId(0) });
        },
        remove: |store, oldest, _| {
            delete(store, oldest);
            store.lease_status(LEASE, true).expect("the lease is there");
        },
    }
    .check();
}
