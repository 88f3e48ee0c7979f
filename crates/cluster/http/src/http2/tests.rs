use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request};
use hyper::body::Body;
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_frontend::fair::{FairClient, FairGate};
use quorate_frontend::memory::NodeMemory;
use tokio::io::DuplexStream;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;

use super::frame::*;
use super::head::HeaderFields;
use super::hpack::{Decoder, put_field};
use super::stream::WINDOW_BYTES;
use super::*;
use crate::next_piece;

const STREAMS_MAX: u32 = 100;
const WHOLE: u8 = END_HEADERS | END_STREAM;

/// A frame of the server: its type, flags, stream and payload.
type Sent = (u8, u8, u32, Vec<u8>);

/// A client that speaks in frames.
struct Client {
    connection: Http2Connection,
    /// Each call in flight holds a clone.
    calls: Arc<()>,
}

impl Client {
    fn new() -> Self {
        let calls = Arc::new(());
        let connection = Http2Connection::new(STREAMS_MAX, service(calls.clone()));
        let mut client = Client { connection, calls };
        client.say(&[frame(SETTINGS, 0, 0, &[])]);
        client
    }

    /// Sends frames, and returns all that the server can send then.
    fn say(&mut self, frames: &[Vec<u8>]) -> Vec<Sent> {
        let input = frames.concat();
        assert_eq!(self.connection.receive(&input), Ok(input.len()));
        let mut sent = Vec::new();
        loop {
            self.connection.run();
            while let Some(one) = Frame::parse(self.connection.output.unwritten()).unwrap() {
                sent.push((one.kind, one.flags, one.stream, one.payload.to_vec()));
                self.connection.output.advance(HEADER_BYTES + one.payload.len());
            }
            if self
                .connection
                .poll_work(&Context::from_waker(std::task::Waker::noop()))
                .is_pending()
            {
                return sent;
            }
        }
    }

    fn calls(&self) -> usize {
        // The service and the client have one each.
        Arc::strong_count(&self.calls) - 2
    }
}

/// `/echo` returns the request, `/N` returns so many bytes, `/wait` does nothing, and `/panic` panics.
fn service(calls: Arc<()>) -> Http2Service {
    Box::new(move |head, body| {
        let (path, head, call) = (head.path().to_owned(), head.to_parts(), calls.clone());
        Box::pin(async move {
            let _call = call;
            match (path.as_str(), head) {
                ("/echo", Ok(head)) => {
                    let mut response = Response::new(ResponseBody::plain(read_all(body).await));
                    *response.headers_mut() = head.headers;
                    Http2Reply::Other(Box::new(response))
                }
                ("/wait", _) => std::future::pending().await,
                ("/panic", _) => std::panic::resume_unwind(Box::new(())),
                _ => Http2Reply::Call(ResponseBody::unary(
                    vec![7; path[1..].parse().unwrap_or(0)].into(),
                )),
            }
        })
    })
}

async fn read_all(body: impl Body<Data = Bytes>) -> Vec<u8> {
    let (mut body, mut all) = (pin!(body), Vec::new());
    while let Ok(Some(piece)) = next_piece(body.as_mut()).await {
        all.extend_from_slice(&piece);
    }
    all
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&header(kind, flags, stream, payload.len()), payload].concat()
}

fn block(path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let mut block = vec![0x83, 0x86];
    for (name, value) in [(":path", path)].iter().chain(more) {
        put_field(name, value.as_bytes(), &mut block);
    }
    block
}

fn request(stream: u32, flags: u8, path: &str) -> Vec<u8> {
    frame(HEADERS, flags, stream, &block(path, &[]))
}

fn setting(id: u16, value: u32) -> Vec<u8> {
    frame(SETTINGS, 0, 0, &[&id.to_be_bytes()[..], &value.to_be_bytes()].concat())
}

fn grant(stream: u32, bytes: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes())
}

fn reset(stream: u32, reason: Http2ErrorCode) -> Sent {
    (RST_STREAM, 0, stream, (reason as u32).to_be_bytes().to_vec())
}

fn data_bytes(sent: &[Sent]) -> usize {
    sent.iter().filter(|sent| sent.0 == DATA).map(|sent| sent.3.len()).sum()
}

