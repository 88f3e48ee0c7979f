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

fn time(directory: &Directory) -> String {
    ClusterSettings::of(directory).get(TIME).unwrap()
}

fn start_alone(directory: &Directory, time: &str) -> Directory {
    let next = directory.publish_settings(NodeId(1), Some(&only(TIME, time)), &members(1));
    next.unwrap_or_else(|| directory.clone())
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
fn a_member_that_is_no_broker_has_no_say() {
    let apart = play(TIME, &[(1, "5", WEEK)]).publish_settings(NodeId(2), None, &members(2));
    assert_eq!(time(&apart.unwrap()), "5");
}

#[test]
fn a_departing_broker_shortens_no_retention() {
    let directory = play(TIME, &[(1, "5", WEEK), (2, "-1", "-1")]);
    let closed = directory.publish_settings(NodeId(2), None, &members(2)).unwrap();
    assert_eq!([time(&closed), time(&start_alone(&directory, "5"))], ["-1"; 2]);
}

#[test]
fn an_upgrade_or_a_restore_shortens_no_retention_until_the_value_changes() {
    let mut upgraded = Directory::default();
    upgraded.catalog_mut().registry_mut().topics_created = 1;
    let mut new = upgraded.clone();
    new.begin_settings();
    assert_eq!(time(&start_alone(&new, "5")), "5");
    for directory in [upgraded, new.restored(&[], &members(1)).0] {
        let restarted = start_alone(&start_alone(&directory, "5"), "5");
        assert_eq!([time(&restarted), time(&start_alone(&restarted, "6"))], [WEEK, "6"]);
    }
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
