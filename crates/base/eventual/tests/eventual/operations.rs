//! Restarts, member changes, damage and backups.

use quorate_core::{Mutants, NodeId};
use quorate_engine::{Engine, MemoryDisk, MemoryEngine};
use quorate_eventual::{Command, Error, Member, Reply, Request, Space, import};

use crate::cluster::{Cluster, Disk};

const FIRST: NodeId = NodeId(1);
const KEYS: u64 = 40;

fn filled() -> Cluster {
    let mut cluster = Cluster::new(Mutants::NONE);
    for number in 0..KEYS {
        cluster.execute(NodeId(1 + number % 5), &format!("q:{number}"), Command::Increment(1));
    }
    cluster
}

fn assert_whole(cluster: &mut Cluster) {
    cluster.converge();
    assert_eq!(cluster.stats().map(|stats| stats.elements).sum::<u64>(), 3 * KEYS);
    for number in 0..KEYS {
        assert_eq!(cluster.get(FIRST, &format!("q:{number}")).as_deref(), Some("1"));
    }
}

/// A disk with the exports of all nodes.
fn backup_of(cluster: &Cluster) -> Disk {
    let disk = Disk::default();
    let mut engine = MemoryEngine::open(disk.engine.clone());
    for node in cluster.ids() {
        import(&mut engine, cluster.elements(node)).expect("memory can be read");
    }
    engine.flush();
    engine.poll().expect("memory can be written");
    disk
}

/// A new cluster whose first node starts from a backup.
fn restored(backup: &Disk) -> Cluster {
    let mut cluster = Cluster::new(Mutants::NONE);
    for node in cluster.ids() {
        cluster.replace_disk(node, if node == FIRST { backup.copy() } else { Disk::default() });
    }
    cluster.run();
    cluster
}

#[test]
fn a_lone_node_takes_writes_after_its_restart() {
    let mut cluster = Cluster::new(Mutants::NONE);
    cluster.reconfigure(|topology| topology.prefixes[1].quorums.r = 3);
    let [.., lone] = cluster.order("o:n");
    cluster.ids().into_iter().for_each(|node| cluster.crash(node));
    for sum in [1, 2] {
        cluster.boot(lone);
        assert_eq!(cluster.execute(lone, "o:n", Command::Increment(1)), Reply::Integer(sum));
    }
    cluster.ids().into_iter().for_each(|node| cluster.boot(node));
    cluster.ends_with("o:n", Some("2"), "a write is lost");
}

#[test]
fn members_leave_and_join() {
    let mut cluster = filled();
    let (drained, lost) = (NodeId(4), NodeId(5));
    cluster.reconfigure(|topology| topology.members[3].is_on_ring = false);
    assert_whole(&mut cluster);
    assert_eq!(cluster.machine(drained).stats().elements, 0);
    assert_eq!(cluster.get(drained, "q:1").as_deref(), Some("1"));
    [drained, lost].into_iter().for_each(|node| cluster.crash(node));
    cluster.reconfigure(|topology| topology.members.truncate(3));
    assert_whole(&mut cluster);
    cluster.reconfigure(|topology| topology.members.push(Member { node: lost, is_on_ring: true }));
    cluster.replace_disk(lost, Disk::default());
    cluster.tick(3);
    assert_whole(&mut cluster);
}

#[test]
fn a_node_that_lost_its_engine_or_its_log_is_filled_again() {
    let mut cluster = filled();
    for loses_engine in [true, false] {
        cluster.tick(15);
        cluster.set(FIRST, "q:late", "v");
        cluster.execute(NodeId(2), "q:late", Command::Delete);
        let Disk { engine, log, last } = cluster.node(FIRST).disk.copy();
        let disk = match loses_engine {
            true => Disk { engine: MemoryDisk::new(), log, last },
            false => Disk { engine, ..Disk::default() },
        };
        cluster.replace_disk(FIRST, disk);
        cluster.run();
        cluster.boot(FIRST);
        assert_eq!(cluster.machine(FIRST).topology(), &cluster.topology, "new records count");
        assert_whole(&mut cluster);
    }
}

