use quorate_core::NodeId;
use quorate_multiraft::EventLoop;
use quorate_multiraft::backup::StateInfo;
use quorate_multiraft::directory::DirectoryRecords;

use super::*;
use crate::{
    BrokerDirectory, FeedDirectory, FeedEntry, PlacementDirectory, Reassignment, TopicCapacity,
};

fn root(nodes: impl IntoIterator<Item = u64>) -> Membership {
    Membership::of_voters(nodes.into_iter().map(NodeId))
}

fn topic(name: &str, partitions: u32) -> NewTopic {
    let settings = [("retention.ms".to_owned(), "1000".to_owned())].into();
    NewTopic { name: name.into(), partitions, replicas: TOPIC_REPLICAS, settings }
}

fn first(event_loops: u32) -> Directory {
    Directory::default().create_coordinators(event_loops, &root(1..=3)).expect("they are new")
}

fn through_records(directory: &Directory) -> Directory {
    let DirectoryRecords { head, records, .. } = directory.records_since(&Directory::default());
    let bytes: Vec<u8> = [head].into_iter().chain(records.into_values()).flatten().collect();
    Directory::read(bytes.into()).expect("it is valid")
}

#[test]
fn a_topic_may_have_the_name_of_another_keyspace_and_keeps_its_id_and_settings()
-> Result<(), TopicRefusal> {
    let (root, mut directory) = (root(1..=3), first(1));
    let longest = "x".repeat(NAME_BYTES_MAX);
    for (name, id) in ["redis", "etcd", COORDINATOR_KEYSPACE, &longest].into_iter().zip(1..) {
        directory = directory.create_topic(&topic(name, 2), [id; 16], &root)?;
    }
    let directory = directory.grow_topic([1; 16], 5, &root)?.delete_topic([2; 16])?;
    assert_eq!(through_records(&directory), directory);
    let redis = directory.topic("redis").ok_or(TopicRefusal::NotFound)?;
    assert_eq!((redis.topic_id(), redis.shards.len()), ([1; 16], 5));
    assert_eq!(redis.settings, topic("redis", 2).settings);
    assert_eq!(directory.partition_of(redis.shards[4].group()), Some((redis, 4)));
    assert_eq!(directory.coordinators().len(), COORDINATORS as usize);
    assert!(directory.topic("etcd").is_none() && directory.is_empty());
    Ok(())
}

#[test]
fn invalid_changes_of_topics_are_refused() -> Result<(), TopicRefusal> {
    let root = root(1..=3);
    let directory = first(1).create_topic(&topic("a", 2), [1; 16], &root)?;
    let large = [("a".to_owned(), "b".repeat(SETTINGS_BYTES_MAX))].into();
    for (new, expected) in [
        (topic("a", 1), TopicRefusal::Exists),
        (topic("a/b", 1), TopicRefusal::InvalidName),
        (topic("..", 1), TopicRefusal::InvalidName),
        (topic("b", 0), TopicRefusal::InvalidPartitions),
        (topic("b", u32::MAX), TopicRefusal::InvalidPartitions),
        (NewTopic { replicas: 0, ..topic("b", 1) }, TopicRefusal::InvalidReplicas),
        (NewTopic { settings: large, ..topic("b", 1) }, TopicRefusal::SettingsTooLarge),
    ] {
        assert_eq!(directory.create_topic(&new, [2; 16], &root), Err(expected));
    }
    assert_eq!(directory.grow_topic([1; 16], 2, &root), Err(TopicRefusal::InvalidPartitions));
    assert_eq!(directory.delete_topic([0; 16]), Err(TopicRefusal::NotFound));
    Ok(())
}

#[test]
fn partitions_are_limited_by_level_number_and_memory_and_a_new_topic_encodes_only_itself()
-> Result<(), TopicRefusal> {
    let (root, mut directory) = (root(1..=3), first(1));
    for id in 1..=51 {
        let next = directory.create_topic(&topic(&format!("t{id}"), 1_000), [id; 16], &root)?;
        assert_eq!(next.records_since(&directory).records.len(), 1_001);
        let capacity = |has_level, mib: usize| TopicCapacity {
            has_level,
            has_wide_topics: false,
            memory_bytes: Some(mib << 20),
        };
        let refusal = |has_level, mib| capacity(has_level, mib).check(&directory, &next).err();
        assert_eq!(refusal(false, 4_096), (id > 4).then_some(CapacityRefusal::EarlierPartitions));
        assert_eq!(refusal(true, 4_096), (id > 50).then_some(CapacityRefusal::Partitions));
        assert_eq!(refusal(true, 256).is_some(), id > 4);
        assert_eq!(capacity(false, 1).check(&next, &directory), Ok(()), "a deletion is allowed");
        directory = next;
    }
    Ok(())
}

