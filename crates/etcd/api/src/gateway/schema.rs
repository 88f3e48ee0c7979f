//! Converts between JSON and messages, by the generated [`table`].
//!
//! Fields are printed under their original names, and left out if they are empty. 64-bit integers are printed as strings,
//! and bytes in base64. Input may have any form that proto3's JSON mapping allows. Unknown fields and unknown names of
//! enum values are ignored. Both are as in etcd 3.6's gateway. Base64 may be broken into lines, as `base64` prints it.

use bytes::Bytes;
use quorate_admin::command::Command;
use tonic::Status;

use super::{from_json, table, to_json};
use crate::error::Error;
use crate::grpc::{self, PREFIX_BYTES};
use crate::method::Method;

/// What a method takes and gives.
#[derive(Clone)]
pub(super) struct Schema {
    input: &'static table::Message,
    output: &'static table::Message,
}

impl Schema {
    pub(super) fn of(method: Method) -> Self {
        let (service, name) = (method.service(), method.name());
        let found = table::METHODS.iter().find(|it| it.name == name && it.service == service);
        let found = found.expect("a .proto file declares each method");
        let output = match method {
            // This reply has more fields than the message that the service declares.
            Method::Admin(Command::ShardRecover) => &table::QUORATE_SHARDS__RECOVERY_REPORT,
            _ => found.output,
        };
        Schema { input: found.input, output }
    }

    /// A request with what stands before it.
    pub(super) fn request(&self, json: &[u8]) -> Result<Bytes, Status> {
        let mut framed = vec![0; PREFIX_BYTES];
        from_json::append(self.input, json, &mut framed)
            .map_err(|error| Error::Json(error.to_string()))?;
        grpc::put_prefix(framed.len() - PREFIX_BYTES, &mut &mut framed[..PREFIX_BYTES])?;
        // Keys and values stay slices of this buffer, so they would keep its spare capacity.
        Ok(framed.into_boxed_slice().into())
    }

    /// An answer in JSON.
    pub(super) fn answer(&self, message: Bytes) -> Result<Bytes, Status> {
        let mut json = Vec::with_capacity(json_bytes(&message));
        self.write(&message, &mut json)?;
        Ok(json.into())
    }

    /// An answer of a stream, as a line.
    pub(super) fn result(&self, message: Bytes) -> Result<Bytes, Status> {
        let mut line = Vec::with_capacity(json_bytes(&message));
        line.extend_from_slice(b"{\"result\":");
        self.write(&message, &mut line)?;
        line.extend_from_slice(b"}\n");
        Ok(line.into())
    }

    fn write(&self, message: &[u8], json: &mut Vec<u8>) -> Result<(), Status> {
        to_json::append(self.output, message, json)
            .map_err(|error| Status::internal(format!("grpc: the message does not parse: {error}")))
    }
}

/// The usual length of a message in JSON. Base64 makes four bytes of three.
fn json_bytes(message: &[u8]) -> usize {
    message.len() / 8 * 11 + 256
}

#[cfg(test)]
mod tests {
    use crate::proto::etcdserverpb as wire;

    use prost::Message;

    use super::*;

    fn framed(method: Method, json: &str) -> Bytes {
        Schema::of(method).request(json.as_bytes()).expect("it is a request")
    }

    #[test]
    fn a_request_may_spell_names_numbers_and_enums_as_it_likes() {
        let expected = wire::RangeRequest {
            key: "foo".into(),
            range_end: "fop".into(),
            limit: 2,
            sort_order: 2,
            sort_target: 3,
            ..Default::default()
        };
        let expected = grpc::frame(&expected).expect("it is short");
        for json in [
            r#"{"key":"Zm9v","range_end":"Zm9w","limit":2,"sort_order":"DESCEND","sort_target":"MOD"}"#,
            r#"{"key":"Zm9v","rangeEnd":"Zm9w","limit":"2","sortOrder":2,"sortTarget":3,"later":[{}]}"#,
        ] {
            assert_eq!(framed(Method::Range, json), expected, "{json}");
        }
    }

