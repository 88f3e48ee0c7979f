//! The scenarios of `guarantees.rs` with disks that are damaged, copied early, or full.

use quorate_core::{Mutants, NodeId};
use quorate_eventual::{Body, Command, Gap, Purpose, Reply, Request, Space};

use crate::cluster::{Cluster, Disk, bytes};
use crate::guarantees::{LOST, MISCOUNTED, RETURNS, delete_and_wait, is_store};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const KEYS: u64 = 40;
/// Enough to split a leaf.
const MEMBERS: i64 = 40;

/// Two nodes that both have all keys in their engines' files: the counters `q:0` and so on.
fn pair(mutants: Mutants, page_elements: usize) -> Cluster {
    let mut cluster =
        Cluster::with(2, |it| (it.page_elements, it.mutants) = (page_elements, mutants));
    for number in 0..KEYS {
        cluster.execute(ONE, &format!("q:{number}"), Command::Increment(1));
    }
    cluster.tick(15);
    cluster
}

/// Damages one key on a node, and lets the node find that.
fn damage(cluster: &mut Cluster, node: NodeId, key: &str) {
    let is_hit = |it: &[u8]| it.starts_with(b"e") && it.ends_with(key.as_bytes());
    assert_eq!(cluster.node(node).disk.engine.rot_keys(is_hit), 1);
    cluster.begin(node, key, Command::Get);
    cluster.run();
}

fn await_salvage(cluster: &mut Cluster, node: NodeId) {
    cluster.until("it is salvaged", |it| it.machine(node).stats().counters.resets == 1);
}

fn hold_repairs(cluster: &mut Cluster) {
    cluster
        .hold(|_, _, body| is_store(body, Purpose::Repair) || is_store(body, Purpose::ReadRepair));
}

/// Demands that the counters from a number on are there, and go on exactly.
fn assert_counters(cluster: &mut Cluster, first: u64) {
    cluster.converge();
    for key in (first..KEYS).map(|number| format!("q:{number}")) {
        assert_eq!(cluster.get(TWO, &key).as_deref(), Some("1"), "{LOST}");
        cluster.execute(ONE, &key, Command::Increment(1));
        assert_eq!(cluster.get(TWO, &key).as_deref(), Some("2"), "{MISCOUNTED}");
    }
}

pub(crate) fn damage_during_a_refill_costs_only_what_is_unreadable(mutants: Mutants) {
    let mut cluster = pair(mutants, 7);
    let members = Vec::from_iter((0..MEMBERS).map(|it| bytes(&it.to_string())));
    cluster.execute(ONE, "q:set", Command::SetAdd(members.clone()));
    cluster.execute(ONE, "q:set", Command::SetRemove(members[..1].to_vec()));
    cluster.tick(5);
    cluster.execute(ONE, "q:1", Command::Delete);
    hold_repairs(&mut cluster);
    cluster.replace_disk(TWO, Disk::default());
    cluster.tick(15);
    // The trees and the index of tombstones are not needed.
    cluster.node(ONE).disk.engine.rot_keys(|key| matches!(key[0], b'g' | b't'));
    damage(&mut cluster, ONE, "q:0");
    await_salvage(&mut cluster, ONE);
    assert_counters(&mut cluster, 2);
    assert_eq!(cluster.get(TWO, "q:1"), None, "{RETURNS}");
    assert_eq!(cluster.execute(TWO, "q:set", Command::SetLength), Reply::Integer(MEMBERS - 1));
    let repaired = |it: &Cluster| it.stats().map(|it| it.counters.elements_repaired).sum::<u64>();
    let before = repaired(&cluster);
    cluster.tick(10);
    assert_eq!(repaired(&cluster), before, "the new trees are wrong");
    cluster.execute(ONE, "q:set", Command::Delete);
    cluster.converge();
    assert_eq!(cluster.machine(ONE).stats().elements, KEYS - 2);
}

