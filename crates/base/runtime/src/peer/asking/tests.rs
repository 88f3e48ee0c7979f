use std::sync::atomic::AtomicU32;

use futures_util::FutureExt;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::{JoinHandle, yield_now};

use super::*;
use crate::handle::{Handle, Question};
use crate::memory::NodeMemory;
use crate::peer::answering::{Answerer, CallQueue};

const WITHIN: Duration = Duration::from_secs(600);

/// Both ends of a connection. The test answers the questions.
struct Pair {
    dialled: Arc<Dialled>,
    questions: UnboundedReceiver<Question<Bytes, Bytes>>,
    peer: JoinHandle<()>,
    pool: Arc<MemoryPool>,
}

impl Pair {
    async fn new() -> Self {
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(port.local_addr().unwrap()).await.unwrap();
        let (mut reader, mut writer) = port.accept().await.unwrap().0.into_split();
        let (pool, (enquiries, questions)) = (NodeMemory::default().replies, Handle::channel());
        let dialled = Dialled::new(Link::Plain(tcp), &pool);
        assert!(dialled.call(b"early", WITHIN).await.is_none(), "there was no offer");
        let level = Arc::new(AtomicU32::new(1));
        let answerer = Answerer { enquiries, pool: pool.clone(), level, calls_level: 1 };
        let peer = tokio::spawn(async move {
            let ((queue, calls), mut buffer) = (CallQueue::new(), BytesMut::new());
            let read = async {
                while reader.read_buf(&mut buffer).await.unwrap() > 0 {
                    while let Some((kind, body)) = frame::take(&mut buffer, usize::MAX).unwrap() {
                        if kind == Kind::Call {
                            queue.push(body).unwrap();
                        }
                    }
                }
            };
            tokio::join!(read, answerer.run(calls, &mut writer)).1.unwrap();
        });
        let listener = dialled.clone();
        tokio::spawn(async move { (listener.listen().await, listener.close()) });
        while !lock(&dialled.state).takes_calls {
            yield_now().await;
        }
        Pair { dialled, questions, peer, pool }
    }

    /// Returns the call, once its question has arrived, and the sender of its answer.
    async fn ask(&mut self) -> (JoinHandle<Result<Bytes, RpcError>>, oneshot::Sender<Bytes>) {
        let dialled = self.dialled.clone();
        let call = tokio::spawn(async move { dialled.call(b"question", WITHIN).await.unwrap() });
        let Question { request, answer, .. } = self.questions.recv().await.unwrap();
        assert_eq!(request, "question");
        (call, answer)
    }
}

#[tokio::test]
async fn a_short_answer_overtakes_a_long_one_whose_memory_is_counted() {
    let mut pair = Pair::new().await;
    let ((long, to_long), (short, to_short)) = (pair.ask().await, pair.ask().await);
    let bytes = Bytes::from(b"1234567".repeat(frame::ANSWER_BYTES_MAX / 7));
    to_long.send(bytes.clone()).unwrap();
    while lock(&pair.dialled.state).reservation.bytes() == 0 {
        yield_now().await;
    }
    to_short.send("short".into()).unwrap();
    assert_eq!(short.await.unwrap().unwrap(), "short");
    assert!(!long.is_finished() && pair.pool.reserved_bytes() > bytes.len());
    assert!(long.await.unwrap().unwrap() == bytes);
    assert_eq!(pair.pool.reserved_bytes(), 0);
}

#[tokio::test]
async fn a_call_counts_until_the_peer_has_ended_it_and_a_break_ends_all() {
    let (mut pair, mut calls) = (Pair::new().await, Vec::new());
    for _ in 0..IN_FLIGHT_MAX {
        calls.push(pair.ask().await);
    }
    calls[0].0.abort();
    yield_now().await;
    assert!(pair.dialled.call(b"too many", WITHIN).await.is_none());
    let (failed, _) = calls.pop().map(|(call, answer)| (call, drop(answer))).unwrap();
    assert!(!failed.await.unwrap().unwrap_err().did_not_happen());
    let (last, _answer) = pair.ask().await;
    pair.peer.abort();
    assert!(!last.await.unwrap().unwrap_err().did_not_happen());
    assert!(pair.dialled.call(b"late", WITHIN).await.is_none());
}

#[tokio::test]
async fn no_question_is_sent_inside_a_message_or_from_another_thread() {
    let mut pair = Pair::new().await;
    assert!(thread::scope(|it| it.spawn(|| pair.dialled.begin(b"").is_none()).join().unwrap()));
    let mut message = BytesMut::new();
    frame::put(&mut message, Kind::Message, |it| it.put_bytes(0, 32 << 20));
    while !message.is_empty() {
        pair.dialled.writable().await.unwrap();
        message.advance(pair.dialled.try_write(&message).unwrap_or(0));
        assert!(
            message.is_empty()
                || matches!(pair.dialled.call(b"", WITHIN).now_or_never(), Some(None))
        );
    }
    let (call, answer) = pair.ask().await;
    answer.send("after".into()).unwrap();
    assert_eq!(call.await.unwrap().unwrap(), "after");
}

#[tokio::test]
async fn an_invalid_part_ends_the_connection() {
    let mut pair = Pair::new().await;
    let _call = pair.ask().await;
    let mut state = lock(&pair.dialled.state);
    for body in [&b"\x01"[..], b"\x02\0\0\0\0\0\0\0\x01", b"\x01\0\0\0\0\0\0\0\x03"] {
        frame::put(&mut state.received, Kind::Part, |it| it.put_slice(body));
        assert_eq!(state.take_frames(), Err("the reply is invalid".into()));
    }
    let part = Bytes::from([&1_u64.to_le_bytes()[..], &vec![0; 1 + PART_BYTES]].concat());
    let taken = (0..1000).take_while(|_| state.take_part(part.clone()).is_some()).count();
    assert_eq!(taken * PART_BYTES, frame::ANSWER_BYTES_MAX);
}
