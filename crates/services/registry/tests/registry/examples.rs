//! Cases that the random workload does not reach: large writes, a full store, and etcd clients under the prefix.

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_kv::request::{
    Command, DeleteRangeRequest, LeaseId, Operation, PutRequest, TXN_OPERATIONS_MAX,
};
use quorate_kv::validate::validate;
use quorate_registry::duties::Duties;
use quorate_registry::layout::{self, PREFIX, Section};
use quorate_registry::nodes;
use quorate_registry::queries::PreparedQuery;
use quorate_registry::records::{Check, Session, Status};
use quorate_registry::topic::Topic;
use quorate_registry::view::View;
use quorate_registry::write::{
    CHECKS_MAX, Duty, HOST_CHECKS_MAX, Outcome, Refusal, Removal, Step, Verb, Write, Writer,
};

use crate::cluster::{Etcd, catch_up};
use crate::workload::{heartbeat, instance, key};

pub(crate) struct Registry {
    store: Etcd,
    pub(crate) view: View,
    writes: u64,
    is_full: bool,
}

impl Registry {
    pub(crate) fn new() -> Self {
        Registry {
            store: Etcd::in_memory(),
            view: View::new(Mutants::NONE),
            writes: 0,
            is_full: false,
        }
    }

    pub(crate) fn write(&mut self, write: Write) -> Result<Outcome, Refusal> {
        self.writes += 1;
        let mut writer = Writer::new(write, self.writes << 32, false);
        loop {
            catch_up(&mut self.view, &mut self.store);
            match writer.step(&self.view) {
                Step::Command(command) if self.is_full && takes_room(&command) => {
                    if !writer.lacks_space() {
                        return Err(Refusal::Full);
                    }
                }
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

    fn update(&mut self, status: Status, output: &str) -> Result<Outcome, Refusal> {
        self.write(Write::UpdateCheck { id: "check0".into(), status, output: output.into() })
    }

    fn expire(&mut self, section: Section, name: &str) {
        let lease = self.view.stamp(section, name).unwrap().lease;
        self.as_etcd_client(&Command::LeaseRevoke(lease));
    }

    /// Runs a few rounds of duties. A full store refuses some.
    fn lead(&mut self) {
        let mut duties = Duties::new(10);
        for _ in 0..3 {
            for duty in duties.due(&self.view, 0) {
                let _ = self.write(Write::Duty(duty));
            }
        }
    }

    fn restarted(&mut self) -> View {
        let mut view = View::new(Mutants::NONE);
        catch_up(&mut view, &mut self.store);
        view
    }

    /// Asserts that a change raises the index of a topic, also at a node that starts afterwards.
    fn assert_raises(&mut self, topic: &Topic, change: impl FnOnce(&mut Self)) {
        let before = self.restarted().index(topic).max(self.view.index(topic));
        change(self);
        let index = self.view.index(topic);
        assert!(before < index && index <= self.restarted().index(topic), "{topic:?}");
    }

    fn keys(&self) -> Vec<String> {
        self.view.entries("").map(|it| it.value.id.to_string()).collect()
    }
}

fn takes_room(command: &Command) -> bool {
    fn puts(operation: &Operation) -> bool {
        match operation {
            Operation::Txn(txn) => txn.success.iter().any(puts),
            other => matches!(other, Operation::Put(_)),
        }
    }
    match command {
        Command::Txn(txn) => txn.success.iter().any(puts),
        other => matches!(other, Command::LeaseGrant(_)),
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
    registry.write(Write::Maintenance("one".into(), Some("full".into()))).unwrap();
    registry.register("web", CHECKS_MAX).unwrap();
    registry.write(Write::Deregister("one".into())).unwrap();
    assert_eq!(registry.store.leases(), 0);

    let session = Session { deletes_keys: true, lock_delay_ms: 1, ..Session::default() };
    registry.write(Write::CreateSession("s".into(), session)).unwrap();
    for verb in [Verb::Cas(0), Verb::Delete, Verb::Lock("s".into()), Verb::Set] {
        let operations =
            (0..128).map(|number| key(verb.clone(), &number.to_string(), "x")).collect();
        assert!(matches!(registry.write(Write::Transaction(operations)), Ok(Outcome::Entries(_))));
    }
    registry.write(Write::DestroySession("s".into())).unwrap();
    assert_eq!((registry.keys().len(), registry.view.count(Section::Delay)), (0, 128));
}

#[test]
fn a_host_with_the_most_checks_enters_maintenance_and_is_removed() {
    let (mut registry, host) = (Registry::new(), nodes::id("a", ""));
    registry.write(Write::Join(heartbeat("a", "10.0.0.1", 1000))).unwrap();
    let status = Status::Passing.into();
    let check =
        Box::new(Check { instance: host.clone(), status, ttl_ms: 1000, ..Check::default() });
    let mut add =
        |id: &str| registry.write(Write::RegisterCheck(nodes::id("a", id), check.clone()));
    for number in 0..HOST_CHECKS_MAX {
        add(&number.to_string()).unwrap();
    }
    for id in ["further", "_service_maintenance:none"] {
        assert_eq!(add(id), Err(Refusal::TooManyChecks));
    }
    registry.write(Write::Maintenance(host.clone(), Some("full".into()))).unwrap();
    assert_eq!(registry.view.status_of(&host), Status::Critical);
    registry.write(Write::Remove(Removal::Node("a".into()))).unwrap();
    assert_eq!((registry.view.checks().count(), registry.store.leases()), (0, 0));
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
        registry.lead();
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

#[test]
fn what_an_etcd_client_deletes_is_not_forgotten_by_a_restart() {
    let web = Topic::Health("web".into());
    for (range, topic) in [
        (Section::Instance.tree("one"), &web),
        (Section::Check.tree("check0"), &web),
        (Section::Session.tree("s"), &Topic::Sessions),
    ] {
        let mut registry = Registry::new();
        registry.write(Write::CreateSession("s".into(), Session::default())).unwrap();
        let (id, instance) = ("two".into(), instance("web"));
        registry
            .write(Write::Register { id, instance, checks: Vec::new(), replaces_checks: false })
            .unwrap();
        registry.register("web", 1).unwrap();
        registry.assert_raises(topic, |it| {
            it.as_etcd_client(&Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));
            // A node that starts before the leader has acted wakes its waiters afterwards.
            let mut early = it.restarted();
            it.lead();
            assert_eq!(
                catch_up(&mut early, &mut it.store).among(&[(topic.clone(), ())].into()).len(),
                1
            );
        });
        assert_eq!(Duties::new(10).due(&registry.view, 0), []);
    }
}

#[test]
fn a_full_store_takes_deletions_and_keeps_locks_until_it_has_space() {
    let mut registry = Registry::new();
    registry.register("web", 2).unwrap();
    let session = Session { ttl_ms: 10_000, lock_delay_ms: 1000, ..Session::default() };
    registry.write(Write::CreateSession("s".into(), session)).unwrap();
    let operations = vec![key(Verb::Lock("s".into()), "lock", ""), key(Verb::Set, "k", "")];
    registry.write(Write::Transaction(operations)).unwrap();
    registry.is_full = true;
    assert_eq!(registry.write(Write::Key(key(Verb::Set, "new", ""))), Err(Refusal::Full));
    for (write, topic) in [
        (Write::DeregisterCheck("check1".into()), Topic::Health("web".into())),
        (Write::Deregister("one".into()), Topic::Catalog("web".into())),
        (Write::Transaction(vec![key(Verb::Delete, "k", "")]), Topic::Key("k".into())),
        (Write::DestroySession("s".into()), Topic::Sessions),
    ] {
        registry.assert_raises(&topic, |it| drop(it.write(write).unwrap()));
    }
    registry.lead();
    assert_eq!(
        (registry.store.leases(), registry.view.entry("lock").unwrap().holder()),
        (0, Some("s"))
    );

    (registry.is_full, registry.view) = (false, registry.restarted());
    registry.assert_raises(&Topic::Instances, Registry::lead);
    assert_eq!(registry.view.entry("lock").unwrap().holder(), None);
    assert_eq!(registry.view.count(Section::Delay), 1);
    assert_eq!(Duties::new(10).due(&registry.view, 0), []);
}

#[test]
fn a_ttl_check_turns_critical_in_a_full_store() {
    for is_reported in [false, true] {
        let (mut registry, web) = (Registry::new(), Topic::Health("web".into()));
        registry.register("web", 1).unwrap();
        registry.is_full = true;
        assert_eq!(registry.update(Status::Passing, "another output"), Ok(Outcome::Done));
        registry.assert_raises(&web, |it| {
            if is_reported {
                it.update(Status::Critical, "down").unwrap();
            } else {
                it.expire(Section::CheckLease, "check0");
                it.lead();
            }
        });
        assert_eq!(registry.update(Status::Passing, ""), Err(Refusal::Full));
        // Space alone does not bring the instance back, whichever duty comes first.
        for is_full in [true, false] {
            registry.is_full = is_full;
            for duty in [Duty::RaiseFloor, Duty::ExpireCheck("check0".into()), Duty::RaiseFloor] {
                let _ = registry.write(Write::Duty(duty));
                assert_eq!(registry.view.status_of("one"), Status::Critical);
                assert_eq!(registry.restarted().status_of("one"), Status::Critical);
            }
        }
        assert_eq!(Duties::new(10).due(&registry.view, 0), []);
        registry.assert_raises(&web, |it| drop(it.update(Status::Passing, "").unwrap()));
        assert_eq!(registry.view.status_of("one"), Status::Passing);
    }
}

#[test]
fn an_instance_that_a_full_store_keeps_critical_is_not_deregistered() {
    let mut registry = Registry::new();
    registry.register("web", 0).unwrap();
    let (instance, status) = ("one".into(), Status::Critical.into());
    let check =
        Check { instance, status, ttl_ms: 1000, deregister_after_ms: 10, ..Check::default() };
    registry.write(Write::RegisterCheck("check0".into(), Box::new(check))).unwrap();
    let mut duties = Duties::new(10);
    for now_ms in (0..=70).step_by(10) {
        registry.is_full = now_ms < 40;
        for duty in duties.due(&registry.view, now_ms) {
            let _ = registry.write(Write::Duty(duty));
        }
        assert_eq!(registry.view.instance("one").is_some(), now_ms < 70, "{now_ms}");
    }
}

#[test]
fn a_write_that_meets_another_leaves_no_lease_behind() {
    let mut registry = Registry::new();
    registry.register("web", 1).unwrap();
    registry.update(Status::Critical, "").unwrap();
    let mut view = registry.view.clone();
    registry.update(Status::Passing, "").unwrap();
    let write =
        Write::UpdateCheck { id: "check0".into(), status: Status::Passing, output: String::new() };
    let mut writer = Writer::new(write, 7, false);
    loop {
        match writer.step(&view) {
            Step::Command(command) => writer.answered(registry.store.apply(&command)),
            Step::Sync | Step::Reach(_) => drop(catch_up(&mut view, &mut registry.store)),
            Step::Done(result) => break assert_eq!(result, Ok(Outcome::Done)),
        }
    }
    assert_eq!(registry.store.leases(), 1);
}

#[test]
fn short_tags_count_with_the_memory_that_they_take() {
    let (mut registry, mut instance) = (Registry::new(), instance("web"));
    instance.tags = vec!["a".into(); 10_000];
    let id = "one".into();
    registry
        .write(Write::Register { id, instance, checks: Vec::new(), replaces_checks: false })
        .unwrap();
    assert!(registry.view.bytes() > 10_000 * size_of::<String>());
    registry.write(Write::Deregister("one".into())).unwrap();
    assert!(registry.view.bytes() < 10_000);
}

#[test]
fn a_view_that_loads_late_counts_the_large_versions_behind_a_short_value() {
    let (mut registry, large) = (Registry::new(), "x".repeat(400 << 10));
    for data in [&*large, &large[1..], &large[2..], "last"] {
        registry.write(Write::Key(key(Verb::Set, "busy", data))).unwrap();
    }
    assert!(registry.restarted().replaced_bytes() > 1 << 20);
}

#[test]
fn a_host_dies_in_a_full_store_and_leaves_with_any_number_of_services() {
    let mut registry = Registry::new();
    let join = Write::Join(heartbeat("a", "10.0.0.1", 1000));
    registry.write(join.clone()).unwrap();
    for service in (0..150).map(|number| number.to_string()) {
        let (id, instance) = (nodes::id("a", &service), instance(&service));
        registry
            .write(Write::Register { id, instance, checks: Vec::new(), replaces_checks: false })
            .unwrap();
    }
    let (id, topic) = (nodes::id("a", "7"), Topic::Health("7".into()));
    let expiry =
        Write::Duty(Duty::ExpireNode("a".into(), registry.view.lease_of("a").unwrap().began));
    registry.is_full = true;
    registry.assert_raises(&topic, |it| drop(it.write(expiry.clone()).unwrap()));
    assert_eq!(registry.restarted().status_of(&id), Status::Critical);

    registry.is_full = false;
    registry.write(join).unwrap();
    registry.lead();
    registry.write(expiry).unwrap();
    assert_eq!(
        registry.view.status_of(&id),
        Status::Passing,
        "a late expiry has ended the next lease"
    );
    registry.assert_raises(&topic, |it| {
        drop(it.write(Write::Remove(Removal::Node("a".into()))).unwrap())
    });
    assert_eq!(registry.view.instances().count() + registry.view.checks().count(), 0);
    assert_eq!(Duties::new(10).due(&registry.view, 0), []);
}

fn set_query(id: &str, name: &str, session: &str) -> Write {
    let query = PreparedQuery {
        name: name.into(),
        session: session.into(),
        service: "web".into(),
        ..PreparedQuery::default()
    };
    Write::SetQuery { id: id.into(), query: Box::new(query), is_new: true }
}

#[test]
fn two_nodes_cannot_give_one_name_to_two_queries() {
    let mut registry = Registry::new();
    let mut late = Writer::new(set_query("late", "Q", ""), 0, true);
    let Step::Command(planned) = late.step(&registry.restarted()) else {
        panic!("the name is free")
    };
    registry.write(set_query("early", "q", "")).unwrap();
    late.answered(registry.store.apply(&planned));
    assert!(matches!(late.step(&registry.view), Step::Reach(_)));
    assert_eq!(late.step(&registry.view), Step::Done(Err(Refusal::QueryNameTaken("Q".into()))));
}

#[test]
fn queries_end_with_their_session() {
    let mut registry = Registry::new();
    registry.write(Write::CreateSession("s".into(), Session::default())).unwrap();
    registry.write(set_query("kept", "kept", "")).unwrap();
    for number in 0..70 {
        registry.write(set_query(&number.to_string(), "", "s")).unwrap();
    }
    let range = Section::Session.tree("");
    registry.as_etcd_client(&Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));
    registry.assert_raises(&Topic::Queries, Registry::lead);
    assert_eq!(registry.view.queries().count(), 1);
    assert!(
        registry.view.resolve_query("KEPT").is_some()
            && registry.view.resolve_query("kept-2").is_none()
    );
}