pub(crate) fn two_damaged_homes_complete_each_other(mutants: Mutants) {
    let mut cluster = pair(mutants, 7);
    hold_repairs(&mut cluster);
    damage(&mut cluster, ONE, "q:0");
    damage(&mut cluster, TWO, "q:1");
    [ONE, TWO].into_iter().for_each(|node| await_salvage(&mut cluster, node));
    assert_counters(&mut cluster, 0);
}

pub(crate) fn a_salvage_misses_no_write(mutants: Mutants) {
    let mut cluster = pair(mutants, 1);
    hold_repairs(&mut cluster);
    cluster.node(ONE).is_slow = true;
    damage(&mut cluster, ONE, "q:0");
    cluster.tick(30);
    let keys = ["q:a", "q:b", "q:c", "q:d"];
    let are_taken = keys.map(|key| cluster.ask(TWO, key, Command::Set(bytes("v"))).is_ok());
    cluster.node(ONE).is_slow = false;
    await_salvage(&mut cluster, ONE);
    cluster.replace_disk(TWO, Disk::default());
    for (key, is_taken) in keys.into_iter().zip(are_taken) {
        cluster.ends_with(key, is_taken.then_some("v"), LOST);
    }
}

pub(crate) fn damaged_members_take_turns(mutants: Mutants) {
    let mut cluster = pair(mutants, 1);
    hold_repairs(&mut cluster);
    cluster.node(TWO).is_slow = true;
    damage(&mut cluster, TWO, "q:1");
    cluster.tick(10);
    damage(&mut cluster, ONE, "q:0");
    cluster.tick(10);
    assert_eq!(cluster.machine(ONE).stats().counters.resets, 0, "it has not waited for its turn");
    cluster.node(TWO).is_slow = false;
    [TWO, ONE].into_iter().for_each(|node| await_salvage(&mut cluster, node));
    assert_counters(&mut cluster, 0);
}

pub(crate) fn a_damaged_member_without_room_holds_up_no_salvage(mutants: Mutants) {
    let mut cluster = pair(mutants, 7);
    hold_repairs(&mut cluster);
    cluster.submit(ONE, Request::SetSpace(Space::DiskFull));
    damage(&mut cluster, ONE, "q:0");
    cluster.tick(10);
    damage(&mut cluster, TWO, "q:1");
    await_salvage(&mut cluster, TWO);
    cluster.submit(ONE, Request::SetSpace(Space::Free));
    await_salvage(&mut cluster, ONE);
    assert_counters(&mut cluster, 0);
}

#[test]
fn a_salvaged_tombstone_goes_although_a_later_one_is_overwritten() {
    let mut cluster = Cluster::new(Mutants::NONE);
    let [first, second, third, a, b] = cluster.order("q:k");
    cluster.set(a, "q:k", "a");
    cluster.set(b, "q:k", "b");
    let epoch = cluster.machine(b).stats().epoch;
    cluster.until("an epoch begins", |it| it.stats().all(|stats| stats.epoch > epoch));
    cluster.hold(|_, _, body| matches!(body, Body::Compare(..)));
    cluster.execute(b, "q:k", Command::Delete);
    cluster.tick(15);
    for home in [first, second, third] {
        cluster.node(home).disk.engine.rot_keys(|key| key.starts_with(b"t"));
        cluster.boot(home);
        cluster.configure(home);
        await_salvage(&mut cluster, home);
    }
    cluster.tick(5);
    assert_eq!(cluster.machine(first).stats().tombstones, 2);
    cluster.set(b, "q:k", "again");
    cluster.ends_with("q:k", Some("again"), LOST);
}

pub(crate) fn an_engine_that_does_not_open_is_salvaged_with_its_log(mutants: Mutants) {
    let mut cluster = pair(mutants, 7);
    cluster.hold(|_, _, body| matches!(body, Body::Store(..)));
    cluster.set(ONE, "o:late", "v");
    cluster.node(ONE).disk.engine.rot_keys(|key| key == b"ma");
    cluster.boot(ONE);
    cluster.configure(ONE);
    await_salvage(&mut cluster, ONE);
    cluster.boot(ONE);
    cluster.ends_with("o:late", Some("v"), LOST);
    assert_counters(&mut cluster, 0);
}

