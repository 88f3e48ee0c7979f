//! Converts the answer to a long read into JSON, piece by piece and only as fast as the client takes it.
//!
//! Each [piece](crate::long_read) is a message with whole keys, and the first also has all other fields. The list of keys is the
//! only array in their JSON, and base64 has no brackets. So the lists are joined at their brackets.

use bytes::Bytes;
use quorate_frontend::memory::guarded;
use tokio::sync::mpsc::{Sender, channel};

use super::schema::Schema;
use super::unprefixed;
use crate::error::Error;
use crate::grpc::Payload;
use crate::outbound::Outbound;

/// The body for these pieces. After a later error it ends within the list, so that no client takes it for complete.
pub(super) async fn body(schema: Schema, mut pieces: Outbound) -> Result<Payload, tonic::Status> {
    let first = unprefixed(pieces.recv().await.ok_or(Error::CutShort)??);
    let json = schema.answer(first.clone())?;
    let Some(keys) = list_in(&json) else {
        // The metrics count the call as answered at the end of its pieces.
        pieces.recv().await.transpose()?;
        return Ok(Payload::plain(json));
    };
    let end = Bytes::copy_from_slice(&json[keys.end..]);
    let beginning = guarded(json.slice(..keys.end), Box::new(first));
    let (parts, sent) = channel(1);
    tokio::spawn(send(schema, pieces, (beginning, end), parts));
    Ok(Payload::stream(sent))
}

async fn send(
    schema: Schema,
    mut pieces: Outbound,
    (beginning, end): (Bytes, Bytes),
    parts: Sender<Result<Bytes, Error>>,
) -> Option<()> {
    parts.send(Ok(beginning)).await.ok()?;
    loop {
        let room = parts.reserve().await.ok()?;
        let Some(piece) = pieces.recv().await.transpose().ok()? else {
            room.send(Ok(end));
            return Some(());
        };
        let mut json = Vec::from(schema.answer(piece.clone()).ok()?);
        if let Some(keys) = list_in(&json) {
            json[keys.start] = b',';
            // The piece carries the reservation.
            room.send(Ok(guarded(Bytes::from(json).slice(keys), Box::new(piece))));
        }
    }
}

/// The list of keys with its opening bracket, and without its closing one.
fn list_in(json: &[u8]) -> Option<std::ops::Range<usize>> {
    Some(json.iter().position(|byte| *byte == b'[')?..json.iter().rposition(|byte| *byte == b']')?)
}