#[test]
fn a_wide_topic_waits_for_its_level() -> Result<(), TopicRefusal> {
    let (root, empty) = (root(1..=3), first(1));
    let narrow = empty.create_topic(&topic("a", 1_024), [1; 16], &root)?;
    let wide = narrow.grow_topic([1; 16], 1_025, &root)?;
    let capacity =
        |has_wide_topics| TopicCapacity { has_level: true, has_wide_topics, memory_bytes: None };
    assert_eq!(capacity(false).check(&empty, &narrow), Ok(()));
    assert_eq!(capacity(false).check(&narrow, &wide), Err(CapacityRefusal::EarlierTopicPartitions));
    assert_eq!(capacity(true).check(&narrow, &wide), Ok(()));
    Ok(())
}

#[test]
fn small_topics_spread_their_leaders_and_avoid_the_event_loop_of_root() -> Result<(), TopicRefusal>
{
    let mut directory = first(3);
    for (name, id) in ["a", "b", "c"].into_iter().zip(1..) {
        directory = directory.create_topic(&topic(name, 1), [id; 16], &root(1..=3))?;
    }
    let partitions = || directory.topics().flat_map(|topic| &topic.shards);
    assert!(partitions().filter_map(ShardEntry::preferred_leader).eq([2, 3, 1].map(NodeId)));
    assert!(
        partitions()
            .map(|it| quorate_multiraft::LoopLayout::Uniform.of_partition(&directory, it))
            .eq([1, 2, 1].map(EventLoop))
    );
    Ok(())
}

#[test]
fn a_broker_keeps_its_id_and_no_id_is_used_twice() {
    let register = |directory: Directory, node, port, root: &Membership| {
        directory.register_broker(NodeId(node), ("h", port), &[], root).expect("something changes")
    };
    let (before, after) = (root([70, 80]), root([70, 90]));
    let directory = register(register(first(1), 70, 1, &before), 80, 2, &before);
    assert_eq!(directory.register_broker(NodeId(70), ("h", 1), &[], &before), None);
    let directory = register(register(directory, 70, 5, &after), 90, 3, &after);
    let brokers = directory.brokers().map(|it| (it.id, it.node, it.port));
    assert!(brokers.eq([(1, 70, 5), (3, 90, 3)]));
    let closed = directory.close_broker(NodeId(70)).expect("it was open");
    assert!(closed.brokers().map(|it| it.id).eq([3]) && closed.close_broker(NodeId(70)).is_none());
    assert!(register(closed, 70, 5, &after).brokers().eq(directory.brokers()));
}

#[test]
fn a_chosen_id_is_taken_only_from_no_member() {
    let members = root([70, 80, 90]);
    let ids =
        |id, cluster: &str| crate::BrokerIds { broker: Some(id), cluster: Some(cluster.into()) };
    let register = |directory: Directory, node| {
        directory.register_broker(NodeId(node), ("h", 1), &[], &members).expect("it is new")
    };
    let mut directory = register(first(1), 70);
    assert!(ids(2, "a").assign(&mut directory, NodeId(70), &members));
    directory = register(register(directory, 80), 90);
    assert!(ids(0, "a").assign(&mut directory, NodeId(90), &members));
    assert!(!ids(2, "b").assign(&mut directory, NodeId(80), &members));
    assert!(directory.brokers().map(|it| (it.id, it.node)).eq([(0, 90), (2, 70), (3, 80)]));
    let conflict = |ids: crate::BrokerIds, members: &Membership| {
        ids.conflict(&directory, NodeId(80), members).is_some()
    };
    assert!(conflict(ids(2, "a"), &members) && conflict(ids(3, "b"), &members));
    assert!(!conflict(ids(3, "a"), &members) && !conflict(ids(2, "a"), &root([80])));
}

fn with_brokers(nodes: &[u64]) -> Directory {
    let register =
        |it: Directory, node: &u64| it.register_broker(NodeId(*node), ("h", 1), &[], &root(1..=3));
    nodes.iter().try_fold(first(1), register).expect("they are new")
}

#[test]
fn new_partitions_begin_on_brokers_and_are_led_by_them() -> Result<(), TopicRefusal> {
    for replicas in 1..=3 {
        let new = NewTopic { replicas, ..topic("a", 4) };
        let directory = with_brokers(&[2]).create_topic(&new, [1; 16], &root(1..=3))?;
        let directory = directory.grow_topic([1; 16], 6, &root(1..=3))?;
        assert!(
            directory
                .topics()
                .flat_map(|it| &it.shards)
                .all(|it| it.preferred_leader() == Some(NodeId(2)))
        );
    }
    Ok(())
}