#[test]
fn a_damaged_engine_is_replaced_only_while_other_copies_are_there() {
    let mut cluster = filled();
    cluster.tick(15);
    cluster.split(&[NodeId(5)]);
    cluster.node(FIRST).disk.engine.rot();
    for number in 0..KEYS {
        assert!(cluster.ask(FIRST, &format!("q:{number}"), Command::Get).is_ok());
    }
    cluster.tick(5);
    assert!(cluster.machine(FIRST).failure().is_some_and(|error| error.is_damage()));
    cluster.heal();
    cluster.until("it is replaced", |it| it.machine(FIRST).stats().counters.resets == 1);
    assert_whole(&mut cluster);
    assert_eq!(cluster.machine(FIRST).failure(), None);
}

#[test]
fn old_copies_of_all_homes_are_kept() {
    let mut cluster = filled();
    let old = [2, 3, 4, 5].map(|node| (NodeId(node), cluster.node(NodeId(node)).disk.copy()));
    cluster.set(FIRST, "q:late", "v");
    cluster.execute(FIRST, "q:late", Command::Delete);
    cluster.converge();
    old.into_iter().for_each(|(node, disk)| cluster.replace_disk(node, disk));
    cluster.until("all are complete", |it| it.stats().all(|stats| stats.is_complete));
    cluster.tick(20);
    assert_whole(&mut cluster);
}

#[test]
fn the_exports_of_all_nodes_restore_a_cluster() {
    let mut old = filled();
    old.set(FIRST, "q:gone", "v");
    old.split(&[old.order("q:gone")[0]]);
    old.execute(old.order("q:gone")[1], "q:gone", Command::Delete);
    let mut new = restored(&backup_of(&old));
    assert_whole(&mut new);
    assert_eq!(new.get(FIRST, "q:gone"), None);
}

#[test]
fn a_node_that_is_restored_again_brings_no_deleted_key_back() {
    let backup = backup_of(&filled());
    let mut cluster = restored(&backup);
    assert_whole(&mut cluster);
    cluster.execute(FIRST, "q:1", Command::Delete);
    cluster.converge();
    cluster.replace_disk(FIRST, backup);
    cluster.until("it is an old copy", |it| it.machine(FIRST).is_old_copy());
    cluster.until("all are complete", |it| it.stats().all(|stats| stats.is_complete));
    cluster.ends_with("q:1", None, "a deleted key returns");
    cluster.ends_with("q:2", Some("1"), "a key is lost");
}

#[test]
fn a_backup_has_a_hint_that_is_delivered_between_its_views() {
    let mut cluster = Cluster::new(Mutants::NONE);
    let [first, .., lone] = cluster.order("o:k");
    cluster.split(&[lone]);
    cluster.set(lone, "o:k", "v");
    cluster.submit(lone, Request::SetInBackup(true));
    assert!(cluster.elements(first).is_empty());
    cluster.heal();
    cluster.tick(20);
    assert_eq!([first, lone].map(|it| cluster.elements(it).len()), [1, 1]);
    cluster.submit(lone, Request::SetInBackup(false));
    cluster.ends_with("o:k", Some("v"), "a write is lost");
}

#[test]
fn fewer_members_than_r_give_their_data_out_and_take_no_write_on_fewer_than_w_disks() {
    let backup = backup_of(&filled());
    let mut cluster = Cluster::with(1, |_| {});
    cluster.replace_disk(FIRST, backup);
    assert_eq!(cluster.get(FIRST, "q:1").as_deref(), Some("1"));
    let refused = Err(Error::Unavailable { needed: 2, answered: 1 });
    assert_eq!(cluster.ask(FIRST, "q:1", Command::Increment(1)), refused);
}

#[test]
fn a_stale_home_above_its_quota_does_not_keep_tombstones() {
    let mut cluster = filled();
    let [first, _, stale, ..] = cluster.order("q:missed");
    cluster.submit(stale, Request::SetSpace(Space::OverQuota));
    cluster.set(first, "q:missed", "v");
    assert_eq!(cluster.ask(first, "q:1", Command::Delete), Ok(Reply::Integer(1)));
    cluster.ends_with("q:missed", Some("v"), "a write is lost");
    for node in cluster.ids() {
        cluster.submit(node, Request::SetSpace(Space::OverQuota));
    }
    assert_eq!(cluster.ask(first, "q:2", Command::Increment(1)), Err(Error::Full));
}