fn ended(sent: &[Sent]) -> Vec<u32> {
    sent.iter()
        .filter(|sent| sent.0 <= HEADERS && sent.1 & END_STREAM != 0)
        .map(|sent| sent.2)
        .collect()
}

fn decoded(decoder: &mut Decoder, block: &[u8]) -> Result<String, Http2ErrorCode> {
    let mut fields = HeaderFields::default();
    decoder.decode(block, &mut fields).map_err(|violation| violation.reason)?;
    let line = |(name, value): (&[u8], &[u8])| {
        format!("{} {};", name.escape_ascii(), value.escape_ascii())
    };
    Ok(fields.after(0).map(line).collect())
}

#[test]
fn the_requests_of_rfc_7541_appendix_c_4_are_decoded() {
    let mut decoder = Decoder::new();
    for (block, expected) in [
        (
            &b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"[..],
            ":method GET;:scheme http;:path /;:authority www.example.com;",
        ),
        (
            b"\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf",
            ":method GET;:scheme http;:path /;:authority www.example.com;cache-control no-cache;",
        ),
        (
            b"\x82\x87\x85\xbf\x40\x88\x25\xa8\x49\xe9\x5b\xa9\x7d\x7f\x89\x25\xa8\x49\xe9\x5b\xb8\xe8\xb4\xbf",
            ":method GET;:scheme https;:path /index.html;:authority www.example.com;custom-key custom-value;",
        ),
    ] {
        assert_eq!(decoded(&mut decoder, block).as_deref(), Ok(expected));
    }
}

#[test]
fn damaged_blocks_and_blocks_that_expand_without_bound_are_refused() {
    let damaged: [&[u8]; 9] = [
        b"\x80",
        b"\xbe",
        b"\xff\xff\xff\xff\xff\xff\x01",
        b"\x04\x05/a",
        b"\x04\x81\xff",
        b"\x04\x81\x00",
        b"\x04\x84\xff\xff\xff\xff",
        b"\x3f\xe2\x1f",
        b"\x82\x20",
    ];
    for block in damaged {
        assert_eq!(
            decoded(&mut Decoder::new(), block),
            Err(Http2ErrorCode::Compression),
            "{block:?}"
        );
    }
    let mut decoder = Decoder::new();
    let long = [b"\x40\x01a\x7f\x81\x1e".as_slice(), &[b'v'; 3968]].concat();
    decoded(&mut decoder, &long).unwrap();
    decoded(&mut decoder, &[0xbe; 4]).unwrap();
    assert_eq!(decoded(&mut decoder, &[0xbe; 5]), Err(Http2ErrorCode::EnhanceYourCalm));
    // A second long field evicts the first.
    decoded(&mut decoder, &long).unwrap();
    assert_eq!(decoded(&mut decoder, &[0xbf]), Err(Http2ErrorCode::Compression));
}

#[test]
fn replies_follow_the_size_of_the_clients_table() {
    let (mut client, mut decoder) = (Client::new(), Decoder::new());
    for (stream, table_bytes, is_indexed) in
        [(1, 4096, false), (3, 8192, true), (5, 128, true), (7, 0, false), (9, 4096, false)]
    {
        let sent =
            client.say(&[setting(HEADER_TABLE_SIZE, table_bytes), request(stream, WHOLE, "/1")]);
        let (head, trailers) = (&sent[1].3, &sent[3].3);
        assert_eq!(
            decoded(&mut decoder, head).unwrap(),
            ":status 200;content-type application/grpc;"
        );
        assert_eq!(decoded(&mut decoder, trailers).unwrap(), "grpc-status 0;");
        assert_eq!(trailers.len() == 1, is_indexed, "{table_bytes}");
        assert_eq!(head[0] & 0xe0 == 0x20, table_bytes < 4096, "{table_bytes}");
    }
}