#[test]
fn the_lister_of_groups_changes_only_when_it_fails() {
    let mut directory = with_brokers(&[1, 2, 3]);
    for (silent, expected) in [(&[2][..], 1), (&[1], 2), (&[], 2), (&[1, 2, 3], 2)] {
        let mut members = quorate_multiraft::member::holders(&root(1..=3));
        let failed = members.iter_mut().filter(|it| silent.contains(&it.node.0));
        failed.for_each(|it| it.health = quorate_placement::balancer::Health::Silent);
        directory = directory.with_health(&members);
        assert_eq!(directory.lister().map(|it| it.node), Some(expected), "{silent:?}");
    }
    let closed = directory.close_broker(NodeId(2)).expect("it was open");
    assert_eq!(closed.lister().map(|it| it.node), Some(1));
}

#[test]
fn a_topic_that_is_created_again_has_a_higher_serial_and_higher_epochs() -> Result<(), TopicRefusal>
{
    let root = root(1..=3);
    let deleted = first(1).create_topic(&topic("a", 1), [1; 16], &root)?.delete_topic([1; 16])?;
    let restored = deleted.with_epochs_above(100).restored(&[], &root).0;
    let directory =
        restored.create_topic(&topic("a", 1), [2; 16], &root)?.grow_topic([2; 16], 2, &root)?;
    let again = directory.topic("a").ok_or(TopicRefusal::NotFound)?;
    assert_eq!((again.serial, directory.topics_created()), (2, 2));
    assert!(again.epoch_floor > 100);
    assert!(again.shards.iter().all(|it| it.epoch_base() == again.epoch_floor));
    Ok(())
}

#[test]
fn producer_ids_repeat_neither_with_wrong_clocks_nor_after_restores() {
    const NOW: u64 = 1_800_000_000_000;
    let (backup, one) = first(1).take_producer_ids(NOW);
    assert!(backup.take_producer_ids(0).1.start >= one.end);
    assert!(backup.take_producer_ids(u64::MAX).1.end < i64::MAX as u64 / 2);
    let later = backup.take_producer_ids(NOW + 86_400_000).1;
    let restored = backup.restored(&[], &root(4..=6)).0;
    assert!(restored.take_producer_ids(0).1.start >= later.end);
    let [once, twice] = [NOW + 10, NOW + 20].map(|now| restored.take_producer_ids(now).1);
    assert!(twice.start >= once.end, "the same backup was restored twice");
}

#[test]
fn a_topic_knows_which_producers_may_have_written_to_a_deleted_one() -> Result<(), TopicRefusal> {
    let root = root(1..=3);
    let (directory, ids) =
        first(1).create_topic(&topic("a", 1), [1; 16], &root)?.take_producer_ids(5);
    let directory =
        directory.delete_topic([1; 16])?.create_topic(&topic("a", 1), [2; 16], &root)?;
    assert_eq!(directory.topic("a").map(|it| it.producer_id_floor), Some(ids.end - 1));
    Ok(())
}

#[test]
fn a_restored_topic_has_its_id_and_higher_leader_epochs() -> Result<(), TopicRefusal> {
    let old = first(1).create_topic(&topic("a", 1), [1; 16], &root(1..=3))?;
    let group = old.topics().map(|topic| topic.shards[0].group().0).sum();
    let state = StateInfo { group, kind: Kind::TOPIC.0.into(), term: 7, ..StateInfo::default() };
    let new = old.restored(&[state], &root(4..=6)).0;
    let restored = new.topic("a").ok_or(TopicRefusal::NotFound)?;
    assert_eq!((restored.topic_id(), &restored.settings), ([1; 16], &topic("a", 1).settings));
    assert!(restored.shards[0].epoch_base() > 7);
    Ok(())
}

/// The coordinators, topics with one to three replicas, and one with three and a feed.
fn with_topics(directory: &Directory, root: &Membership) -> Directory {
    let mut next = directory.create_coordinators(1, root).unwrap();
    for (id, replicas) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
        let name = format!("t{id}");
        let topic = NewTopic { name, partitions: 1, replicas, settings: [].into() };
        next = next.create_topic(&topic, [id; 16], root).unwrap();
    }
    next.with_feed("t4", &FeedEntry::default()).unwrap().0
}

fn counts(directory: &Directory) -> Vec<u32> {
    directory.keyspaces().map(|it| it.replicas).collect()
}

