//! A lock, an election, a semaphore and a barrier. Start `quorate up`, and then:
//!
//! `cargo run -p quorate-client --example coordination [ETCD_ENDPOINT]`

use std::error::Error;
use std::time::Duration;

use quorate_client::proto::etcdserverpb::request_op::Request;
use quorate_client::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use quorate_client::{Client, Endpoint, Options, RecipeError, Session};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    run(&[std::env::args().nth(1).unwrap_or("127.0.0.1:2379".into()).parse()?]).await
}

pub(crate) async fn run(endpoints: &[Endpoint]) -> Result<(), Box<dyn Error>> {
    let client = Client::new(endpoints, Options::default())?;
    let session = client.session(Duration::from_secs(60)).await?;

    let lock = session.lock(b"reports").await?;
    println!("the fencing token is {}", lock.token());
    let put = PutRequest { key: "report".into(), value: "done".into(), ..Default::default() };
    let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
    let fenced = TxnRequest { compare: vec![lock.is_held()], success, failure: Vec::new() };
    assert!(client.txn(fenced).await?.succeeded);
    lock.release().await?;

    let leader = session.campaign(b"scheduler", b"10.0.0.7:8080").await?;
    assert_eq!(client.observer(b"scheduler").next().await?.value, "10.0.0.7:8080");
    tokio::select! {
        () = work() => leader.resign().await?,
        () = leader.guard().lost() => println!("no longer the leader"),
    }

    let permit = session.acquire(b"downloads", 3).await?;
    work().await;
    permit.release().await?;

    // These would be two processes.
    tokio::try_join!(take_part(&session), take_part(&session))?;
    Ok(session.close().await?)
}

async fn take_part(session: &Session) -> Result<(), RecipeError> {
    let entered = session.enter(b"round", 2).await?;
    work().await;
    entered.leave().await
}

async fn work() {
    tokio::time::sleep(Duration::from_millis(10)).await;
}