#[test]
fn violations_end_the_connection() {
    for (said, reason) in [
        (header(DATA, 0, 1, PAYLOAD_BYTES_MAX + 1).to_vec(), Http2ErrorCode::FrameSize),
        (frame(PING, 0, 0, &[0; 7]), Http2ErrorCode::FrameSize),
        (frame(SETTINGS, 0, 0, &[0; 7]), Http2ErrorCode::FrameSize),
        (frame(PING, 0, 3, &[0; 8]), Http2ErrorCode::Protocol),
        (frame(DATA, 0, 5, b"of an idle stream"), Http2ErrorCode::Protocol),
        (frame(DATA, 0x08, 3, &[1]), Http2ErrorCode::Protocol),
        (frame(CONTINUATION, 0, 3, &[]), Http2ErrorCode::Protocol),
        ([request(5, 0, "/1"), grant(0, 1)].concat(), Http2ErrorCode::Protocol),
        (request(1, WHOLE, "/1"), Http2ErrorCode::Protocol),
        (request(4, WHOLE, "/1"), Http2ErrorCode::Protocol),
        (setting(MAX_FRAME_SIZE, 100), Http2ErrorCode::Protocol),
        (setting(INITIAL_WINDOW_SIZE, u32::MAX), Http2ErrorCode::FlowControl),
        (grant(0, U31_MAX), Http2ErrorCode::FlowControl),
        (frame(DATA, 0, 3, &[0; PAYLOAD_BYTES_MAX]).repeat(65), Http2ErrorCode::FlowControl),
        (
            [request(5, 0, "/1"), frame(CONTINUATION, 0, 5, &[0; PAYLOAD_BYTES_MAX]).repeat(1024)]
                .concat(),
            Http2ErrorCode::EnhanceYourCalm,
        ),
    ] {
        let mut client = Client::new();
        client.say(&[request(3, END_HEADERS, "/wait")]);
        let received = client.connection.receive(&said).map_err(|violation| violation.reason);
        assert_eq!(received, Err(reason), "{:?}", &said[..HEADER_BYTES]);
    }
}

#[test]
fn a_malformed_request_or_a_panic_ends_only_its_stream() {
    let mut client = Client::new();
    let malformed = [
        ("Upper", "case"),
        ("line", "a\r\nb"),
        (":path", "/again"),
        (":status", "200"),
        ("connection", "close"),
        ("te", "gzip"),
        ("content-length", "1"),
    ];
    for (stream, field) in (1..).step_by(2).zip(malformed) {
        let sent = client.say(&[frame(HEADERS, WHOLE, stream, &block("/1", &[field]))]);
        assert_eq!(sent, [reset(stream, Http2ErrorCode::Protocol)], "{field:?}");
    }
    let sent = client.say(&[request(101, WHOLE, "/panic"), request(103, WHOLE, "/1")]);
    assert_eq!((&sent[0], ended(&sent)), (&reset(101, Http2ErrorCode::Internal), vec![103]));
}

#[test]
fn streams_beyond_the_limit_are_refused_and_a_reset_drops_the_call() {
    let mut client = Client::new();
    let requests: Vec<_> = (0..=STREAMS_MAX).map(|n| request(2 * n + 1, WHOLE, "/wait")).collect();
    assert_eq!(client.say(&requests), [reset(2 * STREAMS_MAX + 1, Http2ErrorCode::RefusedStream)]);
    assert_eq!(client.calls(), STREAMS_MAX as usize);
    assert_eq!(client.say(&[frame(RST_STREAM, 0, 1, &[0, 0, 0, 8])]), []);
    assert_eq!(client.calls(), STREAMS_MAX as usize - 1);
}

#[test]
fn a_reply_keeps_to_both_windows() {
    let mut client = Client::new();
    assert_eq!(
        data_bytes(&client.say(&[setting(INITIAL_WINDOW_SIZE, 10), request(1, WHOLE, "/70000")])),
        10
    );
    // The window is -5 now.
    assert_eq!(data_bytes(&client.say(&[setting(INITIAL_WINDOW_SIZE, 5), grant(1, 6)])), 1);
    assert_eq!(data_bytes(&client.say(&[setting(INITIAL_WINDOW_SIZE, 1 << 20)])), 65_535 - 11);
    assert_eq!(ended(&client.say(&[request(3, WHOLE, "/0")])), [3], "it needs no window");
    let sent = client.say(&[grant(0, 70_000 - 65_535)]);
    assert_eq!((data_bytes(&sent), ended(&sent)), (70_000 - 65_535, vec![1]));
}

