//! Unary calls whose messages are encoded outside tonic. tonic's call is generic over the messages, so each method of a generated
//! client would compile it again. `quorate-codegen` makes those methods use [`call`], and they then share one copy.

use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes};
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body, StdError};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

/// The codec of messages that are already encoded.
struct Encoded;

/// Does what [`Grpc::unary`] does, with the same arguments.
pub async fn call<T, Q, A>(
    grpc: &mut Grpc<T>,
    request: Request<Q>,
    path: PathAndQuery,
    _codec: ProstCodec<Q, A>,
) -> Result<Response<A>, Status>
where
    T: GrpcService<tonic::body::Body>,
    T::ResponseBody: Body + Send + 'static,
    <T::ResponseBody as Body>::Error: Into<StdError>,
    Q: Message,
    A: Message + Default,
{
    let request = request.map(|message| message.encode_to_vec());
    let (metadata, bytes, extensions) = grpc.unary(request, path, Encoded).await?.into_parts();
    match A::decode(bytes) {
        Ok(answer) => Ok(Response::from_parts(metadata, answer, extensions)),
        Err(error) => Err(Status::internal(error.to_string())),
    }
}

impl Codec for Encoded {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
