//! Sends the answer to a long read to a client.
//!
//! gRPC wants one message, which may have gigabytes. Its length comes first, so the range is read twice: once to measure it,
//! and once to write it, in pieces of [`PIECE_BYTES`] that the connection takes when it has room. So only a few pieces are
//! in memory, however long the message is.
//!
//! For `RangeStream`, each piece is a message of its own.
//!
//! The store is read on a thread for blocking work, in turns with other answers. The answer to a client that does not read
//! holds no thread and no turn, so other long reads go on.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len, message};
use quorate_frontend::memory::{MEMORY_WITHIN, Reservation, guarded};
use quorate_frontend::tasks;
use quorate_kv::request::{KeyValue, Revision};
use quorate_kv::store::Measure;
use quorate_root::long_read::{LongRead, Reader};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Sender, channel};

use crate::convert;
use crate::error::Error;
use crate::face::EtcdService;
use crate::gateway::listed_bytes;
use crate::grpc::{self, Payload};
use crate::metadata::Metadata;
use crate::outbound::Outbound;
use crate::proto::etcdserverpb as wire;

/// How many pieces may wait for the connection.
const QUEUED_MAX: usize = 2;
/// How much is gathered before it is handed to the connection.
const PIECE_BYTES: usize = 64 << 10;
/// An answer reserves for so many pieces: those in the queue, in the writer and in the connection, and their copies in JSON.
const RESERVED_PIECES: usize = 8;
/// The memory that an answer waits for before it is measured.
const UNMEASURED_BYTES: usize = RESERVED_PIECES << 20;
/// The number of the field that holds the keys.
const KVS_TAG: u32 = 2;
/// The number of the field that holds a part of an answer.
const PART_TAG: u32 = 1;

impl EtcdService {
    /// Carries a read out, and gives the answer's payload once its length is known. What cannot be answered is refused
    /// before anything is sent.
    pub(crate) async fn stream(
        &self,
        read: LongRead,
        is_stream: bool,
        metadata: &Metadata,
    ) -> Result<Payload, Error> {
        let form = match is_stream {
            true => Form::Parts { last: Default::default() },
            false => Form::Whole { is_json: metadata.is_json },
        };
        let (readers, turns) = (self.node.readers().clone(), Arc::new(self.reader_turns(metadata)));
        let under_way = readers.begin_long_answer()?;
        let header = self.header(Revision(0), read.term()).unwrap_or_default();
        let (pieces, taken) = channel(QUEUED_MAX);
        let (reader, buffer) = (read.reader(), BytesMut::new());
        let replies = &self.admin.port.replies;
        let mut memory = replies.reservation();
        memory.wait_for(UNMEASURED_BYTES.min(replies.bytes() / 2), MEMORY_WITHIN).await?;
        let mut writing = Writing { reader, buffer, pieces, form, has_more: true };
        let place = (turns.next().await, readers.begin_to_read().await?);
        let begin =
            move || writing.begin(header, &mut memory).map(|()| (writing, Arc::new(memory)));
        let (mut writing, memory) = readers.run(place, begin).await??;
        let mut answer = Outbound::from(taken);
        answer.turns = Some(turns.clone());
        let verdict = writing.pieces.clone();
        tasks::spawn_unsupervised(async move {
            let _under_way = under_way;
            loop {
                let place = (turns.next().await, readers.await_permit().await);
                let memory = memory.clone();
                let write = move || (writing.write(&memory), writing);
                let written = match readers.run(place, write).await {
                    Ok((written, unwritten)) => {
                        writing = unwritten;
                        written
                    }
                    Err(error) => {
                        // Without an error the client would take the answer for complete. The send fails if the client has left.
                        let _ = verdict.send(Err(error.into())).await;
                        return;
                    }
                };
                let (piece, is_last) = match written {
                    Written::Piece(piece) => (Ok(piece), false),
                    Written::All(piece) => (piece, true),
                };
                // The send fails if the client has left.
                if writing.pieces.send(piece).await.is_err() {
                    // A sorted answer may hold many keys, which take too long to free in the event loop.
                    let _ = readers.run((), move || drop(writing)).await;
                    return;
                }
                if is_last {
                    return;
                }
            }
        });
        Ok(Payload::stream(answer))
    }
}

/// How an answer is divided into messages.
enum Form {
    /// One message.
    Whole {
        /// Whether it is for the gateway. Its prefix then has the length of its keys in JSON.
        is_json: bool,
    },
    /// A message for each piece.
    Parts {
        /// The other fields, which only the last message has.
        last: wire::RangeResponse,
    },
}

