//! Cases that the random workload does not reach: large writes, and etcd clients under the prefix.

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_kv::request::{Command, DeleteRangeRequest, LeaseId, PutRequest, TXN_OPERATIONS_MAX};
use quorate_kv::validate::validate;
use quorate_registry::duties::Duties;
use quorate_registry::layout::{self, PREFIX, Section};
use quorate_registry::records::{Check, Session, Status};
use quorate_registry::topic::Topic;
use quorate_registry::view::View;
use quorate_registry::write::{CHECKS_MAX, Outcome, Refusal, Step, Verb, Write, Writer};

use crate::cluster::{Etcd, catch_up};
use crate::workload::{instance, key};

struct Registry {
    store: Etcd,
    view: View,
    writes: u64,
}

impl Registry {
    fn new() -> Self {
        Registry { store: Etcd::in_memory(), view: View::new(Mutants::NONE), writes: 0 }
    }

    fn write(&mut self, write: Write) -> Result<Outcome, Refusal> {
        self.writes += 1;
        let mut writer = Writer::new(write, self.writes << 32, false);
        loop {
            catch_up(&mut self.view, &mut self.store);
            match writer.step(&self.view) {
                Step::Command(command) => {
                    validate(&command, TXN_OPERATIONS_MAX).unwrap();
                    writer.answered(self.store.apply(&command));
                }
                Step::Sync | Step::Reach(_) => {}
                Step::Done(result) => return result,
            }
        }
    }

    fn register(&mut self, service: &str, checks: usize) -> Result<Outcome, Refusal> {
        let check = Check { status: Status::Passing.into(), ttl_ms: 1000, ..Check::default() };
        let checks = (0..checks).map(|number| (format!("check{number}"), check.clone())).collect();
        self.write(Write::Register {
            id: "one".into(),
            instance: instance(service),
            checks,
            replaces_checks: false,
        })
    }

    fn as_etcd_client(&mut self, command: &Command) {
        self.store.apply(command).unwrap();
        catch_up(&mut self.view, &mut self.store);
    }

    fn keys(&self) -> Vec<String> {
        self.view.entries("").map(|it| it.value.id.to_string()).collect()
    }
}

#[test]
fn an_idle_registry_and_a_repeated_registration_write_nothing() {
    let mut registry = Registry::new();
    registry.write(Write::Key(key(Verb::DeleteTree, "", ""))).unwrap();
    registry.write(Write::DestroySession("none".into())).unwrap();
    assert_eq!(Duties::new(0).due(&registry.view, u64::MAX), []);
    assert_eq!((registry.store.revision().0, registry.store.leases()), (1, 0));

    registry.register("web", 1).unwrap();
    registry.register("web", 1).unwrap();
    registry
        .write(Write::UpdateCheck {
            id: "check0".into(),
            status: Status::Passing,
            output: String::new(),
        })
        .unwrap();
    assert_eq!((registry.store.revision().0, registry.store.leases()), (2, 1));
}

#[test]
fn the_largest_writes_fit_into_etcd_transactions() {
    let mut registry = Registry::new();
    registry.register("web", CHECKS_MAX).unwrap();
    registry.register("db", CHECKS_MAX).unwrap();
    assert_eq!(registry.register("db", CHECKS_MAX + 1), Err(Refusal::TooManyChecks));
    registry.write(Write::Deregister("one".into())).unwrap();
    assert_eq!(registry.store.leases(), 0);

    let session = Session { deletes_keys: true, lock_delay_ms: 1, ..Session::default() };
    registry.write(Write::CreateSession("s".into(), session)).unwrap();
    for verb in [Verb::Cas(0), Verb::Delete, Verb::Set, Verb::Lock("s".into())] {
        let operations =
            (0..64).map(|number| key(verb.clone(), &number.to_string(), "x")).collect();
        assert!(matches!(registry.write(Write::Transaction(operations)), Ok(Outcome::Entries(_))));
    }
    registry.write(Write::DestroySession("s".into())).unwrap();
    assert_eq!((registry.keys().len(), registry.view.count(Section::Delay)), (0, 64));
}

#[test]
fn a_transaction_may_fill_a_tree_that_it_has_deleted() {
    let mut registry = Registry::new();
    let set = |name| key(Verb::Set, name, "x");
    registry
        .write(Write::Transaction(vec![set("a/"), set("a/1"), set("a/2"), set("a/3"), set("b")]))
        .unwrap();
    let again = vec![set("a/4"), key(Verb::DeleteTree, "a/", ""), set("a/"), set("a/2")];
    registry.write(Write::Transaction(again)).unwrap();
    assert_eq!(registry.keys(), ["a/", "a/2", "b"]);
}

#[test]
fn garbage_counts_as_absent_and_is_overwritten() {
    let mut registry = Registry::new();
    let names = [
        Section::Instance.key("one"),
        Section::Check.key("check0"),
        Section::CheckLease.key("check0"),
        Section::Value.key("k"),
        Section::Lock.key("k"),
        Section::Delay.key("k"),
        Section::GoneInstance.key("db"),
        [PREFIX.as_bytes(), b"kv/\xff"].concat().into(),
        PREFIX.into(),
    ];
    for value in [&b""[..], b"\x01\xff", b"\x02", b"{}"] {
        for name in &names {
            let (key, value, lease) = (name.clone(), Bytes::from_static(value), LeaseId(0));
            let (prev_kv, ignore_value, ignore_lease) = (false, false, false);
            registry.as_etcd_client(&Command::Put(PutRequest {
                key,
                value,
                lease,
                prev_kv,
                ignore_value,
                ignore_lease,
            }));
        }
        assert_eq!((registry.view.instances().count(), registry.keys().len()), (0, 0));
        assert_eq!(Duties::new(10).due(&registry.view, u64::MAX), []);
        assert_eq!(registry.register("web", 1), Ok(Outcome::Done));
        assert_eq!(registry.write(Write::Key(key(Verb::Cas(0), "k", "x"))), Ok(Outcome::Done));
        assert_eq!(registry.view.status_of("one"), Status::Passing);
    }
}

#[test]
fn a_deletion_without_a_tombstone_is_made_up_for_by_the_floor() {
    let mut registry = Registry::new();
    for name in ["gone", "kept"] {
        registry.write(Write::Key(key(Verb::Set, name, "x"))).unwrap();
    }
    let range = Section::Value.tree("gone");
    registry.as_etcd_client(&Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));
    let deleted = registry.store.revision();
    for duty in Duties::new(10).due(&registry.view, 0) {
        registry.write(Write::Duty(duty)).unwrap();
    }
    assert_eq!(Duties::new(10).due(&registry.view, 0), []);
    let mut restarted = View::new(Mutants::NONE);
    catch_up(&mut restarted, &mut registry.store);
    assert!(restarted.index(&Topic::Prefix(String::new())) >= deleted);
}

#[test]
fn indexes_rise_when_an_etcd_client_deletes_the_registry() {
    let mut registry = Registry::new();
    registry.register("web", 1).unwrap();
    registry.write(Write::Key(key(Verb::Set, "k", "x"))).unwrap();
    let deletion = DeleteRangeRequest { range: layout::everything(), prev_kv: false };
    registry.as_etcd_client(&Command::DeleteRange(deletion));
    assert!(registry.view.is_empty() && registry.view.bytes() == 0);
    for topic in [
        Topic::Health("web".into()),
        Topic::Instances,
        Topic::Key("k".into()),
        Topic::Prefix(String::new()),
    ] {
        assert_eq!(registry.view.index(&topic), registry.store.revision(), "{topic:?}");
    }
}
