//! The log that the groups of a node share goes once no group needs it, however little a group writes.

use super::*;
use quorate_node::root_calls::Execute;

const BUSY: GroupId = GROUPS[0];
/// Commands to the busy group.
const PUTS: u64 = 2_000;

/// A node on disks that outlive it.
fn on_disks(disks: &BTreeMap<GroupId, MemoryDisk>) -> Durable {
    let open =
        |(group, disk): (&GroupId, &MemoryDisk)| (*group, MemoryEngine::open(disk.clone()).into());
    Durable::new(disks.iter().map(open).collect())
}

/// Has one group write much, after the others have written a little.
fn write(disks: &BTreeMap<GroupId, MemoryDisk>, mutants: Mutants) -> Driven {
    let mut node = Driven::boot_with(1, on_disks(disks), |config| {
        config.raft.mutants = mutants;
        config.raft.entries_kept = 10;
        config.flush_entries = 100;
        config.log_bytes_max = 64 << 10;
    });
    for group in GROUPS {
        node.fire(Timer::Group(group, raft::Timer::Election));
    }
    node.settle();
    let value = Bytes::from(vec![b'v'; 1 << 10]);
    for id in 1..=PUTS {
        let group = if id < 10 { GROUPS[1 + id as usize % 2] } else { BUSY };
        let put = put_of(Bytes::from(format!("k{}", id % 50)), value.clone());
        node.ask(id, NodeRequest::new(group, Execute(put).into()));
        if id % 10 == 0 {
            node.settle();
        }
        if id % 50 == 0 {
            node.fire(Timer::Tick);
            node.settle();
        }
    }
    node
}

#[test]
fn groups_that_write_little_do_not_keep_the_log_of_those_that_write_much() {
    let disks: BTreeMap<GroupId, MemoryDisk> =
        GROUPS.iter().map(|group| (*group, MemoryDisk::new())).collect();
    let node = write(&disks, Mutants::NONE);
    let (last, first) = (node.host.persisted(), node.deeds.released);
    println!("of {last} records, those from {first} on are needed");
    assert!(last - first < last / 4, "of {last} records, only those before {first} can go");

    let mut durable = on_disks(&disks);
    for (number, record) in (1..).zip(node.deeds.records.clone()).skip(first as usize - 1) {
        <Node as Protocol>::fold(&mut durable, number, record);
    }
    let mut deeds = Deeds::default();
    let host = Host::boot(&node.config, durable, last, &mut deeds);
    let mut again = Driven { config: node.config.clone(), host, deeds };
    for group in GROUPS {
        again.fire(Timer::Group(group, raft::Timer::Election));
    }
    again.settle();
    for group in GROUPS {
        let digest = |node: &Driven| node.host.state().shard(group).map(|it| it.store().digest());
        assert_eq!(digest(&again), digest(&node), "shard {group}");
    }
}

#[cfg(feature = "mutants")]
#[test]
fn a_node_whose_quiet_groups_keep_the_log_is_caught() {
    let disks = GROUPS.iter().map(|group| (*group, MemoryDisk::new())).collect();
    let node = write(&disks, Mutants::only("quiet_groups_keep_the_log"));
    assert_eq!(node.deeds.released, 0, "the log goes although two groups need its beginning");
}
