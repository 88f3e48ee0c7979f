//! The arguments of `get`, `put` and `del`, which are commands and also lines of a transaction.

use std::ffi::OsString;
use std::io::{IsTerminal, Read};
use std::os::unix::ffi::OsStringExt;

use clap::{Args, ValueEnum};
use quorate_client::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_client::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};

use crate::error::CliError;
use crate::is_etcdctl;
use crate::lease::lease_id;

/// A key or a range of keys.
#[derive(Debug, Args)]
pub(crate) struct KeyRange {
    /// The key, or the first key of the range
    key: OsString,

    /// The end of the range, which is not part of it
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    range_end: Option<OsString>,

    /// All keys that begin with KEY
    #[arg(long, conflicts_with = "from_key")]
    prefix: bool,

    /// All keys from KEY on
    #[arg(long)]
    from_key: bool,
}

/// The arguments of `get`.
#[derive(Debug, Args)]
pub(crate) struct RangeArgs {
    #[command(flatten)]
    keys: KeyRange,

    /// At most this many keys; 0 is all
    #[arg(long, value_name = "N", default_value_t = 0)]
    limit: u32,

    /// As it was at this revision; 0 is now
    #[arg(long, value_name = "REVISION", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(i64).range(0..))]
    rev: i64,

    /// Keys without their values
    #[arg(long, conflicts_with = "count_only")]
    pub(super) keys_only: bool,

    /// How many keys there are
    #[arg(long)]
    pub(super) count_only: bool,

    /// Let the node answer by itself, which is faster and may be out of date
    #[arg(long)]
    serializable: bool,

    /// l: linearizable; s: the same as --serializable
    #[arg(long, value_name = "l|s", value_parser = ["l", "s"], hide_short_help = true)]
    consistency: Option<String>,

    /// What to sort by [default: the key]
    #[arg(long, value_name = "TARGET", ignore_case = true, hide_short_help = true)]
    sort_by: Option<SortBy>,

    /// In which order
    #[arg(long, ignore_case = true, hide_short_help = true)]
    order: Option<Order>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum SortBy {
    Create,
    Key,
    Modify,
    Value,
    Version,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    Ascend,
    Descend,
}

/// The arguments of `put`.
#[derive(Debug, Args)]
pub(crate) struct WriteArgs {
    /// The key
    key: OsString,

    /// The value; without one, or with -, it is read from the standard input. An empty value needs '' or -
    #[arg(conflicts_with = "ignore_value")]
    value: Option<OsString>,

    /// Also print what the key had before
    #[arg(long)]
    prev_kv: bool,

    /// Remove the key when this lease ends
    #[arg(long, value_name = "ID", value_parser = lease_id, conflicts_with = "ignore_lease")]
    lease: Option<i64>,

    /// Keep the value that the key has
    #[arg(long, hide_short_help = true)]
    ignore_value: bool,

    /// Keep the lease that the key has
    #[arg(long, hide_short_help = true)]
    ignore_lease: bool,
}

/// The arguments of `del`.
#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    keys: KeyRange,

    /// Also print what was removed
    #[arg(long)]
    pub(super) prev_kv: bool,
}

impl KeyRange {
    /// The key and the range end of a request.
    pub(crate) fn bounds(self) -> (Vec<u8>, Vec<u8>) {
        bounds(self.key.into_vec(), Span::of(self.range_end, self.prefix, self.from_key))
    }
}

impl RangeArgs {
    pub(crate) fn request(self) -> RangeRequest {
        let (key, range_end) = self.keys.bounds();
        let target = self.sort_by.map_or(SortTarget::Key, |target| match target {
            SortBy::Create => SortTarget::Create,
            SortBy::Key => SortTarget::Key,
            SortBy::Modify => SortTarget::Mod,
            SortBy::Value => SortTarget::Value,
            SortBy::Version => SortTarget::Version,
        });
        let order = self.order.map_or(SortOrder::None, |order| match order {
            Order::Ascend => SortOrder::Ascend,
            Order::Descend => SortOrder::Descend,
        });
        RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            limit: self.limit.into(),
            revision: self.rev,
            sort_order: order.into(),
            sort_target: target.into(),
            serializable: self.serializable || self.consistency.as_deref() == Some("s"),
            keys_only: self.keys_only,
            count_only: self.count_only,
            ..RangeRequest::default()
        }
    }
}

