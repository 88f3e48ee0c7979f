//! Conditions and deletions that pass over more keys than an entry of the log may.

use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, DeleteOptions, Permission, PutOptions, Txn, TxnOp,
};
use quorate_kv::store::Allowance;
use quorate_torture::{Cluster, NodeIndex};

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const KEYS: usize = Allowance::IN_LOG.keys + 2 * TOGETHER;
const TOGETHER: usize = 128;

/// Writes many keys `k…` with the value `1`, bound to a lease.
async fn fill(client: &mut Client) -> i64 {
    let lease = client.lease_grant(10_000, None).await.expect("a lease").id();
    let put =
        |key| TxnOp::put(format!("k{key:06}"), "1", Some(PutOptions::new().with_lease(lease)));
    for first in (0..KEYS).step_by(TOGETHER) {
        let puts: Vec<TxnOp> = (first..first + TOGETHER).map(put).collect();
        client.txn(Txn::new().and_then(puts)).await.expect("it is served");
    }
    lease
}

async fn log_in(cluster: &Cluster, user: &str) -> Client {
    let options = ConnectOptions::new().with_user(user, "secret");
    Client::connect([cluster.client_url(NodeIndex(1))], Some(options)).await.expect("a client")
}

/// Enables users: root, and one who has these permissions.
async fn add_user(client: &mut Client, permissions: Vec<Permission>) {
    client.role_add("user").await.expect("a role");
    for permission in permissions {
        client.role_grant_permission("user", permission).await.expect("a permission");
    }
    for name in ["root", "user"] {
        client.user_add(name, "secret", None).await.expect("a user");
        client.user_grant_role(name, name).await.expect("a role");
    }
    client.auth_enable().await.expect("from now on each request needs a user");
}

#[tokio::test]
async fn a_long_condition_chooses_its_block_and_both_blocks_need_their_permission() {
    let cluster = Cluster::start(BINARY, 3).await.expect("a cluster starts");
    let mut client = cluster.client(NodeIndex(0)).await.expect("a client");
    fill(&mut client).await;
    let txn = Txn::new()
        .when([Compare::value("k", CompareOp::Equal, "1").with_prefix()])
        .and_then([TxnOp::put("all", "v", None)])
        .or_else([TxnOp::put("not all", "v", None), TxnOp::get("all", None)]);
    let all = client.txn(txn.clone()).await.expect("it is served");
    assert!(all.succeeded() && all.op_responses().len() == 1, "{all:?}");
    client.put("kz", "2", None).await.expect("it is served");
    let not_all = client.txn(txn.clone()).await.expect("it is served");
    assert!(!not_all.succeeded() && not_all.op_responses().len() == 2, "{not_all:?}");
    let revisions = [all, not_all].map(|answer| answer.header().expect("a header").revision());
    assert_eq!(revisions[1], revisions[0] + 2);

    let (keys, of_failure) = (Permission::read("k").with_prefix(), Permission::write("not all"));
    add_user(&mut client, vec![keys, of_failure, Permission::read("all")]).await;
    let refusal = log_in(&cluster, "user").await.txn(txn).await.expect_err("it may not put `all`");
    assert!(refusal.to_string().contains("permission denied"), "{refusal}");
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_long_condition_is_judged_while_others_keep_writing_to_its_range() {
    let cluster = Cluster::start(BINARY, 3).await.expect("a cluster starts");
    let mut client = cluster.client(NodeIndex(0)).await.expect("a client");
    fill(&mut client).await;
    let writers = [(); 8].map(|()| {
        let mut writer = client.clone();
        tokio::spawn(async move { while writer.put("k", "1", None).await.is_ok() {} })
    });
    let txn = Txn::new()
        .when([Compare::value("k", CompareOp::Equal, "1").with_prefix()])
        .and_then([TxnOp::put("all", "v", None)]);
    for _ in 0..3 {
        assert!(client.txn(txn.clone()).await.expect("it is served").succeeded());
    }
    writers.iter().for_each(|writer| writer.abort());
    let all = client.get("all", None).await.expect("it is served");
    assert_eq!(all.kvs()[0].version(), 3, "each has happened once");
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_deletion_behind_many_deleted_keys_is_denied_to_a_user_who_may_only_read() {
    let cluster = Cluster::start(BINARY, 3).await.expect("a cluster starts");
    let mut client = cluster.client(NodeIndex(0)).await.expect("a client");
    add_user(&mut client, vec![Permission::read("k").with_prefix()]).await;
    let mut root = log_in(&cluster, "root").await;
    let lease = fill(&mut root).await;
    root.lease_revoke(lease).await.expect("it is served");
    let all = Some(DeleteOptions::new().with_prefix());
    let refusal = log_in(&cluster, "user").await.delete("k", all).await.expect_err("it may not");
    assert!(refusal.to_string().contains("permission denied"), "{refusal}");
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_deletion_finds_the_key_behind_many_deleted_ones_also_for_a_user_who_may_not_read() {
    let cluster = Cluster::start(BINARY, 3).await.expect("a cluster starts");
    let mut client = cluster.client(NodeIndex(0)).await.expect("a client");
    add_user(&mut client, vec![Permission::write("k").with_prefix()]).await;
    let mut root = log_in(&cluster, "root").await;
    for user in ["root", "user"] {
        let lease = fill(&mut root).await;
        root.put("kz", "last", None).await.expect("it is served");
        root.lease_revoke(lease).await.expect("it is served");
        let mut client = log_in(&cluster, user).await;
        for expected in [1, 0] {
            let done = client.delete("k", Some(DeleteOptions::new().with_prefix())).await;
            assert_eq!(done.expect("it is served").deleted(), expected, "{user}");
        }
    }
    cluster.finish().await.expect("every node stops cleanly");
}