#[test]
fn a_long_reply_holds_up_no_short_one_and_waits_for_a_client_that_does_not_read() {
    let mut client = Client::new();
    client.say(&[setting(INITIAL_WINDOW_SIZE, 1 << 30), grant(0, 1 << 30)]);
    client.connection.receive(&request(1, WHOLE, "/2000000")).unwrap();
    (0..100).for_each(|_| client.connection.run());
    assert!(
        client.connection.output.unwritten().len() < 100_000 && client.connection.takes_input()
    );
    assert_eq!(ended(&client.say(&[request(3, WHOLE, "/1")])), [3, 1]);
    client.connection.receive(&frame(PING, 0, 0, &[0; 8]).repeat(10_000)).unwrap();
    assert!(!client.connection.takes_input());
}

#[test]
fn the_window_returns_when_data_is_read_or_dropped_and_not_before() {
    let granted = |sent: Vec<Sent>| -> u32 {
        let grants = sent.into_iter().filter(|sent| (sent.0, sent.2) == (WINDOW_UPDATE, 0));
        grants.map(|sent| u32::from_be_bytes(sent.3.try_into().unwrap())).sum()
    };
    let all = |stream, flags| {
        frame(DATA, flags, stream, &[255; 1024]).repeat(WINDOW_BYTES as usize / 1024)
    };
    let mut client = Client::new();
    assert_eq!(granted(client.say(&[request(1, END_HEADERS, "/wait"), all(1, 0)])), 0);
    assert_eq!(granted(client.say(&[frame(RST_STREAM, 0, 1, &[0; 4])])), WINDOW_BYTES);
    assert_eq!(granted(client.say(&[all(1, 0)])), WINDOW_BYTES, "the stream is closed");
    assert_eq!(
        granted(client.say(&[request(3, END_HEADERS, "/echo"), all(3, 0x08)])),
        WINDOW_BYTES
    );
}

#[test]
fn a_reply_before_the_end_of_its_request_resets_only_a_grpc_stream() {
    let grpc = ("content-type", "application/grpc");
    let length = (3 * WINDOW_BYTES).to_string();
    let mut client = Client::new();
    let sent = client.say(&[frame(HEADERS, END_HEADERS, 1, &block("/1", &[grpc]))]);
    assert_eq!(sent.last(), Some(&reset(1, Http2ErrorCode::NoError)), "the rest is not needed");
    // More of them than may be open, so each must have been closed.
    let streams = (3..).step_by(2).take(STREAMS_MAX as usize + 1);
    for (stream, fields) in streams.zip(
        [&[grpc, ("content-length", &length)][..]].into_iter().chain(std::iter::repeat(&[][..])),
    ) {
        let mut sent = client.say(&[frame(HEADERS, END_HEADERS, stream, &block("/1", fields))]);
        assert_eq!(ended(&sent), [stream]);
        for _ in 0..if fields.is_empty() { 0 } else { 3 * WINDOW_BYTES / 8192 } {
            sent.extend(client.say(&[frame(DATA, 0, stream, &[7; 8192])]));
        }
        sent.extend(client.say(&[frame(DATA, END_STREAM, stream, &[])]));
        assert!(sent.iter().all(|sent| sent.0 != RST_STREAM), "stream {stream}");
    }
}

#[test]
fn an_authority_that_is_no_host_becomes_the_header_host() {
    for authority in ["#initially=[http://127.0.0.1:1]", "/run/etcd.sock", "a%2Fb", ""] {
        let head = block("/echo", &[(":authority", authority), ("host", "another")]);
        let sent = Client::new().say(&[frame(HEADERS, WHOLE, 1, &head)]);
        let echoed = decoded(&mut Decoder::new(), &sent[0].3).unwrap();
        assert!(echoed.contains(&format!(";host {authority};")), "{echoed}");
    }
}

#[test]
fn a_closing_connection_serves_the_requests_that_crossed_its_goaway() {
    let mut client = Client::new();
    client.connection.begin_to_close();
    let sent = client.say(&[request(1, END_HEADERS, "/echo")]);
    assert_eq!((sent[0].0, sent[1].0), (GOAWAY, PING));
    let sent = client.say(&[frame(PING, ACK, 0, &sent[1].3), request(3, WHOLE, "/1")]);
    assert_eq!(
        sent,
        [(GOAWAY, 0, 0, vec![0, 0, 0, 1, 0, 0, 0, 0]), reset(3, Http2ErrorCode::RefusedStream)]
    );
    assert!(!client.connection.is_over());
    assert_eq!(ended(&client.say(&[frame(DATA, END_STREAM, 1, b"last")])), [1]);
    assert!(client.connection.is_over());
}

