//! The etcd requests that caches and recipes are made of.

use bytes::Bytes;

use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

/// The first key and the end of the range of keys with a prefix.
pub(crate) fn prefix_range(prefix: &Bytes) -> (Bytes, Bytes) {
    // To etcd, a zero byte is the first key, and also the end after all keys.
    let zero = Bytes::from_static(&[0]);
    let end = prefix.iter().rposition(|byte| *byte < u8::MAX).map(|last| {
        let mut end = prefix[..=last].to_vec();
        end[last] += 1;
        Bytes::from(end)
    });
    (if prefix.is_empty() { zero.clone() } else { prefix.clone() }, end.unwrap_or(zero))
}

/// Reads one key.
pub(crate) fn one(key: Bytes) -> RangeRequest {
    RangeRequest { key, ..RangeRequest::default() }
}

/// Reads the keys with a prefix, sorted by their creation. A limit of 0 is none.
pub(crate) fn by_creation(prefix: &Bytes, order: SortOrder, limit: u32) -> RangeRequest {
    let (key, range_end) = prefix_range(prefix);
    let (sort_target, sort_order) = (SortTarget::Create.into(), order.into());
    RangeRequest { range_end, sort_target, sort_order, limit: limit.into(), ..one(key) }
}

/// Holds if the key was created at this revision.
pub(crate) fn is_created_at(key: Bytes, revision: i64) -> Compare {
    equals(key, CompareTarget::Create, TargetUnion::CreateRevision(revision))
}

/// Holds if the key was last written at this revision; with 0, if it is missing.
pub(crate) fn is_written_at(key: Bytes, revision: i64) -> Compare {
    equals(key, CompareTarget::Mod, TargetUnion::ModRevision(revision))
}

fn equals(key: Bytes, target: CompareTarget, value: TargetUnion) -> Compare {
    let (result, target) = (CompareResult::Equal.into(), target.into());
    Compare { result, target, key, target_union: Some(value), ..Compare::default() }
}

/// Writes a key if all comparisons hold. A lease of 0 is none.
pub(crate) fn put_if(compare: Vec<Compare>, key: Bytes, value: Bytes, lease: i64) -> TxnRequest {
    when(compare, Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() }))
}

/// Deletes the key of a comparison if that holds.
pub(crate) fn delete_if(compare: Compare) -> TxnRequest {
    let delete = DeleteRangeRequest { key: compare.key.clone(), ..DeleteRangeRequest::default() };
    when(vec![compare], Request::RequestDeleteRange(delete))
}

fn when(compare: Vec<Compare>, request: Request) -> TxnRequest {
    TxnRequest { compare, success: vec![RequestOp { request: Some(request) }], failure: Vec::new() }
}

/// Reads several ranges at one revision.
pub(crate) fn read_all(ranges: impl IntoIterator<Item = RangeRequest>) -> TxnRequest {
    let read = |range| RequestOp { request: Some(Request::RequestRange(range)) };
    TxnRequest { success: ranges.into_iter().map(read).collect(), ..TxnRequest::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_of_a_prefix_ends_after_its_last_key() {
        let cases: [[&[u8]; 3]; 4] = [
            [b"a/", b"a/", b"a0"],
            [b"a\xff", b"a\xff", b"b"],
            [b"\xff", b"\xff", b"\0"],
            [b"", b"\0", b"\0"],
        ];
        for [prefix, start, end] in cases {
            assert_eq!(prefix_range(&prefix.into()), (start.into(), end.into()));
        }
    }
}