    #[test]
    fn base64_may_be_broken_into_lines_wherever_it_stands_and_names_keep_theirs() {
        let put = |value: &str| wire::PutRequest {
            key: "foo".into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        let expected = grpc::frame(&put("two lines")).expect("it is short");
        for lines in [r"dHdvIG\nxpbmVz", r"dHdvIG\r\nxpbmVz\n", r"dHdvIG\u000axpbmVz"] {
            let json = format!(r#"{{"key":"Zm9v","value":"{lines}"}}"#);
            assert_eq!(framed(Method::Put, &json), expected, "{json}");
        }
        let request = wire::request_op::Request::RequestPut(put("two lines"));
        let success = vec![wire::RequestOp { request: Some(request) }];
        let expected = grpc::frame(&wire::TxnRequest { success, ..Default::default() });
        let json = r#"{"success":[{"requestPut":{"key":"Zm9v","value":"dHdvIG\nxpbmVz"}}]}"#;
        assert_eq!(framed(Method::Txn, json), expected.expect("it is short"));
        let user = wire::AuthRoleAddRequest { name: "a\nb".into() };
        let json = r#"{"name":"a\nb"}"#;
        assert_eq!(framed(Method::RoleAdd, json), grpc::frame(&user).expect("it is short"));
    }

    #[test]
    fn an_answer_has_etcds_names_and_leaves_out_what_holds_nothing() {
        let header =
            wire::ResponseHeader { cluster_id: u64::MAX, revision: 7, ..Default::default() };
        let answer =
            wire::LeaseGrantResponse { header: Some(header), id: 5, ttl: 0, ..Default::default() };
        let json = Schema::of(Method::LeaseGrant).answer(answer.encode_to_vec().into());
        let expected =
            r#"{"header":{"cluster_id":"18446744073709551615","revision":"7"},"ID":"5"}"#;
        assert_eq!(json.expect("it is an answer"), expected);
    }

    #[test]
    fn the_answer_to_a_recovery_has_its_concerns() {
        let schema = Schema::of(Method::Admin(Command::ShardRecover));
        assert!(schema.output.field("concerns").is_some());
    }

    #[test]
    fn what_is_no_request_is_an_invalid_argument() {
        for json in [r#"{"key":5}"#, r#"{"key":"%"}"#, "[]", r#"{"key""#] {
            let refusal = Schema::of(Method::Range).request(json.as_bytes());
            let refusal = refusal.expect_err(json);
            assert_eq!(refusal.code(), tonic::Code::InvalidArgument, "{json}");
        }
    }

    #[test]
    fn unusual_json_means_the_same_as_its_plain_form() {
        for (method, unusual, plain) in [
            (Method::Put, r#"{"value":"YQ==","key":"Yg=="}"#, r#"{"key":"Yg==","value":"YQ=="}"#),
            (
                Method::Put,
                r#"{"key":"YQ==","lease":1,"key":"Yg==","lease":0}"#,
                r#"{"key":"Yg=="}"#,
            ),
            (Method::Put, r#"{"key":"YQ==","key":null,"lease":null}"#, r#"{"key":"YQ=="}"#),
            (Method::Put, r#"{"key":"","lease":"0","prev_kv":false}"#, "{}"),
            (
                Method::Put,
                r#"{"key":"YWJj-_8","value":"YR"}"#,
                r#"{"key":"YWJj+/8=","value":"YQ=="}"#,
            ),
            (Method::Put, r#"{"lease":-1e3}"#, r#"{"lease":"-1000"}"#),
            (Method::Put, r#"{"lease":9223372036854775808.0}"#, r#"{"lease":9223372036854775807}"#),
            (
                Method::Range,
                r#"{"sort_order":1,"sortOrder":"LATER"}"#,
                r#"{"sort_order":"ASCEND"}"#,
            ),
            (
                Method::Txn,
                r#"{"compare":[{"value":null,"lease":1}],"success":[]}"#,
                r#"{"compare":[{"lease":1}]}"#,
            ),
        ] {
            assert_eq!(framed(method, unusual), framed(method, plain), "{unusual}");
        }
    }

    #[test]
    fn a_request_keeps_zeros_in_oneofs_and_lists() {
        let target_union = Some(wire::compare::TargetUnion::Version(0));
        let compare = vec![wire::Compare { result: -1, target_union, ..Default::default() }];
        let txn = wire::TxnRequest { compare, success: vec![Default::default()], failure: vec![] };
        let json = r#"{"compare":[{"version":0,"result":-1}],"success":[{}]}"#;
        assert_eq!(framed(Method::Txn, json), grpc::frame(&txn).expect("it is short"));

        let create = wire::WatchCreateRequest { filters: vec![0, 1, 7], ..Default::default() };
        let request_union = Some(wire::watch_request::RequestUnion::CreateRequest(create));
        let expected = grpc::frame(&wire::WatchRequest { request_union }).expect("it is short");
        let json = r#"{"create_request":{"filters":["NOPUT","LATER",1,7]}}"#;
        assert_eq!(framed(Method::Watch, json), expected);
    }

    #[test]
    fn a_refusal_says_what_is_wrong_and_where() {
        for (compare, text) in [
            (r#"{"key":5}"#, "invalid type: integer `5`, expected a base64-encoded string"),
            (r#"{"key":"YQ%="}"#, "invalid base64: Invalid symbol 37, offset 2."),
            (r#"{"lease":1.5}"#, "expected integer value"),
            (r#"{"lease":1e19}"#, "float value out of range"),
            (r#"{"lease":"1.0"}"#, "invalid digit found in string"),
            (
                r#"{"result":1.0}"#,
                "invalid type: floating point `1.0`, expected a string or integer",
            ),
            (r#"{"lease":0,"version":0}"#, "multiple fields provided for oneof 'target_union'"),
            ("null", "invalid type: null, expected a map"),
        ] {
            let json = format!(r#"{{"compare":[{compare}]}}"#);
            let refusal = Schema::of(Method::Txn).request(json.as_bytes()).expect_err(compare);
            let place = refusal.message().strip_prefix(text);
            assert!(place.is_some_and(|it| it.starts_with(" at line 1 column ")), "{refusal}");
        }
        for json in [r#"{"limit":9223372036854775808}"#, r#"{"sort_order":2147483648}"#] {
            Schema::of(Method::Range).request(json.as_bytes()).expect_err(json);
        }
    }

    #[test]
    fn the_depth_of_requests_and_answers_is_limited() {
        let schema = Schema::of(Method::Txn);
        for (depth, is_accepted) in [(42, true), (43, false), (100_000, false)] {
            let json = r#"{"success":[{"request_txn":"#.repeat(depth) + "{}" + &"}]}".repeat(depth);
            assert_eq!(schema.request(json.as_bytes()).is_ok(), is_accepted, "{depth}");
        }
        let mut answer = wire::TxnResponse::default();
        for depth in 1..=51 {
            let response = Some(wire::response_op::Response::ResponseTxn(answer));
            let responses = vec![wire::ResponseOp { response }];
            answer = wire::TxnResponse { responses, ..Default::default() };
            assert_eq!(schema.answer(answer.encode_to_vec().into()).is_ok(), depth <= 50);
        }
    }

    #[test]
    fn the_parts_of_an_answer_are_merged() {
        let part = |header, key: &'static str, count| {
            let kv = crate::proto::mvccpb::KeyValue { key: key.into(), ..Default::default() };
            wire::RangeResponse { header: Some(header), kvs: vec![kv], count, more: false }
                .encode_to_vec()
        };
        let unknown_field = vec![0xf8, 0x01, 0x05];
        let parts = [
            part(wire::ResponseHeader { revision: -7, ..Default::default() }, "a", 1),
            unknown_field,
            part(wire::ResponseHeader { member_id: 3, ..Default::default() }, "", 2),
        ];
        let (schema, whole) = (Schema::of(Method::Range), Bytes::from(parts.concat()));
        let expected =
            r#"{"header":{"member_id":"3","revision":"-7"},"kvs":[{"key":"YQ=="},{}],"count":"2"}"#;
        assert_eq!(schema.answer(whole.clone()).expect("it is an answer"), expected);
        let refusal = schema.answer(whole.slice(..whole.len() - 1)).expect_err("it is cut short");
        assert_eq!(refusal.code(), tonic::Code::Internal);
    }
}
