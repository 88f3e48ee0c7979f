//! What pages in browsers may ask, over a real port.

use quorate_api_etcd::proto::etcdserverpb::PutRequest;
use quorate_http::HttpConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::fake_node::FakeNode;
use crate::{Served, http_config};

const PUT: &str = r#"{"key":"Zm9v","value":"YmFy"}"#;

/// Sends a request with a body, and returns all of the answer.
async fn send(served: &Served, line: &str, headers: &[&str], body: &str) -> String {
    let mut stream = TcpStream::connect(served.address).await.expect("the face is there");
    let headers = headers.join("\r\n");
    let request = format!(
        "{line} HTTP/1.1\r\n{headers}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.expect("the face reads");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.expect("the face answers");
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test]
async fn a_page_of_another_origin_writes_nothing_unless_cors_allows_it() {
    let node = FakeNode::default();
    let cors = vec!["https://app.example".to_string()];
    let config = HttpConfig { cors, ..http_config() };
    let served = Served::start_with_http(config, node.clone().start()).await;
    let host = format!("host: {}", served.address);
    let put = async |origin: &str| {
        let origin = format!("origin: {origin}");
        send(&served, "POST /v3/kv/put", &[&host, &origin], PUT).await
    };
    let refused = put("https://evil.example").await;
    assert!(refused.starts_with("HTTP/1.1 403 ") && refused.contains("--cors"), "{refused}");
    assert!(node.asked.lock().expect("no test panics with the lock").is_empty());
    let own = put(&served.url()).await;
    assert!(own.starts_with("HTTP/1.1 200 "), "{own}");
    let allowed = put("https://app.example").await;
    assert!(allowed.starts_with("HTTP/1.1 200 "), "{allowed}");
    let readable = "access-control-allow-origin: https://app.example";
    assert!(allowed.to_ascii_lowercase().contains(readable), "{allowed}");
    let asked_first = send(&served, "OPTIONS /", &[&host], "").await;
    assert!(asked_first.starts_with("HTTP/1.1 200 "), "load balancers ask this: {asked_first}");
    // A cache between them must not give the answer for one origin to another.
    for headers in [&[&*host][..], &[&host, "origin: https://app.example"]] {
        let got = send(&served, "GET /version", headers, "").await.to_ascii_lowercase();
        assert!(got.contains("\r\nvary: origin\r\n"), "{got}");
    }
}

#[tokio::test]
async fn who_calls_the_node_by_a_host_that_is_not_listed_is_told_how_to_list_it() {
    let node = FakeNode::default();
    let config = HttpConfig { host_whitelist: vec!["127.0.0.1".into()], ..http_config() };
    let served = Served::start_with_http(config, node.clone().start()).await;
    let grpc = "content-type: application/grpc";
    for (line, more) in [
        ("GET /health", "accept: */*"),
        ("POST /v3/kv/put", "accept: */*"),
        ("POST /etcdserverpb.KV/Put", grpc),
    ] {
        let refused = send(&served, line, &["host: evil.example:2379", more], PUT).await;
        assert!(refused.starts_with("HTTP/1.1 421 "), "{line}: {refused}");
        assert!(refused.contains("--host-whitelist"), "{line}: {refused}");
    }
    assert!(node.asked.lock().expect("no test panics with the lock").is_empty());
    let host = format!("host: {}", served.address);
    let taken = send(&served, "POST /v3/kv/put", &[&host], PUT).await;
    assert!(taken.starts_with("HTTP/1.1 200 "), "{taken}");
    // Clients of gRPC are no browsers.
    let put = PutRequest { key: "foo".into(), ..PutRequest::default() };
    served.kv().await.put(put).await.expect("it is let in");
    assert_eq!(node.asked.lock().expect("no test panics with the lock").len(), 2);
}
