//! `quorate up --demo`: the data and the load of a small shop, so that the console has something to show.
//!
//! Each API has a load that writes its sample data and then runs until a request fails. It then starts again, so it must accept
//! the data of an earlier run. The APIs with commands of their own keep their loads beside those.

use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use quorate_client::proto::etcdserverpb::{PutRequest, RangeRequest};
use quorate_client::{Client, Dialer, Endpoint, Options};
use tokio::time::sleep;

use super::apis::APIS;
use super::layout::Layout;
use super::node::call_http;
use crate::error::CliError;
use crate::{complain, print};

const PAUSE: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const LEASE_TTL: Duration = Duration::from_secs(30);

const SETTINGS: [(&str, &str); 3] = [
    ("demo/config/currency", "EUR"),
    ("demo/config/features/gift-wrap", "on"),
    ("demo/config/shipping", r#"{"free_from": 50, "days": 2}"#),
];
/// The service and the port of each instance, and what it reports to its check.
const INSTANCES: [(&str, u16, &str); 4] = [
    ("demo-web", 8081, "pass"),
    ("demo-web", 8082, "pass"),
    ("demo-payments", 8083, "pass"),
    ("demo-payments", 8084, "warn"),
];

/// The load of one API.
pub(super) type DemoLoad = fn(DemoTarget) -> LocalBoxFuture<'static, Result<(), CliError>>;

/// How a load reaches the cluster. In a secure cluster, root's certificate is the login.
#[derive(Clone)]
pub(super) struct DemoTarget {
    /// The API's own ports, as `HOST:PORT`.
    pub(super) addresses: Vec<String>,
    pub(super) dialer: Option<Dialer>,
    pub(super) client: Client,
    /// After each failure, another node's port is the first.
    client_ports: Vec<u16>,
}

/// Loads each API that the cluster serves, until the future is dropped.
pub(super) async fn run(
    layout: &Layout,
    endpoints: &[Endpoint],
    dialer: Option<Dialer>,
) -> Result<(), CliError> {
    let client = Client::new(endpoints, Options::default())?;
    let client_ports = layout.members.iter().map(|it| it.client_port).collect();
    let target = DemoTarget { addresses: layout.endpoints(), dialer, client, client_ports };
    let mut loads =
        vec![keep_running("The etcd API", |it| Box::pin(etcd(it.client)), target.clone())];
    for api in APIS {
        let addresses = api.addresses(layout);
        if !addresses.is_empty() {
            loads.push(keep_running(
                api.name,
                api.demo,
                DemoTarget { addresses, ..target.clone() },
            ));
        }
    }
    print(
        "The demo now writes sample data and keeps a light load; its names begin with \"demo\".\n",
    )?;
    join_all(loads).await;
    Ok(())
}

async fn keep_running(api: &'static str, load: DemoLoad, mut target: DemoTarget) {
    let mut is_reported = false;
    loop {
        // The user is invited to kill nodes, and repeated errors would hide how the other nodes react.
        if let Err(error) = load(target.clone()).await
            && !is_reported
        {
            let error = error.to_string();
            let cause = error.lines().next().unwrap_or_default();
            complain(&format!(
                "{api} has failed a request of the demo, which goes on trying: {cause}"
            ));
            is_reported = true;
        }
        target.client_ports.rotate_left(1);
        sleep(PAUSE).await;
    }
}

async fn etcd(client: Client) -> Result<(), CliError> {
    let put = |key: &str, value: &str, lease: i64| {
        client.put(PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            lease,
            ..PutRequest::default()
        })
    };
    for (key, value) in SETTINGS {
        put(key, value, 0).await?;
    }
    let session = client.session(LEASE_TTL).await?;
    for round in 0..u64::MAX {
        put(
            &format!("demo/workers/{}", round % 3),
            &format!("packing order {round}"),
            session.lease_id(),
        )
        .await?;
        for (key, _) in SETTINGS {
            client.range(RangeRequest { key: key.into(), ..RangeRequest::default() }).await?;
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// The checks have a TTL, so the nodes connect to none of the instances.
pub(super) async fn registry(target: DemoTarget) -> Result<(), CliError> {
    let (port, dialer) = (target.client_ports[0], target.dialer.as_ref());
    let call = async |method: &str, path: &str, body: &str| {
        call_http(port, dialer, method, path, body, ANSWER_WITHIN).await.map_err(CliError::NotDone)
    };
    call("PUT", "/v1/kv/demo/web/banner", "Fresh tea every day").await?;
    for (name, port, _) in INSTANCES {
        let check = r#"{"TTL": "30s", "Status": "passing"}"#;
        let instance = format!(
            r#"{{"ID": "{name}-{port}", "Name": "{name}", "Port": {port}, "Check": {check}}}"#
        );
        call("PUT", "/v1/agent/service/register", &instance).await?;
    }
    loop {
        for (name, port, report) in INSTANCES {
            call("PUT", &format!("/v1/agent/check/{report}/service:{name}-{port}"), "").await?;
            call("GET", &format!("/v1/health/service/{name}"), "").await?;
            sleep(PAUSE).await;
        }
    }
}