impl WriteArgs {
    /// Reads the value from the standard input if the command line does not have it.
    pub(crate) fn request_with_input(mut self) -> Result<PutRequest, CliError> {
        let is_missing = self.value.is_none() && !self.ignore_value;
        let mut input = std::io::stdin().lock();
        if is_missing && input.is_terminal() {
            let what = "there is no value; write it after the key, or pipe it in";
            return Err(CliError::Misuse(what.into()));
        }
        // To etcdctl, - is a value like any other.
        let is_input = |value: &OsString| value == "-" && !is_etcdctl();
        if is_missing || self.value.as_ref().is_some_and(is_input) {
            let mut value = Vec::new();
            input.read_to_end(&mut value).map_err(CliError::Input)?;
            if value.is_empty() && is_missing {
                // What was to write the value may have failed.
                let what = "there is no value, neither behind the key nor in the standard input";
                return Err(CliError::Misuse(what.into()));
            }
            self.value = Some(OsString::from_vec(value));
        }
        Ok(self.request())
    }

    pub(crate) fn request(self) -> PutRequest {
        PutRequest {
            key: self.key.into_vec().into(),
            value: self.value.unwrap_or_default().into_vec().into(),
            lease: self.lease.unwrap_or(0),
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        }
    }

    pub(crate) fn has_value(&self) -> bool {
        self.value.is_some() || self.ignore_value
    }
}

impl DeleteArgs {
    pub(crate) fn request(self) -> DeleteRangeRequest {
        let (key, range_end) = self.keys.bounds();
        DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: self.prev_kv }
    }
}

/// How a range goes on from its first key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Span {
    Key,
    Prefix,
    FromKey,
    UpTo(Vec<u8>),
}

impl Span {
    pub(crate) fn of(range_end: Option<OsString>, is_prefix: bool, is_from_key: bool) -> Self {
        match range_end {
            _ if is_prefix => Span::Prefix,
            _ if is_from_key => Span::FromKey,
            Some(end) => Span::UpTo(end.into_vec()),
            None => Span::Key,
        }
    }
}

/// A range end beyond every key, in etcd's API.
pub(crate) const BEYOND_EVERY_KEY: &[u8] = &[0];

/// The key and the range end of a request in etcd's API. Without a range end, the request is about the key alone.
pub(crate) fn bounds(key: Vec<u8>, span: Span) -> (Vec<u8>, Vec<u8>) {
    // No key is empty, so everything begins at the least key that there can be.
    let least_key = |key: Vec<u8>| if key.is_empty() { vec![0] } else { key };
    match span {
        Span::Key => (key, Vec::new()),
        Span::FromKey => (least_key(key), BEYOND_EVERY_KEY.into()),
        Span::UpTo(end) => (key, end),
        Span::Prefix => {
            let end = after_prefix(&key).unwrap_or_else(|| BEYOND_EVERY_KEY.into());
            (least_key(key), end)
        }
    }
}

/// The least key that is greater than all with this prefix, if there is one.
pub(crate) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(key: &[u8], span: Span) -> (Vec<u8>, Vec<u8>) {
        bounds(key.to_vec(), span)
    }

    #[test]
    fn a_prefix_ends_before_the_next_one() {
        assert_eq!(of(b"ab", Span::Prefix), (b"ab".to_vec(), b"ac".to_vec()));
        assert_eq!(of(b"a\xff", Span::Prefix), (b"a\xff".to_vec(), b"b".to_vec()));
        assert_eq!(of(b"\xff\xff", Span::Prefix), (b"\xff\xff".to_vec(), vec![0]));
    }

    #[test]
    fn an_empty_prefix_is_every_key() {
        assert_eq!(of(b"", Span::Prefix), (vec![0], vec![0]));
        assert_eq!(of(b"", Span::FromKey), (vec![0], vec![0]));
    }

    #[test]
    fn a_key_alone_has_no_end() {
        assert_eq!(of(b"k", Span::Key), (b"k".to_vec(), Vec::new()));
        assert_eq!(of(b"k", Span::FromKey), (b"k".to_vec(), vec![0]));
        assert_eq!(of(b"k", Span::UpTo(b"m".to_vec())), (b"k".to_vec(), b"m".to_vec()));
    }
}
