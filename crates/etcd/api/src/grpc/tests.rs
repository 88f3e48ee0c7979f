//! How one message is cut out of whatever pieces it arrives in.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use hyper::body::Frame;
use quorate_frontend::memory::NodeMemory;

use super::*;

/// A body of data frames, as a connection would deliver them.
struct Pieces(VecDeque<Bytes>);

impl Body for Pieces {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Poll::Ready(self.0.pop_front().map(|piece| Ok(Frame::data(piece))))
    }
}

/// Reads pieces that never keep anyone waiting.
fn read(pieces: impl IntoIterator<Item = Bytes>, bytes_max: usize) -> Result<Bytes, Error> {
    let mut reservation = NodeMemory::default().requests.reservation();
    let read = pin!(read_message(
        Pieces(pieces.into_iter().collect()),
        Encoding::Identity,
        bytes_max,
        Some(&mut reservation)
    ));
    match read.poll(&mut Context::from_waker(std::task::Waker::noop())) {
        Poll::Ready(message) => message,
        Poll::Pending => panic!("every piece is there, yet the reader waits"),
    }
}

fn framed(message: &[u8]) -> Bytes {
    let mut framed = BytesMut::new();
    framed.put_u8(0);
    framed.put_u32(message.len() as u32);
    framed.extend_from_slice(message);
    framed.freeze()
}

/// A thousand calls in flight are to stay in the processor's cache.
#[test]
fn the_future_of_a_call_is_small() {
    fn bytes_of<A, B, C, D, F>(_: impl FnOnce(A, B, C, D) -> F) -> usize {
        size_of::<F>()
    }
    let bytes = bytes_of(call::<quorate_http::HttpBody>);
    assert!(bytes <= 1_536, "it has {bytes} bytes; put what a plain call does not need into a box");
}

#[test]
fn a_message_in_one_piece_is_a_slice_of_it() {
    let piece = framed(b"hello");
    let message = read([piece.clone()], 100).expect("the message is whole");
    assert_eq!(message, "hello");
    assert_eq!(message.as_ptr(), piece[PREFIX_BYTES..].as_ptr());
}

#[test]
fn a_message_is_the_same_wherever_it_is_cut_into_three() {
    let whole = framed(b"hello");
    for first in 0..=whole.len() {
        for second in first..=whole.len() {
            let pieces = [whole.slice(..first), whole.slice(first..second), whole.slice(second..)];
            assert_eq!(read(pieces, 100).expect("the message is whole"), "hello");
        }
    }
}

#[test]
fn an_empty_message_is_a_message_and_no_message_is_not() {
    assert_eq!(read([framed(b"")], 100).expect("the message is whole"), "");
    assert!(matches!(read([], 100), Err(Error::Framing(_))));
}

#[test]
fn a_message_cut_short_or_followed_by_another_is_refused() {
    let whole = framed(b"hello");
    assert!(matches!(read([whole.slice(..9)], 100), Err(Error::Framing(_))));
    assert!(matches!(read([whole.slice(..4)], 100), Err(Error::Framing(_))));
    assert!(matches!(read([whole.clone(), whole], 100), Err(Error::Framing(_))));
}

#[test]
fn a_message_that_announces_too_much_is_refused_before_it_has_arrived() {
    let announced = Bytes::from_static(&[0, 0xff, 0xff, 0xff, 0xff]);
    match read([announced], 100) {
        Err(Error::MessageTooLarge { bytes, bytes_max }) => {
            assert_eq!((bytes, bytes_max), (0xffff_ffff, 100 + MESSAGE_OVERHEAD_BYTES));
        }
        other => panic!("4 GiB were taken: {other:?}"),
    }
}

#[test]
fn a_message_that_no_way_of_compression_was_named_for_is_refused() {
    let compressed = Bytes::from_static(&[1, 0, 0, 0, 1, 7]);
    assert!(matches!(read([compressed], 100), Err(Error::Framing(_))));
    assert!(matches!(read([Bytes::from_static(&[2])], 100), Err(Error::Framing(_))));
}

#[test]
fn a_refusal_is_sent_in_plain_words_and_read_as_it_was() {
    for (message, sent) in [
        ("etcdserver: user name is empty", "etcdserver: user name is empty"),
        ("50% \"a\"\n\u{e9}", "50%25 \"a\"%0A%C3%A9"),
    ] {
        let trailers = trailers(&Status::new(Code::Unknown, message));
        assert_eq!(trailers["grpc-message"], sent);
        let read = Status::from_header_map(&trailers).expect("it is a verdict");
        assert_eq!((read.code(), read.message()), (Code::Unknown, message));
    }
}

#[test]
fn every_method_is_found_at_its_path_and_at_no_other() {
    for method in Method::all() {
        let path = format!("/{}/{}", method.service(), method.name());
        assert_eq!(Method::at(&path), Some(method));
        assert_eq!(Method::at(&path[1..]), None);
        assert_eq!(Method::at(&format!("{path}/")), None);
    }
    assert_eq!(Method::at("/etcdserverpb.Cluster/Put"), None);
}

#[test]
fn methods_are_listed_in_the_order_of_their_numbers() {
    for (number, method) in Method::all().enumerate() {
        assert_eq!(method.index(), number, "{}", method.name());
    }
}

#[test]
fn a_refusal_for_memory_has_the_text_of_etcd_and_names_the_limit_beside_it() {
    let response = refusal(NodeMemory::new(256 << 20).requests.refuse().into());
    assert_eq!(response.headers()["grpc-message"], "etcdserver: too many requests");
    assert!(response.headers()["quorate-limit"].as_bytes().ends_with(b"(--memory 256MiB)"));
}
