//! Restarts, member changes, damage and backups.

use quorate_core::{Mutants, NodeId};
use quorate_engine::{Engine, MemoryDisk, MemoryEngine};
use quorate_eventual::{Command, Member, Reply, import};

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
    let disk = Disk::default();
    let mut engine = MemoryEngine::open(disk.engine.clone());
    for node in old.ids() {
        import(&mut engine, old.elements(node)).expect("memory can be read");
    }
    engine.flush();
    engine.poll().expect("memory can be written");
    let mut new = Cluster::new(Mutants::NONE);
    new.replace_disk(FIRST, disk);
    assert_whole(&mut new);
    assert_eq!(new.get(FIRST, "q:gone"), None);
}