pub(crate) fn a_damaged_old_disk_brings_nothing_back(mutants: Mutants) {
    let mut cluster = pair(mutants, 7);
    let old = cluster.node(ONE).disk.copy();
    cluster.execute(TWO, "q:0", Command::Delete);
    cluster.converge();
    old.engine.rot_keys(|key| key.starts_with(b"m"));
    cluster.replace_disk(ONE, old);
    await_salvage(&mut cluster, ONE);
    cluster.until("all are complete", |it| it.stats().all(|stats| stats.is_complete));
    cluster.ends_with("q:0", None, RETURNS);
    assert_counters(&mut cluster, 1);
}

pub(crate) fn a_salvaged_home_does_not_answer_alone(mutants: Mutants) {
    let mut cluster = pair(mutants, 7);
    cluster.set(ONE, "o:k", "v");
    cluster.tick(15);
    hold_repairs(&mut cluster);
    damage(&mut cluster, ONE, "o:k");
    await_salvage(&mut cluster, ONE);
    assert_eq!(cluster.get(ONE, "o:k").as_deref(), Some("v"), "the read is stale");
}

pub(crate) fn an_old_disk_is_kept_beside_a_damaged_home(mutants: Mutants) {
    let mut cluster = pair(mutants, 1);
    let old = cluster.node(TWO).disk.copy();
    cluster.set(ONE, "q:late", "v");
    cluster.execute(ONE, "q:late", Command::Delete);
    cluster.converge();
    cluster.split(&[TWO]);
    cluster.node(ONE).is_slow = true;
    damage(&mut cluster, ONE, "q:0");
    cluster.tick(1);
    cluster.replace_disk(TWO, old);
    cluster.heal();
    await_salvage(&mut cluster, ONE);
    cluster.node(ONE).is_slow = false;
    assert_counters(&mut cluster, 0);
}

/// A cluster that has deleted `q:k`, and the copy that one of its homes had made in epoch 0.
fn with_early_copy(mutants: Mutants) -> (Cluster, [NodeId; 5], Disk) {
    let mut cluster = Cluster::starting(5, true, |config| config.mutants = mutants);
    let order @ [first, _, restored, ..] = cluster.order("q:k");
    cluster.hold(|_, _, body| matches!(body, Body::Compare(..)));
    cluster.set(first, "q:k", "v");
    assert_eq!((cluster.machine(restored).stats().epoch, cluster.elements(restored).len()), (0, 1));
    let copy = cluster.node(restored).disk.copy();
    cluster.heal();
    delete_and_wait(&mut cluster, first);
    assert!(cluster.stats().all(|stats| stats.elements == 0), "the tombstones are gone");
    (cluster, order, copy)
}

fn assert_deleted(cluster: &mut Cluster) {
    cluster.tick(20);
    cluster.ends_with("q:k", None, RETURNS);
}

pub(crate) fn an_early_copy_brings_nothing_back(mutants: Mutants) {
    let (mut cluster, [_, _, restored, ..], copy) = with_early_copy(mutants);
    cluster.ids().into_iter().for_each(|node| cluster.crash(node));
    cluster.replace_disk(restored, copy);
    cluster.ids().into_iter().for_each(|node| cluster.boot(node));
    assert_deleted(&mut cluster);
}

pub(crate) fn an_early_copy_is_found_out_although_it_meets_a_new_disk_first(mutants: Mutants) {
    let (mut cluster, [_, _, restored, wiped, _], copy) = with_early_copy(mutants);
    cluster.crash(restored);
    cluster.replace_disk(wiped, Disk::default());
    cluster.tick(3);
    cluster.hold(move |from, to, _| [from, to].contains(&restored) && ![from, to].contains(&wiped));
    cluster.replace_disk(restored, copy);
    cluster.tick(6);
    cluster.heal();
    assert_deleted(&mut cluster);
}