impl Form {
    /// Makes a piece of some encoded keys.
    fn piece(&self, mut keys: BytesMut, is_last: bool) -> Result<Bytes, Error> {
        let Form::Parts { last } = self else { return Ok(keys.freeze()) };
        if is_last {
            last.encode_raw(&mut keys);
        }
        let bytes = keys.len();
        let length = key_len(PART_TAG) + encoded_len_varint(bytes as u64) + bytes;
        let mut part = BytesMut::with_capacity(grpc::PREFIX_BYTES + length);
        grpc::put_prefix(length, &mut part)?;
        encode_key(PART_TAG, WireType::LengthDelimited, &mut part);
        encode_varint(bytes as u64, &mut part);
        part.extend_from_slice(&keys);
        Ok(part.freeze())
    }
}

/// Writes an answer in pieces.
struct Writing {
    reader: Box<dyn Reader>,
    buffer: BytesMut,
    pieces: Sender<Result<Bytes, Error>>,
    form: Form,
    /// Whether there are more keys to read.
    has_more: bool,
}

/// The outcome of an answer.
enum Written {
    /// The connection has no room for this piece, and there is more.
    Piece(Bytes),
    /// This is the last piece, or why there is no more.
    All(Result<Bytes, Error>),
}

impl Writing {
    /// Measures the answer, and adjusts its reservation. Writes the fields beside the keys, or keeps them for the last part.
    fn begin(
        &mut self,
        header: wire::ResponseHeader,
        memory: &mut Reservation,
    ) -> Result<(), Error> {
        let is_json = matches!(self.form, Form::Whole { is_json: true });
        let mut longest = 0;
        let mut size = |kv: &KeyValue| {
            // Its shares of the buffers are cheap to clone.
            let kv = convert::key_value(kv.clone());
            let bytes = message::encoded_len(KVS_TAG, &kv);
            longest = bytes.max(longest);
            if is_json { listed_bytes(&kv) } else { bytes }
        };
        let measure = match self.form {
            Form::Whole { .. } => self.reader.measure(&mut size)?,
            Form::Parts { .. } => self.reader.count()?,
        };
        let Measure { revision, count, more, bytes, .. } = measure;
        let head = wire::RangeResponse {
            header: Some(wire::ResponseHeader { revision: revision.0, ..header }),
            kvs: Vec::new(),
            more,
            count: i64::try_from(count).unwrap_or(i64::MAX),
        };
        match &mut self.form {
            Form::Whole { .. } => {
                memory.force((RESERVED_PIECES * (PIECE_BYTES + longest)).min(3 * bytes));
                let length = if is_json { bytes } else { head.encoded_len() + bytes };
                grpc::put_prefix(length, &mut self.buffer)?;
                head.encode_raw(&mut self.buffer);
            }
            Form::Parts { last } => *last = head,
        }
        Ok(())
    }

    /// Writes keys as long as the connection takes them.
    fn write(&mut self, memory: &Arc<Reservation>) -> Written {
        let Writing { reader, buffer, pieces, form, .. } = self;
        let next_piece = |buffer: &mut BytesMut, is_last| {
            let piece = form.piece(std::mem::take(buffer), is_last);
            piece.map(|piece| guarded(piece, Box::new(memory.clone())))
        };
        if !self.has_more {
            return Written::All(next_piece(buffer, true));
        }
        let mut unsent = None;
        let mut take = |kv| {
            let kv = convert::key_value(kv);
            if buffer.is_empty() {
                buffer.reserve(PIECE_BYTES + message::encoded_len(KVS_TAG, &kv));
            }
            message::encode(KVS_TAG, &kv, buffer);
            if buffer.len() < PIECE_BYTES {
                return ControlFlow::Continue(());
            }
            match pieces.try_send(next_piece(buffer, false)) {
                Ok(()) => ControlFlow::Continue(()),
                Err(TrySendError::Full(piece) | TrySendError::Closed(piece)) => {
                    unsent = Some(piece);
                    ControlFlow::Break(())
                }
            }
        };
        match (reader.read(&mut take), unsent) {
            (Err(error), _) => Written::All(Err(error.into())),
            (Ok(false), Some(piece)) if matches!(form, Form::Whole { .. }) => Written::All(piece),
            (Ok(has_more), Some(Ok(piece))) => {
                self.has_more = has_more;
                Written::Piece(piece)
            }
            (Ok(_), Some(Err(error))) => Written::All(Err(error)),
            (Ok(_), None) => Written::All(next_piece(buffer, true)),
        }
    }
}
