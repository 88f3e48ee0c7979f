//! A follower behind a slow connection that has missed large values: each is sent to it about once, and it catches up.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd_client::GetOptions;
use quorate_torture::Cluster;
use quorate_torture::cluster::DEADLINE;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::time::Instant;

const VALUE_BYTES: usize = 10_000_000;
const VALUES: usize = 6;
const BYTES_PER_SECOND: f64 = 20e6;
/// As much as a node's own request limit has to allow.
const REQUEST_BYTES_MAX: &str = "11000000";

/// Stands before a port, and lets through so many bytes a second, whatever the number of connections.
struct SlowLink {
    address: SocketAddr,
    carried: Arc<AtomicU64>,
}

impl SlowLink {
    async fn before(port: SocketAddr) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port is free");
        let address = listener.local_addr().expect("it has an address");
        let carried = Arc::new(AtomicU64::new(0));
        let (counter, free_at) = (carried.clone(), Arc::new(Mutex::new(Instant::now())));
        tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                // While the node behind it does not listen, it hangs up.
                let Ok(called) = TcpStream::connect(port).await else { continue };
                let (from_caller, mut to_caller) = caller.into_split();
                let (mut from_called, to_called) = called.into_split();
                tokio::spawn(carry(from_caller, to_called, free_at.clone(), counter.clone()));
                tokio::spawn(
                    async move { tokio::io::copy(&mut from_called, &mut to_caller).await },
                );
            }
        });
        SlowLink { address, carried }
    }

    fn carried(&self) -> u64 {
        self.carried.load(Ordering::Relaxed)
    }
}

async fn carry(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    free_at: Arc<Mutex<Instant>>,
    carried: Arc<AtomicU64>,
) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        let arrives_at = {
            let mut free_at = free_at.lock().await;
            let takes = Duration::from_secs_f64(read as f64 / BYTES_PER_SECOND);
            *free_at = Instant::now().max(*free_at) + takes;
            *free_at
        };
        tokio::time::sleep_until(arrives_at).await;
        if to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
        carried.fetch_add(read as u64, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn a_follower_that_missed_large_values_catches_up_over_a_slow_connection() {
    let flags = ["--max-request-bytes", REQUEST_BYTES_MAX];
    let binary = env!("CARGO_BIN_EXE_quorate");
    let mut cluster = Cluster::start_with(binary, 3, &flags).await.expect("a cluster starts");
    let leader = cluster.leader().await.expect("there is one");
    let behind = cluster.all().find(|node| *node != leader).expect("there are others");

    // From now on its peers reach it over the slow connection only.
    let link = SlowLink::before(cluster.peer_address(behind)).await;
    let members = cluster.members(leader).await.expect("the node answers");
    let member = members.iter().find(|member| member.name() == behind.to_string());
    let id = member.expect("it is a member").id();
    let mut client = cluster.client(leader).await.expect("a client");
    let url = format!("http://{}", link.address);
    client.member_update(id, [url]).await.expect("it is agreed upon");

    cluster.kill_9(behind).expect("it runs");
    for value in 0..VALUES {
        client.put(format!("k{value}"), vec![7; VALUE_BYTES], None).await.expect("two of three");
    }
    let carried_before = link.carried();
    let (began, mut last_error) = (Instant::now(), String::new());
    cluster.launch(behind).expect("it starts");
    loop {
        // The node answers once it has applied all that was written before.
        if let Ok(mut client) = cluster.client(behind).await {
            let options = GetOptions::new().with_prefix().with_count_only();
            match client.get("k", Some(options)).await {
                Ok(answer) if answer.count() == VALUES as i64 => break,
                Ok(answer) => panic!("it has {} of {VALUES} values, and answers", answer.count()),
                Err(error) => last_error = error.to_string(),
            }
        }
        assert!(began.elapsed() < DEADLINE, "it never catches up: {last_error}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let (missed, carried) = ((VALUES * VALUE_BYTES) as u64, link.carried() - carried_before);
    println!("caught up after {:?}; {carried} bytes were sent for {missed}", began.elapsed());
    assert!(carried >= missed, "it was reached another way");
    assert!(carried < 2 * missed, "{carried} bytes were sent for {missed} that it had missed");
    cluster.finish().await.expect("every node stops cleanly");
}
