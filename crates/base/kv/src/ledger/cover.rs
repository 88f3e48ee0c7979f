//! A short description of many keys, which may include more.

use bytes::Bytes;
use prost::Message;
use quorate_core::StableSort;

use super::Span;

/// A cover keeps so many bytes of a key.
const PREFIX_BYTES: usize = 128;

/// Spans in the order of their keys. None is empty, and no two meet.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Cover {
    #[prost(message, repeated, tag = "1")]
    spans: Vec<Span>,
}

impl Cover {
    /// Covers some spans with at most `spans_max`, which is at least 1. If there are more, those with the longest common
    /// prefixes give way to these prefixes.
    ///
    /// Root stores the result, so another result needs another feature level.
    pub fn of(spans: impl IntoIterator<Item = Span>, spans_max: usize) -> Self {
        let spans = merged(spans.into_iter().filter(|span| !span.is_empty()).map(shortened));
        let shared = |pair: &[Span]| common_length(&pair[0].start, &pair[1].start);
        let mut lengths: Vec<usize> = spans.windows(2).map(shared).collect();
        lengths.sort_unstable();
        let Some(&joined_from) = lengths.get(spans_max.saturating_sub(1)) else {
            return Cover { spans };
        };
        let groups = spans.chunk_by(|a, b| common_length(&a.start, &b.start) >= joined_from);
        let widened = groups.flat_map(|group| {
            let (first, last) = (&group[0], &group[group.len() - 1]);
            let prefix = first.start.slice(..common_length(&first.start, &last.start));
            (group.len() > 1).then(|| with_prefix(prefix)).into_iter().chain([last.clone()])
        });
        Cover { spans: merged(widened) }
    }

    /// The spans.
    pub fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// Whether it has a key of a span.
    pub fn meets(&self, span: &Span) -> bool {
        let behind = self.spans.partition_point(|own| own.start <= span.start);
        self.spans[behind.saturating_sub(1)..].iter().take(2).any(|own| own.meets(span))
    }

    /// Whether a key is in both.
    pub fn overlaps(&self, other: &Cover) -> bool {
        self.spans.iter().any(|span| other.meets(span))
    }
}

/// The same keys as spans that are in order and do not meet.
pub(crate) fn merged(spans: impl IntoIterator<Item = Span>) -> Vec<Span> {
    let mut spans: Vec<Span> = spans.into_iter().filter(|span| !span.is_empty()).collect();
    spans.stable_sort_by(|a, b| a.start.cmp(&b.start));
    spans.dedup_by(|next, kept| {
        let meets = kept.holds(&next.start);
        if meets && !next.is_single {
            let end = kept.first_behind().zip(next.first_behind()).map(|(a, b)| a.max(b));
            (kept.end, kept.is_single) = (end, false);
        }
        meets
    });
    spans
}

/// A span around this one whose bounds are short.
fn shortened(span: Span) -> Span {
    let cut = |key: &Bytes| key.slice(..key.len().min(PREFIX_BYTES));
    match &span.end {
        None if span.is_single && span.start.len() > PREFIX_BYTES => with_prefix(cut(&span.start)),
        Some(end) if end.len() > PREFIX_BYTES => {
            Span { start: cut(&span.start), ..with_prefix(cut(end)) }
        }
        _ => Span { start: cut(&span.start), ..span },
    }
}

fn with_prefix(prefix: Bytes) -> Span {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
    let end = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat().into());
    Span { start: prefix, end, is_single: false }
}

fn common_length(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}
