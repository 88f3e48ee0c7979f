use super::*;
use crate::FeedEntry;

const TIME: &str = "topic/retention.ms";
const WEEK: &str = "604800000";

fn members(count: u64) -> Membership {
    Membership::of_voters((1..=count).map(NodeId))
}

fn only(key: &str, value: &str) -> SettingValues {
    [(key.into(), value.into())].into()
}

/// Starts nodes of a cluster of two with a value, and checks the value in force after each start. `unset` stands for none.
fn play(key: &str, starts: &[(u64, &str, &str)]) -> Directory {
    let mut directory = Directory::default();
    for &(node, value, expected) in starts {
        let own = if value == "unset" { SettingValues::new() } else { only(key, value) };
        let publish = |it: &Directory| it.publish_settings(NodeId(node), Some(&own), &members(2));
        directory = publish(&directory).unwrap_or(directory);
        assert_eq!(publish(&directory), None, "a node publishes once");
        let found = ClusterSettings::of(&directory).get::<String>(key);
        assert_eq!(found.as_deref().unwrap_or("unset"), expected, "node {node} with {value}");
    }
    directory
}

#[test]
fn one_broker_lengthens_a_retention_and_only_all_shorten_it() {
    play(
        TIME,
        &[(1, "5", WEEK), (2, "9", "9"), (2, "-1", "-1"), (2, "unset", "-1"), (2, "5", "5")],
    );
    play(
        POLICY,
        &[
            (1, "compact", ""),
            (2, "compact", "compact"),
            (1, "unset", "compact"),
            (1, "delete", ""),
        ],
    );
}

#[test]
fn a_dropped_setting_returns_to_its_default_unless_that_deletes_more() {
    play(TIME, &[(1, "-1", "-1"), (1, "unset", "-1")]);
    play(TIME, &[(1, "5", WEEK), (2, "5", "5"), (1, "unset", "5"), (2, "unset", "unset")]);
    play(
        "num.partitions",
        &[(1, "3", "3"), (2, "12", "12"), (2, "unset", "3"), (1, "unset", "unset")],
    );
}

#[test]
fn a_member_that_is_no_broker_or_was_removed_has_no_say() {
    let directory = play(TIME, &[(1, "5", WEEK)]);
    let apart = directory.publish_settings(NodeId(2), None, &members(2));
    let removed = directory.publish_settings(NodeId(1), Some(&only(TIME, "5")), &members(1));
    assert_eq!(
        [apart, removed].map(|it| ClusterSettings::of(&it.unwrap()).get::<i64>(TIME)),
        [Some(5); 2]
    );
}

#[test]
fn a_restored_cluster_keeps_the_settings_that_its_members_lack() {
    let (restored, _) = play("num.partitions", &[(1, "3", "3")]).restored(&[], &members(2));
    assert_eq!(
        restored.publish_settings(NodeId(1), Some(&SettingValues::new()), &members(2)),
        None
    );
    assert_eq!(ClusterSettings::of(&restored).get::<u32>("num.partitions"), Some(3));
}

#[test]
fn an_unpublished_retention_counts_only_if_it_is_longer() {
    let of = |own| ClusterSettings::for_leader(&Directory::default(), &only(TIME, own)).0;
    assert_eq!(["-1", "5"].map(of), [only(TIME, "-1"), only(TIME, WEEK)]);
}

#[test]
fn no_default_compacts_a_redis_feed() {
    let mut topic = Keyspace::default();
    topic.record_mut().feed = Some(Box::new(FeedEntry { is_redis: true, ..FeedEntry::default() }));
    assert_eq!(
        ClusterSettings(only(POLICY, "compact,delete")).of_topic(&topic),
        only("cleanup.policy", "delete")
    );
}