#[test]
fn an_existing_cluster_gets_the_counts_of_its_voters_and_never_fewer() {
    let old = with_topics(&Directory::default(), &root(1..=5));
    assert_eq!(counts(&old), [3, 1, 2, 3, 3]);
    let of_three = old.with_own_replicas(&root(1..=3));
    assert_eq!(counts(&of_three), [3, 1, 3, 3, 3]);
    let of_five = of_three.with_own_replicas(&root(1..=5));
    assert_eq!(counts(&of_five), [5, 1, 3, 3, 5]);
    assert_eq!(of_five.clone().with_own_replicas(&root(1..=4)), of_five);
    assert_eq!(of_five.topic("t2").map(|it| it.replicas), Some(2));
}

#[test]
fn new_shards_begin_with_their_counts_and_a_chosen_count_stays() {
    let root = root(1..=5);
    let new = with_topics(&Directory::default().with_own_replicas(&root), &root);
    let grown = new.grow_topic([2; 16], 2, &root).unwrap();
    assert!(grown.coordinators().iter().all(|it| it.nodes().len() == 5));
    assert!(grown.topic("t2").unwrap().shards.iter().all(|it| it.nodes().len() == 3));
    let chosen = grown.set_replicas(COORDINATOR_KEYSPACE, 3).unwrap();
    assert_eq!(counts(&chosen.with_chosen_count("topic/t4")), [3, 1, 3, 3, 3]);
}

#[test]
fn a_reassignment_lasts_until_the_replicas_have_moved_or_it_is_cancelled()
-> Result<(), TopicRefusal> {
    let (root, id, mut empty) = (root(1..=3), [1; 16], first(1));
    for node in (1..=3).map(NodeId) {
        empty = empty.register_broker(node, ("host", 1), &[], &root).expect("it is new");
    }
    let created = empty.create_topic(&topic("a", 1), id, &root)?.with_assignments(
        &empty,
        id,
        &[vec![2]],
        &root,
    )?;
    let shard =
        |it: &Directory| through_records(it).topic("a").expect("it exists").shards[0].clone();
    let change = |it: &Directory, brokers| {
        let (next, refusals) = it.reassign(
            id,
            &[Reassignment { partition: 0, brokers, may_change_count: true }],
            &root,
        )?;
        refusals[0].map_or(Ok(next), Err)
    };
    assert!(shard(&created).nodes().eq([NodeId(2)]));
    for brokers in [vec![], vec![1, 1], vec![4]] {
        assert!(matches!(change(&created, Some(brokers)), Err(TopicRefusal::InvalidAssignment(_))));
    }
    let waiting = change(&created, Some(vec![3]))?;
    assert!(waiting.begin_steps(&[], &root).is_none());
    let ended = waiting.begin_steps(&[], &self::root(1..=2)).expect("its target was removed");
    assert!(shard(&ended).original().next().is_none() && shard(&ended).nodes().eq([NodeId(2)]));
    let step = quorate_placement::balancer::Step::Move { from: NodeId(2), to: NodeId(3) };
    let moving = change(&created, Some(vec![3]))?
        .begin_steps(&[(COORDINATORS as usize, step)], &root)
        .expect("it moves");
    assert!(shard(&moving).original().eq([NodeId(2)]));
    assert!(shard(&change(&moving, None)?).nodes().eq([NodeId(2)]));
    let moved = moving.complete_moves(&[shard(&moving).group()].into());
    assert_eq!(shard(&moved).preferred_leader(), Some(NodeId(3)));
    assert_eq!(change(&moved, None), Err(TopicRefusal::NoReassignment));
    assert!(!shard(&moved.set_topic_replicas(id, 3, &root)?).is_pinned());
    Ok(())
}

#[test]
fn a_deletion_concerns_only_its_own_name_until_it_is_forgotten() -> Result<(), TopicRefusal> {
    let root = root(1..=3);
    let create =
        |directory: &Directory, name: &str| directory.create_topic(&topic(name, 1), [1; 16], &root);
    let fences = |directory: &Directory, name: &str| {
        create(directory, name).ok()?.topic(name).map(|it| (it.epoch_floor, it.unique_since))
    };
    let mut directory = create(&crate::remembering_deletions(first(1)), "a")?;
    directory = directory.delete_topic([1; 16])?.with_epochs_above(100).restored(&[], &root).0;
    assert_eq!(fences(&directory, "a"), Some((116, None)));
    assert_eq!(fences(&directory, "b"), Some((0, Some(0))));
    for number in 0..crate::deletions::DELETIONS_MAX {
        directory = create(&directory, &number.to_string())?.delete_topic([1; 16])?;
    }
    assert_eq!(fences(&directory, "a"), Some((116, Some(2))));
    Ok(())
}
