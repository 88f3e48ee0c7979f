//! The client's side of `SET` and `GET` in RESP2, without I/O.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::{Buf, BytesMut};
use quorate_resp_client::{RespLine, put_command};

use crate::connection::{Answer, Call, REPLY_BYTES_MAX, Request};

const LINE_BYTES_MAX: usize = 64 << 10;
const MALFORMED: &str = "the answer is not RESP; is this a port of the Redis API?";

/// What the next reply must be.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Expected {
    Value,
    Ok,
    /// `OK`, and then the reply to `WAITAOF`.
    OkThenCopies,
    Copies,
}

/// One connection's state.
#[derive(Debug)]
pub(crate) struct Resp {
    /// How many replicas each `SET` waits for.
    wait_aof: Option<u32>,
    calls: VecDeque<(Call, Expected)>,
    /// The error of the `SET` whose `WAITAOF` is answered next.
    refusal: Option<String>,
}

/// A reply, as far as it matters.
#[derive(Debug, PartialEq)]
enum Reply {
    Ok,
    Value {
        is_found: bool,
    },
    /// On the primary's disk, and on those of replicas.
    Copies(i64, i64),
    Error(String),
}

/// Why there is no reply.
#[derive(Debug, PartialEq)]
enum Fault {
    Incomplete,
    Malformed,
}

impl Resp {
    pub(crate) fn new(wait_aof: Option<u32>) -> Self {
        Resp { wait_aof, calls: VecDeque::new(), refusal: None }
    }

    /// Writes a request.
    pub(crate) fn send(&mut self, call: Call, request: Request, out: &mut Vec<u8>) {
        let expected = match request {
            Request::Get { key, .. } => {
                put_command::<&[u8]>(&[b"GET", &key], out);
                Expected::Value
            }
            Request::Put { key, value } => {
                put_command::<&[u8]>(&[b"SET", &key, &value], out);
                self.wait_aof.map_or(Expected::Ok, |replicas| {
                    put_command::<&[u8]>(
                        &[b"WAITAOF", b"1", replicas.to_string().as_bytes(), b"0"],
                        out,
                    );
                    Expected::OkThenCopies
                })
            }
            Request::Txn { .. } => unreachable!("`txn` is refused with --api redis"),
        };
        self.calls.push_back((call, expected));
    }

    /// Takes all whole replies from `input`. An error ends the connection.
    pub(crate) fn receive(
        &mut self,
        input: &mut BytesMut,
        answers: &mut Vec<Answer>,
    ) -> Result<(), String> {
        loop {
            let mut rest = &input[..];
            let reply = match take_reply(&mut rest) {
                Ok(reply) => reply,
                Err(Fault::Incomplete) => return Ok(()),
                Err(Fault::Malformed) => return Err(MALFORMED.into()),
            };
            input.advance(input.len() - rest.len());
            let (call, expected) = self.calls.front_mut().ok_or(MALFORMED)?;
            let outcome = match (*expected, reply) {
                (Expected::OkThenCopies, reply @ (Reply::Ok | Reply::Error(_))) => {
                    *expected = Expected::Copies;
                    if let Reply::Error(said) = reply {
                        self.refusal = Some(said);
                    }
                    continue;
                }
                (_, Reply::Error(said)) => Err(said),
                (Expected::Ok, Reply::Ok) => Ok(true),
                (Expected::Value, Reply::Value { is_found }) => Ok(is_found),
                (Expected::Copies, Reply::Copies(1.., replicas))
                    if Some(replicas) >= self.wait_aof.map(i64::from) =>
                {
                    Ok(true)
                }
                (Expected::Copies, Reply::Copies(..)) => Err("WAITAOF: too few copies".into()),
                _ => return Err(MALFORMED.into()),
            };
            answers.push((*call, self.refusal.take().map_or(outcome, Err)));
            self.calls.pop_front();
        }
    }

