//! Members come and go while clients are served: a cluster grows and shrinks, a dead node is replaced, and a node that
//! was removed says so.

use std::fs;
use std::time::Duration;

use quorate_torture::command::with_flag;
use quorate_torture::load_test::{assert_stood, load_on, serves};
use quorate_torture::ports::{self, Claim};
use quorate_torture::{Cluster, LoadOptions, NodeIndex};

async fn cluster(size: usize) -> Cluster {
    Cluster::start(env!("CARGO_BIN_EXE_quorate"), size).await.expect("a cluster starts")
}

/// Takes a node in through another one, starts it, and waits until it votes and serves.
async fn grow(cluster: &mut Cluster, through: NodeIndex, voters: usize) -> NodeIndex {
    let node = cluster.add_member(through).await.expect("it is taken in");
    cluster.launch(node).expect("it starts");
    cluster.wait_for_voters(through, voters).await.expect("it catches up and votes");
    cluster.wait_until_ready(node).await.expect("it serves");
    node
}

/// The ids of the members, by a node's account.
async fn ids(cluster: &Cluster, through: NodeIndex) -> Vec<u64> {
    let members = cluster.members(through).await.expect("the node answers");
    members.iter().map(|member| member.id()).collect()
}

#[tokio::test]
async fn a_cluster_grows_from_three_to_five_and_shrinks_again_under_load() {
    let mut cluster = cluster(3).await;
    let load = load_on(&cluster, LoadOptions::default()).await;
    let fourth = grow(&mut cluster, NodeIndex(1), 4).await;
    let fifth = grow(&mut cluster, fourth, 5).await;
    serves(&load).await;
    let seen = ids(&cluster, NodeIndex(0)).await;
    assert_eq!(seen.len(), 5);
    for node in cluster.all() {
        assert_eq!(ids(&cluster, node).await, seen, "every node names the same members");
    }
    // Two of five may be gone; of three they could not.
    for node in [0, 1] {
        cluster.kill_9(NodeIndex(node)).expect("it runs");
    }
    let mut client = cluster.client(fifth).await.expect("a client");
    client.get("k", None).await.expect("three of five serve");
    for node in [0, 1] {
        cluster.restart(NodeIndex(node)).await.expect("it comes back");
    }
    for node in [fourth, fifth] {
        cluster.remove_member(NodeIndex(2), node).await.expect("it is let go");
        let status = cluster.ended(node).await.expect("it finds out and stops");
        assert_eq!(status.code(), Some(1));
        let log = cluster.log(node);
        assert!(log.contains("was removed from its cluster"), "{log}");
    }
    serves(&load).await;
    assert_stood(&load.stop().await).await;
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_dead_node_is_replaced_and_never_comes_back() {
    let mut cluster = cluster(3).await;
    let dead = NodeIndex(0);
    cluster.kill_9(dead).expect("it runs");
    let before = ids(&cluster, NodeIndex(1)).await;
    cluster.remove_member(NodeIndex(1), dead).await.expect("it is let go");
    let new = grow(&mut cluster, NodeIndex(2), 3).await;
    let after = ids(&cluster, new).await;
    let new_ids = after.iter().filter(|id| !before.contains(id)).count();
    assert_eq!((after.len(), new_ids), (3, 1), "the new member has an id of its own");
    cluster.launch(dead).expect("it starts");
    let status = cluster.ended(dead).await.expect("it asks the others and stops");
    assert_eq!(status.code(), Some(1));
    let log = cluster.log(dead);
    assert!(log.contains("to join again, remove that directory"), "{log}");
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_node_that_nobody_has_added_is_told_how_to_add_it() {
    let mut cluster = cluster(1).await;
    let node = cluster.add_member(NodeIndex(0)).await.expect("it is taken in");
    let mut client = cluster.client(NodeIndex(0)).await.expect("a client");
    let members = cluster.members(NodeIndex(0)).await.expect("the node answers");
    let unstarted = members.iter().find(|member| member.name().is_empty()).expect("it is listed");
    client.member_remove(unstarted.id()).await.expect("one that never started may go");
    cluster.launch(node).expect("it starts");
    let status = cluster.ended(node).await.expect("it ends by itself");
    assert_eq!(status.code(), Some(1));
    let words = format!("quorate member add {node} --peer-urls http://");
    let log = cluster.log(node);
    assert!(log.contains(&words), "{log}");
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn the_leader_can_be_removed_and_leadership_can_be_moved() {
    let mut cluster = cluster(3).await;
    let leader = cluster.leader().await.expect("there is a leader");
    let other = cluster.all().find(|node| *node != leader).expect("there are three");
    let members = cluster.members(other).await.expect("the node answers");
    let to = members.iter().find(|member| member.name() == other.to_string());
    let to = to.expect("it is listed").id();
    let mut client = cluster.client(leader).await.expect("a client");
    client.move_leader(to).await.expect("the leader hands over");
    while cluster.leader().await.expect("there is a leader") != other {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.remove_member(leader, other).await.expect("a leader lets itself go");
    cluster.ended(other).await.expect("it finds out and stops");
    let mut client = cluster.client(leader).await.expect("a client");
    client.put("k", "two are left", None).await.expect("they serve");
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_member_that_has_data_starts_whatever_the_initial_flags_say() {
    let mut cluster = cluster(3).await;
    let first = NodeIndex(0);
    let mut client = cluster.client(first).await.expect("a client");
    client.put("k", "v", None).await.expect("a put");
    let before = ids(&cluster, first).await;
    let members = |node| format!("{node}={},n8=http://127.0.0.1:1", cluster.peer_url(node));
    let more: Vec<String> = cluster.all().map(members).collect();
    let nonsense = vec!["no list of members".to_owned(); 3];
    for (members, token, state, is_of_earlier_version) in [
        (None, "other", "new", false),
        (Some(more), "other", "existing", false),
        (Some(nonsense), "", "new", true),
    ] {
        cluster.kill_9_all().expect("they run");
        for node in cluster.all() {
            if is_of_earlier_version {
                let founders = cluster.data_dir(node).join("FOUNDERS");
                fs::remove_file(founders).expect("it is there");
            }
            let mut command = cluster.command(node);
            if let Some(members) = &members {
                command = with_flag(&command, "--initial-cluster", &members[node.0]);
            }
            command = with_flag(&command, "--initial-cluster-token", token);
            command = with_flag(&command, "--initial-cluster-state", state);
            cluster.launch_with(node, command).expect("it starts");
        }
        for node in cluster.all() {
            cluster.wait_until_ready(node).await.expect("it is a member as before");
            assert_eq!(ids(&cluster, node).await, before);
        }
        let mut client = cluster.client(first).await.expect("a client");
        let got = client.get("k", None).await.expect("it serves");
        assert_eq!(got.kvs()[0].value(), b"v");
    }
    cluster.finish().await.expect("every node stops cleanly");
}

/// A peer URL at which no process listens, and the claim that reserves its port.
fn free_url() -> (String, Claim) {
    let claim = ports::claim().expect("loopback has a free port");
    (format!("http://127.0.0.1:{}", claim.port), claim)
}

/// Moves a member to another port as the manual says, and waits until it serves there.
async fn relocate(cluster: &mut Cluster, node: NodeIndex, through: NodeIndex) -> Claim {
    let (url, claim) = free_url();
    let members = cluster.members(through).await.expect("the node answers");
    let member = members.iter().find(|member| member.name() == node.to_string());
    let id = member.expect("it is listed").id();
    let mut client = cluster.client(through).await.expect("a client");
    client.member_update(id, [url.clone()]).await.expect("the others are told");
    cluster.terminate(node).await.expect("it stops");
    let command = with_flag(&cluster.command(node), "--listen-peer-urls", &url);
    cluster.launch_with(node, command).expect("it starts");
    cluster.wait_until_ready(node).await.expect("it is reached where it is now");
    claim
}

#[tokio::test]
async fn members_move_in_one_way_and_an_emptied_one_finds_a_leader_that_has_moved() {
    let mut cluster = cluster(3).await;
    let [first, second, third] = [0, 1, 2].map(NodeIndex);
    let joined = grow(&mut cluster, first, 4).await;
    let _third_port = relocate(&mut cluster, third, first).await;
    let _joined_port = relocate(&mut cluster, joined, first).await;
    let members = cluster.members(first).await.expect("the node answers");
    let id =
        members.iter().find(|member| member.name() == third.to_string()).expect("it is listed");
    while cluster.leader().await.expect("there is a leader") != third {
        let leader = cluster.leader().await.expect("there is a leader");
        let mut client = cluster.client(leader).await.expect("a client");
        // Another one may lead by now.
        let _ = client.move_leader(id.id()).await;
    }
    cluster.terminate(second).await.expect("it stops");
    fs::remove_dir_all(cluster.data_dir(second)).expect("it can be removed");
    cluster
        .restart(second)
        .await
        .expect("it knows the old address alone, and is called from the new one");
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_member_that_has_moved_without_a_word_is_named_with_both_urls_and_the_command() {
    let mut cluster = cluster(3).await;
    let leader = cluster.leader().await.expect("there is a leader");
    let moved = cluster.all().find(|node| *node != leader).expect("there are three");
    let (url, _port) = free_url();
    cluster.terminate(moved).await.expect("it stops");
    let command = with_flag(&cluster.command(moved), "--listen-peer-urls", &url);
    cluster.launch_with(moved, command).expect("it starts");
    cluster.wait_until_ready(moved).await.expect("it says where it is, and is called back");
    let (known, now) = (format!("known=\"{}\"", cluster.peer_url(moved)), format!("now=\"{url}\""));
    let mend = format!("quorate member update {moved} --peer-urls {url}");
    for node in [moved, leader] {
        cluster.wait_for_line(node, &[&known, &now, &mend]).await.expect("it says what to do");
    }
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_new_member_that_would_found_a_cluster_of_its_own_is_told_how_to_join() {
    let mut cluster = cluster(1).await;
    let node = cluster.add_member(NodeIndex(0)).await.expect("it is taken in");
    let forgetful = with_flag(&cluster.command(node), "--initial-cluster-state", "new");
    cluster.launch_with(node, forgetful).expect("it starts");
    let words = ["have begun their cluster without this node", "--initial-cluster-state existing"];
    cluster.wait_for_line(node, &words).await.expect("it finds out");
    cluster.finish().await.expect("every node stops cleanly");
}
