//! Passes a request to an [`HttpApi`].
//!
//! Unlike the JSON gateway, which follows etcd, such an API is closed to pages whose origin `--cors` does not list by name.

use http::{Response, header};
use quorate_frontend::plain_http::{HttpApi, HttpRequest};

use crate::{HttpPort, ResponseBody, RouteRequest, pages};

pub(crate) async fn respond(
    port: &HttpPort,
    api: &dyn HttpApi,
    request: RouteRequest<'_>,
) -> Response<ResponseBody> {
    let RouteRequest { head, body, caller, certified_user, .. } = request;
    let connection = caller.connection.clone();
    let origin = pages::named_origin(&port.config, &head);
    let is_from_browser =
        head.headers.contains_key(header::ORIGIN) || head.headers.contains_key("sec-fetch-site");
    let is_from_page = is_from_browser && origin.is_none();
    let body = port.read_body(body, api.body_bytes_max()).await;
    let request =
        body.map(|body| HttpRequest { head, body, connection, certified_user, is_from_page });
    let mut answer = api.respond(request).await.map(ResponseBody::plain);
    pages::label(&port.config, &mut answer, origin);
    answer
}
