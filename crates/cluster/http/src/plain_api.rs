//! Passes a request to the [other API](HttpApi) on the client port.
//!
//! Unlike the JSON gateway, which follows etcd, that API is closed to pages whose origin `--cors` does not list by name.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode, header};
use hyper::body::Body;
use quorate_frontend::plain_http::{HttpApi, HttpRequest};

use crate::face::Face;
use crate::grpc::{Payload, next_piece};
use crate::pages;

pub(crate) async fn respond(
    face: &Face,
    api: &dyn HttpApi,
    head: Parts,
    body: impl Body<Data = Bytes>,
    caller: SocketAddr,
    certified_user: Option<Arc<str>>,
) -> Response<Payload> {
    let origin = pages::named_origin(&face.config, &head);
    let is_from_browser =
        head.headers.contains_key(header::ORIGIN) || head.headers.contains_key("sec-fetch-site");
    let is_from_page = is_from_browser && origin.is_none();
    let body = read(face, body, api.body_bytes_max()).await;
    let request = body.map(|body| HttpRequest { head, body, caller, certified_user, is_from_page });
    let mut answer = api.respond(request).await.map(Payload::plain);
    pages::label(&face.config, &mut answer, origin);
    answer
}

pub(crate) async fn read(
    face: &Face,
    body: impl Body<Data = Bytes>,
    bytes_max: usize,
) -> Result<Bytes, (StatusCode, String)> {
    let (mut body, mut whole) = (pin!(body), Vec::new());
    let mut reservation = face.memory_budget.reservation();
    let broken = |_| (StatusCode::BAD_REQUEST, "the request's body is incomplete".to_owned());
    while let Some(piece) = next_piece(body.as_mut()).await.map_err(broken)? {
        let bytes = whole.len() + piece.len();
        if bytes > bytes_max {
            let why = format!("Request body too large, max size: {bytes_max} bytes");
            return Err((StatusCode::PAYLOAD_TOO_LARGE, why));
        }
        let reserved = reservation.grow_to(bytes);
        reserved.map_err(|error| (StatusCode::TOO_MANY_REQUESTS, error.to_string()))?;
        whole.extend_from_slice(&piece);
    }
    Ok(whole.into())
}