pub(crate) fn a_new_disk_keeps_what_it_took_alone(mutants: Mutants) {
    let mut cluster = Cluster::new(mutants);
    let [lone, .., dead] = cluster.order("o:k");
    cluster.split(&[lone]);
    cluster.replace_disk(lone, Disk::default());
    cluster.set(lone, "o:k", "v");
    cluster.boot(lone);
    cluster.crash(dead);
    cluster.heal();
    cluster.until("it has joined", |it| it.machine(lone).stats().epoch > 0);
    cluster.boot(dead);
    cluster.tick(20);
    cluster.ends_with("o:k", Some("v"), LOST);
}

pub(crate) fn a_stale_home_with_a_full_disk_holds_up_no_deletion(mutants: Mutants) {
    let mut cluster = Cluster::new(mutants);
    let [first, _, full, ..] = cluster.order("o:h");
    let field = |name| Command::HashSet(vec![(bytes(name), bytes("v"))]);
    cluster.execute(first, "o:h", field("gone"));
    cluster.submit(full, Request::SetSpace(Space::DiskFull));
    cluster.split(&[full]);
    cluster.execute(first, "o:h", field("missed"));
    cluster.execute(first, "o:h", Command::HashRemove(vec![bytes("gone")]));
    cluster.heal();
    cluster.until("tombstones go", |it| it.stats().all(|it| it.tombstones + it.hints == 0));
    assert_eq!(cluster.elements(full), [], "it takes removals, and nothing else");
    let fields = Reply::Fields(vec![(bytes("missed"), bytes("v"))]);
    assert_eq!(cluster.execute(full, "o:h", Command::HashGetAll), fields, "the read is stale");
    cluster.submit(full, Request::SetSpace(Space::Free));
    cluster.until("all are complete", |it| it.stats().all(|stats| stats.is_complete));
    assert_eq!(cluster.elements(full), cluster.elements(first));
}

pub(crate) fn a_hint_stays_while_fewer_than_w_homes_have_room(mutants: Mutants) {
    let mut cluster = Cluster::new(mutants);
    let [first, second, third, a, b] = cluster.order("q:k");
    cluster.split(&[a, b]);
    cluster.set(a, "q:k", "v");
    let set_space = |cluster: &mut Cluster, space| {
        [second, third].map(|node| cluster.submit(node, Request::SetSpace(space)))
    };
    set_space(&mut cluster, Space::DiskFull);
    cluster.heal();
    cluster.tick(10);
    cluster.replace_disk(first, Disk::default());
    set_space(&mut cluster, Space::Free);
    cluster.ends_with("q:k", Some("v"), LOST);
}

pub(crate) fn a_home_whose_log_is_full_does_not_answer_alone(mutants: Mutants) {
    let mut cluster = Cluster::new(mutants);
    let [first, _, full, .., reader] = cluster.order("o:k");
    // Its last heartbeat says that it is complete.
    cluster.tick(4);
    cluster.node(full).is_stalled = true;
    cluster.set(first, "o:k", "old");
    cluster.submit(full, Request::SetSpace(Space::DiskFull));
    cluster.set(first, "o:k", "new");
    cluster.tick(35);
    cluster.hold(move |from, _, body| from != full && matches!(body, Body::Found(..)));
    let read = cluster.begin(reader, "o:k", Command::Get);
    cluster.run();
    cluster.release();
    assert_eq!(cluster.wait(read), Ok(Reply::Value(Some(bytes("new")))), "the read is stale");
}

#[test]
fn a_salvaged_disk_awaits_its_keys_across_restarts_until_it_was_complete() {
    let after_a_lone_restart = |cluster: &mut Cluster| {
        cluster.crash(TWO);
        cluster.reconfigure(|_| {});
        cluster.boot(ONE);
        cluster.tick(40);
        (cluster.machine(ONE).gap(), cluster.machine(ONE).awaits_keys())
    };
    let mut cluster = pair(Mutants::NONE, 7);
    hold_repairs(&mut cluster);
    damage(&mut cluster, ONE, "q:0");
    await_salvage(&mut cluster, ONE);
    assert_eq!(after_a_lone_restart(&mut cluster), (Some(Gap::LostKeys), true));
    cluster.heal();
    cluster.boot(TWO);
    cluster.configure(TWO);
    assert_eq!(after_a_lone_restart(&mut cluster.completed()), (None, false));
}
