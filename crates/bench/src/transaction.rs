//! The request of `quorate bench txn`.

use bytes::Bytes;
use quorate_client::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_client::proto::etcdserverpb::request_op::Request;
use quorate_client::proto::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};

/// Writes two keys if both are there.
pub(crate) fn over(keys: [Bytes; 2], value: Bytes) -> TxnRequest {
    let mut keys = keys.to_vec();
    // A transaction must not write a key twice.
    keys.dedup();
    let is_there = |key: &Bytes| Compare {
        key: key.clone(),
        result: CompareResult::Greater.into(),
        target: CompareTarget::Version.into(),
        target_union: Some(TargetUnion::Version(0)),
        ..Compare::default()
    };
    let put = |key: &Bytes| {
        let put = PutRequest { key: key.clone(), value: value.clone(), ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    };
    TxnRequest {
        compare: keys.iter().map(is_there).collect(),
        success: keys.iter().map(put).collect(),
        failure: Vec::new(),
    }
}