#[test]
fn no_changed_byte_of_a_conversation_is_a_panic() {
    let indexed =
        [block("/echo", &[("content-length", "2")]), b"\x41\x83\xf1\xe3\xc7".to_vec()].concat();
    let said = [
        setting(INITIAL_WINDOW_SIZE, 1),
        frame(HEADERS, 0, 1, &indexed[..9]),
        frame(CONTINUATION, END_HEADERS, 1, &indexed[9..]),
        frame(DATA, 0x08, 1, b"\x01ab\0"),
        frame(HEADERS, WHOLE, 3, b"\x83\x86\x84\xbe"),
        frame(HEADERS, WHOLE, 1, &[]),
        grant(1, 1),
        frame(RST_STREAM, 0, 1, &[0; 4]),
        frame(GOAWAY, 0, 0, &[0; 8]),
    ]
    .concat();
    for place in 0..said.len() {
        for change in [1, 2, 4, 8, 16, 32, 64, 128, 255, said[place]] {
            let (mut client, mut input) = (Client::new(), Vec::new());
            for (at, byte) in said.iter().enumerate() {
                input.push(if at == place { byte ^ change } else { *byte });
                let Ok(taken) = client.connection.receive(&input) else { break };
                input.drain(..taken);
                client.connection.run();
            }
        }
    }
}

#[tokio::test]
async fn another_implementation_gets_its_headers_and_bodies_back() {
    let (near, mut far) = tokio::io::duplex(5000);
    let served = tokio::spawn(async move {
        far.read_exact(&mut [0; 24]).await.unwrap();
        let limits = Http2Limits { streams_max: STREAMS_MAX, keep_alive: None };
        serve(
            far,
            limits,
            NodeMemory::default().replies,
            (service(Arc::default()), FairConnection::new()),
            std::future::pending(),
        )
        .await
    });
    let mut builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    builder.initial_stream_window_size(20_000).max_header_list_size(1 << 20);
    let (sender, connection) = builder.handshake(TokioIo::new(near)).await.unwrap();
    tokio::spawn(connection);
    let mut requests = JoinSet::new();
    for number in 0..60_usize {
        let mut sender = sender.clone();
        // Each byte that a value may have. Short values pass through the table, and long ones need several frames.
        let value: Vec<u8> =
            (33..127).chain(128..=255).cycle().skip(number).take(number * number * 6).collect();
        let value = HeaderValue::from_bytes(&value).unwrap();
        let bytes = if number % 30 == 0 { 1_200_000 } else { number * 100 };
        let body = format!("{number:08}").repeat(bytes / 8).into_bytes();
        requests.spawn(async move {
            let request = Request::post("http://node/echo").header("said", &value);
            let response =
                sender.send_request(request.body(ResponseBody::plain(body.clone())).unwrap());
            let (head, echo) = response.await.unwrap().into_parts();
            assert!(head.headers["said"] == value && read_all(echo).await == body, "{number}");
        });
    }
    requests.join_all().await;
    drop(sender);
    // The client may hang up before the server has answered its GOAWAY.
    assert!(matches!(served.await.unwrap(), Ok(()) | Err(Broken::Io(_))));
}

#[tokio::test]
async fn a_client_may_still_send_while_it_reads_the_last_reply() {
    let (mut near, far) = tokio::io::duplex(5000);
    let said = [frame(SETTINGS, 0, 0, &[]), request(1, WHOLE, "/1"), frame(GOAWAY, 0, 0, &[0; 8])];
    near.write_all(&said.concat()).await.unwrap();
    let limits = Http2Limits { streams_max: 1, keep_alive: None };
    let mut served = Box::pin(serve(
        far,
        limits,
        NodeMemory::default().replies,
        (service(Arc::default()), FairConnection::new()),
        std::future::pending(),
    ));
    let mut heard = Vec::new();
    tokio::select! {
        biased;
        read = near.read_to_end(&mut heard) => assert_ne!(read.unwrap(), 0),
        ended = &mut served => panic!("the socket is closed before the client has read: {ended:?}"),
    }
    near.write_all(&grant(0, 1)).await.unwrap();
    drop(near);
    served.await.unwrap();
}