    /// When the oldest unanswered call was handed over.
    pub(crate) fn oldest(&self) -> Option<Instant> {
        self.calls.front().map(|(call, _)| call.sent)
    }

    /// The unanswered calls.
    pub(crate) fn into_calls(self) -> Vec<Call> {
        self.calls.into_iter().map(|(call, _)| call).collect()
    }
}

fn take_reply(input: &mut &[u8]) -> Result<Reply, Fault> {
    if input.first().is_some_and(|kind| !b"+-$*".contains(kind)) {
        return Err(Fault::Malformed);
    }
    match take_line(input)? {
        RespLine::Simple(b"OK") => Ok(Reply::Ok),
        RespLine::Null => Ok(Reply::Value { is_found: false }),
        RespLine::Array(2) => match (take_line(input)?, take_line(input)?) {
            (RespLine::Integer(own), RespLine::Integer(others)) => Ok(Reply::Copies(own, others)),
            _ => Err(Fault::Malformed),
        },
        RespLine::Error(said) => Ok(Reply::Error(String::from_utf8_lossy(said).into_owned())),
        RespLine::Bulk(length @ 0..=REPLY_BYTES_MAX) => {
            input.split_off(..length + 2).ok_or(Fault::Incomplete)?;
            Ok(Reply::Value { is_found: true })
        }
        _ => Err(Fault::Malformed),
    }
}

fn take_line<'a>(input: &mut &'a [u8]) -> Result<RespLine<'a>, Fault> {
    let Some(end) = memchr::memchr(b'\n', input) else {
        return Err(if input.len() > LINE_BYTES_MAX {
            Fault::Malformed
        } else {
            Fault::Incomplete
        });
    };
    let line = input.split_off(..=end).and_then(|line| line.strip_suffix(b"\r\n"));
    line.and_then(RespLine::parse).ok_or(Fault::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outcomes of reads (`r`) and writes (`w`) whose replies arrive byte by byte.
    fn outcomes(wait_aof: Option<u32>, calls: &str, replies: &str) -> Result<Vec<String>, String> {
        let (mut resp, mut input, mut answers) = (Resp::new(wait_aof), BytesMut::new(), Vec::new());
        for kind in calls.chars() {
            let request = match kind {
                'r' => Request::Get { key: "k".into(), is_serializable: false },
                _ => Request::Put { key: "k".into(), value: "v".into() },
            };
            let call = Call { begun: Instant::now(), sent: Instant::now() };
            resp.send(call, request, &mut Vec::new());
        }
        for byte in replies.bytes() {
            input.extend_from_slice(&[byte]);
            resp.receive(&mut input, &mut answers)?;
        }
        let text = |(_, outcome): Answer| outcome.map_or_else(|said| said, |it| it.to_string());
        Ok(answers.into_iter().map(text).collect())
    }

    #[test]
    fn replies_answer_the_calls_in_order() {
        let found = outcomes(None, "wrrw", "+OK\r\n$2\r\n\r\n\r\n$-1\r\n-OOM full\r\n");
        assert_eq!(found.unwrap(), ["true", "true", "false", "OOM full"]);
    }

    #[test]
    fn a_write_that_waits_succeeds_only_with_all_its_copies() {
        let copies = |replicas| format!("*2\r\n:1\r\n:{replicas}\r\n");
        let replies =
            format!("+OK\r\n{}-OOM\r\n{}+OK\r\n{}+OK\r\n", copies(1), copies(2), copies(3));
        let found = outcomes(Some(2), "wwww", &replies);
        assert_eq!(found.unwrap(), ["WAITAOF: too few copies", "OOM", "true"]);
    }

    #[test]
    fn what_is_not_the_reply_to_a_call_ends_the_connection() {
        for replies in ["H", "+OK\r\n", "$-2\r\n", "$99999999999\r\n", "$-1\r\n$-1\r\n", "$1\n"] {
            assert_eq!(outcomes(None, "r", replies), Err(MALFORMED.into()), "{replies:?}");
        }
    }
}
