//! Converts the answer to a long read into JSON, piece by piece and only as fast as the client takes it.
//!
//! Each [piece](crate::long_read) is a message with whole keys, and the first also has all other fields. The list of keys is the
//! only array in their JSON, and base64 has no brackets. So the lists are joined at their brackets. The conversion
//! takes longer than reading, so it runs on the readers' threads too, in the answer's turns.
//!
//! The response announces its length. After a later error its body is too short, so the client sees a failed transfer, and an
//! HTTP/1.1 connection is closed.

use bytes::{Buf, Bytes};
use futures_util::future::OptionFuture;
use http::{HeaderValue, Response, header};
use quorate_frontend::memory::guarded;
use quorate_frontend::store_readers::ReaderTurns;
use tokio::sync::mpsc::{Sender, channel};
use tokio::task::spawn_blocking;

use super::schema::Schema;
use super::unprefixed;
use crate::error::Error;
use crate::grpc::Payload;
use crate::outbound::Outbound;
use crate::proto::mvccpb::KeyValue;

/// The response for these pieces. The first one's prefix has the sum of the keys' [`listed_bytes`].
pub(super) async fn response(
    schema: Schema,
    mut pieces: Outbound,
) -> Result<Response<Payload>, tonic::Status> {
    let first = pieces.recv().await.ok_or(Error::CutShort)??;
    let list_bytes = first.slice(1..).get_u32() as usize;
    let json = schema.answer(unprefixed(first.clone()))?;
    let Some(keys) = list_in(&json) else {
        // The metrics count the call as answered at the end of its pieces.
        pieces.recv().await.transpose()?;
        return Ok(Response::new(Payload::plain(json)));
    };
    let end = Bytes::copy_from_slice(&json[keys.end..]);
    let length = HeaderValue::from(keys.start + list_bytes + end.len());
    let beginning = guarded(json.slice(..keys.end), Box::new(first));
    let (parts, sent) = channel(1);
    tokio::spawn(send(schema, pieces, (beginning, end), parts));
    let mut response = Response::new(Payload::stream(sent));
    response.headers_mut().insert(header::CONTENT_LENGTH, length);
    Ok(response)
}

/// The exact length of a key in JSON, with the bracket or comma before it.
pub(crate) fn listed_bytes(kv: &KeyValue) -> usize {
    let KeyValue { key, create_revision, mod_revision, version, value, lease } = kv;
    let base64 = |bytes: &Bytes| bytes.len().div_ceil(3) * 4;
    let decimal = |number: i64| {
        let digits = number.unsigned_abs().checked_ilog10().map_or(0, |log| log as usize + 1);
        digits + usize::from(number < 0)
    };
    let fields = [
        ("key", base64(key)),
        ("create_revision", decimal(*create_revision)),
        ("mod_revision", decimal(*mod_revision)),
        ("version", decimal(*version)),
        ("value", base64(value)),
        ("lease", decimal(*lease)),
    ];
    // The closing brace takes the place of the last comma.
    let printed = fields.into_iter().filter(|(_, bytes)| *bytes > 0);
    ",{".len() + printed.map(|(name, bytes)| name.len() + bytes + r#""":"","#.len()).sum::<usize>()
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
        let turn = OptionFuture::from(pieces.turns.as_deref().map(ReaderTurns::next)).await;
        let (schema, message) = (schema.clone(), piece.clone());
        let convert = move || {
            let _turn = turn;
            schema.answer(message)
        };
        let mut json = Vec::from(spawn_blocking(convert).await.ok()?.ok()?);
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

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::method::Method;
    use crate::proto::etcdserverpb::RangeResponse;

    #[tokio::test]
    async fn only_a_complete_body_has_the_announced_length() {
        let kv = |(bytes, number): (usize, i64)| KeyValue {
            key: vec![255_u8; bytes + 1].into(),
            create_revision: number,
            mod_revision: number,
            version: number,
            value: vec![255_u8; bytes].into(),
            lease: number,
        };
        let kvs: Vec<_> =
            [0, 9, 10, -1, i64::MIN, i64::MAX].into_iter().enumerate().map(kv).collect();
        let mut first = Vec::<u8>::new();
        crate::grpc::put_prefix(2 * kvs.iter().map(listed_bytes).sum::<usize>(), &mut first)
            .unwrap();
        let piece = RangeResponse { kvs, count: 12, ..Default::default() }.encode_to_vec();
        first.extend_from_slice(&piece);
        for last in [Ok(Bytes::from(piece)), Err(Error::CutShort)] {
            let (is_complete, (pieces, taken)) = (last.is_ok(), channel::<Result<Bytes, Error>>(2));
            pieces.try_send(Ok(first.clone().into())).unwrap();
            pieces.try_send(last).unwrap();
            drop(pieces);
            let answer = response(Schema::of(Method::Range), taken.into()).await.unwrap();
            let (head, body) = answer.into_parts();
            let (mut parts, mut bytes) =
                (crate::gateway::messages_of(body).expect("it is a stream"), 0_usize);
            while let Some(Ok(part)) = parts.recv().await {
                bytes += part.len();
            }
            assert_eq!(head.headers[header::CONTENT_LENGTH] == bytes.to_string(), is_complete);
        }
    }
}