#[tokio::test]
async fn a_silent_client_is_pinged_and_given_up_only_if_it_stays_silent() {
    let soon = Duration::from_millis(1);
    for timeout in [soon, Duration::from_secs(3600)] {
        let (mut near, far) = tokio::io::duplex(5000);
        let limits =
            Http2Limits { streams_max: 1, keep_alive: Some(KeepAlive { interval: soon, timeout }) };
        let served = tokio::spawn(serve(
            far,
            limits,
            NodeMemory::default().replies,
            (service(Arc::default()), FairConnection::new()),
            std::future::pending(),
        ));
        near.write_all(&frame(SETTINGS, 0, 0, &[])).await.unwrap();
        let mut heard = Vec::new();
        // After an answer the next ping comes after the interval, however long the timeout is.
        for pings in 1..=if timeout == soon { 1 } else { 3 } {
            while heard.windows(8).filter(|bytes| *bytes == b"is alive").count() < pings {
                assert_ne!(near.read_buf(&mut heard).await.unwrap(), 0);
            }
            if timeout != soon {
                near.write_all(&frame(PING, ACK, 0, b"is alive")).await.unwrap();
            }
        }
        if timeout == soon {
            assert!(matches!(served.await.unwrap(), Err(Broken::Silent)));
        }
    }
}

/// A connection whose first call leaves a backlog at a closed gate.
struct Backlogged {
    client: DuplexStream,
    /// Has the time at which each further call began.
    begun: mpsc::UnboundedReceiver<Instant>,
    give_up: Arc<Notify>,
}

impl Backlogged {
    async fn new(waiting_calls: usize, keep_alive: Option<KeepAlive>) -> Self {
        let (mut client, far) = tokio::io::duplex(5000);
        let (closed_gate, at_gate) = (FairGate::fixed(0), FairConnection::new());
        let (give_up, (begin, mut begun)) = (Arc::new(Notify::new()), mpsc::unbounded_channel());
        let (connection, given_up) = (at_gate.clone(), give_up.clone());
        let service: Http2Service = Box::new(move |_, _| {
            let client = FairClient { api: "etcd", user: "", connection: &connection };
            let waiting =
                Vec::from_iter((0..waiting_calls).map(|_| closed_gate.enter(client, 1 << 20)));
            let given_up = given_up.clone();
            begin.send(Instant::now()).unwrap();
            Box::pin(async move {
                given_up.notified().await;
                drop(waiting);
                Http2Reply::Call(ResponseBody::default())
            })
        });
        let limits = Http2Limits { streams_max: STREAMS_MAX, keep_alive };
        let replies = NodeMemory::default().replies;
        tokio::spawn(serve(far, limits, replies, (service, at_gate), std::future::pending()));
        let first = [frame(SETTINGS, 0, 0, &[]), request(1, WHOLE, "/")].concat();
        client.write_all(&first).await.unwrap();
        begun.recv().await.unwrap();
        Backlogged { client, begun, give_up }
    }
}

#[tokio::test]
async fn a_backlog_at_the_gate_pauses_the_reading_only_briefly() {
    let before = Instant::now();
    let mut connection = Backlogged::new(1, None).await;
    connection.client.write_all(&request(3, WHOLE, "/")).await.unwrap();
    assert!(connection.begun.recv().await.unwrap() >= before + backlog::PAUSE_MAX);
}

#[tokio::test]
async fn a_connection_with_too_many_waiting_calls_is_neither_read_nor_taken_for_silent() {
    let keep_alive = KeepAlive { interval: Duration::from_millis(1), timeout: backlog::PAUSE_MAX };
    let mut connection = Backlogged::new(backlog::WAITING_CALLS_MAX, Some(keep_alive)).await;
    connection.client.write_all(&request(3, WHOLE, "/")).await.unwrap();
    let begun = tokio::time::timeout(2 * backlog::PAUSE_MAX, connection.begun.recv()).await;
    assert!(begun.is_err(), "the connection was read or closed: {begun:?}");
    connection.give_up.notify_one();
    connection.begun.recv().await.unwrap();
}
