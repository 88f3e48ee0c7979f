//! The examples run, and the manual's code is theirs.

#[path = "../../../../crates/client/examples/coordination.rs"]
#[expect(dead_code, reason = "its `main` reads the command line")]
mod coordination;
#[path = "../../../../crates/client/examples/keys.rs"]
#[expect(dead_code, reason = "its `main` reads the command line")]
mod keys;
#[path = "../../../../crates/client/examples/services.rs"]
#[expect(dead_code, reason = "its `main` reads the command line")]
mod services;

use super::{FIRST, endpoint, first_port, in_time, redis_endpoints, start_with_redis};

const PAGE: &str = include_str!("../../../../docs/services/rust-client.md");
const EXAMPLES: [&str; 4] = [
    include_str!("../../../../crates/client/examples/coordination.rs"),
    include_str!("../../../../crates/client/examples/keys.rs"),
    include_str!("../../../../crates/client/examples/orders.rs"),
    include_str!("../../../../crates/client/examples/services.rs"),
];

#[tokio::test]
async fn the_examples_run() {
    let cluster = start_with_redis(&[]).await;
    let etcd = [endpoint(cluster.client_address(FIRST))];
    in_time(keys::etcd(&etcd)).await.expect("it runs");
    in_time(keys::redis(&redis_endpoints(&cluster))).await.expect("it runs");
    in_time(services::tasks(&first_port(&cluster))).await.expect("it runs");
    in_time(services::events(&first_port(&cluster))).await.expect("it runs");
    let log = first_port(&cluster).event_log(b"bank");
    let (one, other) = (services::deposit(&log, "one"), services::deposit(&log, "other"));
    in_time(async { tokio::try_join!(one, other) }).await.expect("both run");
    in_time(services::deposit(&log, "one")).await.expect("a repeat runs");
    let ann = in_time(log.load(b"ann", b"no snapshot")).await.expect("it loads");
    assert_eq!(ann.version, 3, "each of three requests counts once");
    in_time(coordination::run(&etcd)).await.expect("it runs");
}

#[test]
fn all_code_of_the_manual_is_in_an_example() {
    let words = |code: &str| Vec::from_iter(code.split_whitespace()).join(" ");
    let blocks = PAGE.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next());
    let blocks = Vec::from_iter(blocks);
    assert!(blocks.len() > 5, "the blocks are found");
    for block in blocks {
        assert!(EXAMPLES.iter().any(|example| words(example).contains(&words(block))), "{block}");
    }
}
