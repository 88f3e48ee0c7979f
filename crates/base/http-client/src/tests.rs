use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{Answer, Connection, IdleConnections, TextClient, tunnel};

const WITHIN: Duration = Duration::from_secs(60);
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// A connection, and the server's end of it.
async fn connected() -> (Connection, TcpStream) {
    let (listener, address) = listen().await;
    let connection = Connection::open(&address, None, WITHIN).await.unwrap();
    (connection, listener.accept().await.unwrap().0)
}

/// Reads the head of a request, writes the answer, and returns that head.
async fn respond(server: &mut TcpStream, answer: &str) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(server.read_u8().await.unwrap().into());
    }
    server.write_all(answer.as_bytes()).await.unwrap();
    head
}

/// A call to a server that writes these bytes, and closes the connection.
async fn call(answer: &str, body_bytes_max: usize) -> io::Result<Answer> {
    let (listener, address) = listen().await;
    let client = TextClient { address: &address, dialer: None, within: WITHIN, body_bytes_max };
    let serve = async { respond(&mut listener.accept().await.unwrap().0, answer).await };
    tokio::join!(client.call("GET", "/", ""), serve).0
}

#[tokio::test]
async fn an_answer_has_a_status_and_a_bounded_body_and_anything_else_is_an_error() {
    let refusal = "HTTP/1.1 503 Service Unavailable\r\na: b\r\n\r\nno leader\n";
    let answer = call(refusal, 100).await.unwrap();
    assert_eq!(answer, Answer { status: 503, body: "no leader\n".into() });
    let endless = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n2\r\ncd\r\n";
    assert_eq!(call(endless, 3).await.unwrap().body, "abc");
    for incomplete in ["", "HTTP/1.1 200 OK\r\n", &OK[..OK.len() - 1], endless] {
        assert!(call(incomplete, 100).await.is_err(), "{incomplete:?}");
    }
    for nonsense in ["SSH-2.0\r\n\r\n", "HTTP/1.1 x\r\n\r\n"] {
        assert_eq!(call(nonsense, 100).await.unwrap_err().to_string(), "its answer is not HTTP");
    }
}

#[tokio::test]
async fn a_silent_server_ends_a_call_in_time() {
    let ((_listener, address), within) = (listen().await, Duration::from_millis(20));
    let client = TextClient { address: &address, dialer: None, within, body_bytes_max: 0 };
    assert_eq!(client.call("GET", "/", "").await.unwrap_err().to_string(), "it does not answer");
}

#[tokio::test]
async fn a_request_may_have_happened_only_if_it_was_written() {
    let (mut connection, mut server) = connected().await;
    let hang_up = async move { respond(&mut server, "").await };
    let (lost, _) = tokio::join!(connection.send(Request::default()), hang_up);
    assert!(lost.unwrap_err().may_have_happened);
    assert!(!connection.send(Request::default()).await.unwrap_err().may_have_happened);
}

#[tokio::test]
async fn an_idle_connection_is_used_again_only_for_its_server_and_while_it_is_open() {
    let (mut connection, mut server) = connected().await;
    let idle = IdleConnections::new(WITHIN, 1);
    for _ in 0..2 {
        tokio::join!(connection.send(Request::default()), respond(&mut server, OK)).0.unwrap();
        assert_eq!(connection.announced_bytes(), 2);
        assert_eq!(connection.read_body(2).await.unwrap(), b"ok");
        idle.keep("a", connection);
        idle.keep("b", connected().await.0);
        assert!(idle.take("b").await.is_none(), "there is room for one");
        connection = idle.take("a").await.unwrap();
    }
    idle.keep("a", connection);
    server.shutdown().await.unwrap();
    assert_eq!(server.read(&mut [0]).await.unwrap(), 0, "the client has seen the close");
    assert!(idle.take("a").await.is_none());

    let (expired, (connection, _server)) =
        (IdleConnections::new(Duration::ZERO, 1), connected().await);
    expired.keep("a", connection);
    assert!(expired.take("a").await.is_none());
}

#[tokio::test]
async fn a_dropped_connection_stops_writing_its_request() {
    let (mut connection, mut server) = connected().await;
    let body = Bytes::from(vec![0; 64 << 20]);
    let request = Request::put("/").body(body.clone()).unwrap();
    tokio::join!(connection.send(request), respond(&mut server, OK)).0.unwrap();
    drop(connection);
    let written = tokio::io::copy(&mut server, &mut tokio::io::sink()).await.unwrap_or(0);
    assert!(written < body.len() as u64);
}

#[tokio::test]
async fn a_tunnel_is_the_socket_behind_a_proxys_consent() {
    let refusal = "HTTP/1.1 407 No\r\nContent-Length: 9\r\n\r\nunfin";
    for (answer, expected) in [("HTTP/1.0 200 OK\r\n\r\n", None), (refusal, Some(407))] {
        let (listener, address) = listen().await;
        let socket = TcpStream::connect(address).await.unwrap();
        let mut proxy = listener.accept().await.unwrap().0;
        let request = Request::connect("a.test:443").body(Bytes::new()).unwrap();
        let (opened, head) = tokio::join!(tunnel(socket, request), respond(&mut proxy, answer));
        assert_eq!(head, "CONNECT a.test:443 HTTP/1.1\r\n\r\n");
        let opened = opened.unwrap();
        assert_eq!(opened.as_ref().err().map(|status| status.as_u16()), expected);
        if let Ok(mut socket) = opened {
            socket.write_u8(7).await.unwrap();
            assert_eq!(proxy.read_u8().await.unwrap(), 7);
        }
    }
}
