//! Keeps a wide deletion, such as `del '' --prefix`, away from the keys that another API stores below a reserved prefix.
//!
//! A deletion that covers the prefix without naming it becomes two deletions of one transaction: one before the prefix, and one
//! after it. The client gets one answer for both. In a cluster that has never used the prefix, a deletion stays as it is.

use bytes::Bytes;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::{Principal, ROOT};
use quorate_kv::request::{
    DeleteRangeRequest, KeyRange, Operation, RangeEnd, RangeRequest, Response, TxnRequest,
    TxnResponse,
};
use quorate_kv::reserved;
use quorate_root::error::Error;
use quorate_root::error::WRONG_REPLY;

/// Guards the [reserved] keys.
#[derive(Clone, Debug)]
pub(crate) struct Reserved {
    /// The key that exists once the prefix is in use. None if it counts as used from the start.
    pub(crate) marker: Option<Bytes>,
}

/// The deletions that were split in the two blocks of a transaction, by their places in the client's request.
#[derive(Debug, Default)]
pub(crate) struct Splits {
    success: Vec<(usize, Split)>,
    failure: Vec<(usize, Split)>,
}

#[derive(Debug)]
enum Split {
    Deletion,
    Nested(Splits),
}

impl Reserved {
    /// Whether a transaction has a deletion that covers the reserved keys.
    pub(crate) fn is_covered_in(txn: &TxnRequest) -> bool {
        txn.success.iter().chain(&txn.failure).any(|operation| match operation {
            Operation::DeleteRange(delete) => reserved::is_covered_by(&delete.range),
            Operation::Txn(nested) => Self::is_covered_in(nested),
            Operation::Range(_) | Operation::Put(_) => false,
        })
    }

    /// Whether there may be keys to keep. The client need not be allowed to read them.
    pub(crate) async fn is_used(&self, node: &NodeClient) -> Result<bool, Error> {
        let Some(marker) = &self.marker else { return Ok(true) };
        let root = node.on_behalf_of(Principal::new(ROOT.to_owned(), None));
        Ok(root.ask(RangeRequest::of(KeyRange::only(marker)), false).await?.1.count > 0)
    }

    /// Splits the deletions that cover the reserved keys.
    pub(crate) fn split(txn: &mut TxnRequest) -> Splits {
        Splits {
            success: Self::split_block(&mut txn.success),
            failure: Self::split_block(&mut txn.failure),
        }
    }

    fn split_block(block: &mut Vec<Operation>) -> Vec<(usize, Split)> {
        let mut splits = Vec::new();
        // From the end, so that an insertion moves no operation that is still to come.
        for place in (0..block.len()).rev() {
            match &mut block[place] {
                Operation::DeleteRange(before) if reserved::is_covered_by(&before.range) => {
                    let prefix = RangeEnd::Before(reserved::PREFIX.into());
                    let end = std::mem::replace(&mut before.range.end, prefix);
                    let range = KeyRange { start: reserved::END.into(), end };
                    if range.is_empty() {
                        continue;
                    }
                    let after = DeleteRangeRequest { range, prev_kv: before.prev_kv };
                    block.insert(place + 1, Operation::DeleteRange(after));
                    splits.push((place, Split::Deletion));
                }
                Operation::Txn(nested) => {
                    let nested = Self::split(nested);
                    if !(nested.success.is_empty() && nested.failure.is_empty()) {
                        splits.push((place, Split::Nested(nested)));
                    }
                }
                _ => {}
            }
        }
        splits
    }
}

impl Splits {
    /// Turns the answer to the split transaction into the answer to the client's.
    pub(crate) fn join(&self, txn: &mut TxnResponse) -> Result<(), Error> {
        let splits = if txn.succeeded { &self.success } else { &self.failure };
        for (place, split) in splits.iter().rev() {
            match (split, &mut txn.responses[*place..]) {
                (Split::Nested(splits), [Response::Txn(nested), ..]) => splits.join(nested)?,
                (
                    Split::Deletion,
                    [Response::DeleteRange(both), Response::DeleteRange(after), ..],
                ) => {
                    both.revision = after.revision;
                    both.deleted += after.deleted;
                    both.prev_kvs.append(&mut after.prev_kvs);
                    txn.responses.remove(place + 1);
                }
                _ => return Err(WRONG_REPLY),
            }
        }
        Ok(())
    }
}
