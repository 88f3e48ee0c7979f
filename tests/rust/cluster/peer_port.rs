//! Connections to the peer port from processes that are no members.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_torture::{Cluster, NodeIndex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::frames;

#[tokio::test]
async fn nobody_removes_a_member_through_the_peer_port_but_another_member() {
    let mut cluster =
        Cluster::start(env!("CARGO_BIN_EXE_quorate"), 3).await.expect("a cluster starts");
    let leader = cluster.leader().await.expect("there is a leader");
    let victim = cluster.all().find(|node| *node != leader).expect("there are three");
    let mut client = cluster.client(leader).await.expect("a client");
    let listed = client.member_list().await.expect("the members");
    let id = listed.header().expect("an answer has a header").cluster_id();
    let name = victim.to_string();
    let named = listed.members().iter().find(|member| member.name() == name);
    let member = NodeId(named.expect("it is listed").id());

    let mut stream = TcpStream::connect(cluster.peer_address(leader)).await.expect("it listens");
    stream.write_all(&frames::removal(id, member)).await.expect("it reads");
    let mut answer = Vec::new();
    let answered = tokio::time::timeout(Duration::from_secs(60), stream.read_to_end(&mut answer));
    answered.await.expect("it answers or hangs up").expect("the connection ends in order");
    assert_eq!(cluster.members(leader).await.expect("the members").len(), 3);
    crate::logs::await_words(&|| cluster.log(leader), "refused to change the members");

    // A follower that is asked by a client still has the leader do it.
    cluster.remove_member(victim, the_third(leader, victim)).await.expect("it is let go");
    assert_eq!(cluster.members(leader).await.expect("the members").len(), 2);
}

/// An address at which connection attempts time out, as long as the returned sockets are open.
async fn dead_address() -> (String, Vec<TcpStream>, TcpListener) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let listener = socket.listen(0).expect("it listens");
    let address = listener.local_addr().expect("it has an address");
    // The listener accepts nothing. Once its queue is full, the system drops new connections.
    let mut waiting = Vec::new();
    while let Ok(connected) =
        tokio::time::timeout(Duration::from_millis(500), TcpStream::connect(address)).await
    {
        waiting.push(connected.expect("the queue is not full yet"));
    }
    (format!("http://{address}"), waiting, listener)
}

#[tokio::test]
async fn a_member_with_a_dead_address_still_has_the_leader_change_the_members() {
    let mut cluster =
        Cluster::start(env!("CARGO_BIN_EXE_quorate"), 3).await.expect("a cluster starts");
    let mut dead = Vec::new();
    for node in cluster.all() {
        dead.push(dead_address().await);
        let through = cluster.leader().await.expect("there is a leader");
        let listed = cluster.members(through).await.expect("the members");
        let member = listed.iter().find(|member| member.name() == node.to_string());
        let urls = [dead.last().expect("there is one").0.clone(), cluster.peer_url(node)];
        let mut client = cluster.client(through).await.expect("a client");
        client.member_update(member.expect("it is listed").id(), urls).await.expect("it may");
        // The members find the other address, and there may be another leader meanwhile.
        for node in cluster.all() {
            cluster.wait_until_ready(node).await.expect("the other address is found");
        }
    }
    let leader = cluster.leader().await.expect("there is a leader");
    let follower = cluster.all().find(|node| *node != leader).expect("there are three");
    cluster.remove_member(follower, the_third(leader, follower)).await.expect("it is let go");
    cluster.wait_for_voters(leader, 2).await.expect("two are left");
}

#[tokio::test]
async fn a_member_that_is_known_at_a_wrong_address_says_that_another_is_to_be_asked() {
    let mut cluster =
        Cluster::start(env!("CARGO_BIN_EXE_quorate"), 3).await.expect("a cluster starts");
    let leader = cluster.leader().await.expect("there is a leader");
    let follower = cluster.all().find(|node| *node != leader).expect("there are three");
    let listed = cluster.members(leader).await.expect("the members");
    let named = listed.iter().find(|member| member.name() == follower.to_string());
    let id = named.expect("it is listed").id();
    let mut through_leader = cluster.client(leader).await.expect("a client");
    let (wrong, _waiting, _listener) = dead_address().await;
    through_leader.member_update(id, [wrong]).await.expect("a peer URL is not checked");
    // It says itself where it is, and so it still takes part.
    cluster.wait_until_ready(follower).await.expect("it serves");
    let mut client = cluster.client(follower).await.expect("a client");
    let right = [cluster.peer_url(follower)];
    let refused = client.member_update(id, right.clone()).await.expect_err("who is that?");
    assert!(refused.to_string().contains("ask another member"), "{refused}");
    through_leader.member_update(id, right.clone()).await.expect("another may");
    client.member_update(id, right).await.expect("it is found again");
    cluster.finish().await.expect("every node stops cleanly");
}

/// The node that is neither of these.
fn the_third(one: NodeIndex, another: NodeIndex) -> NodeIndex {
    let mut all = (0..3).map(NodeIndex);
    all.find(|node| *node != one && *node != another).expect("there are three")
}
