//! Exports and restores a paged string as spans, so that its zeros cost nothing.

use bytes::Bytes;
use quorate_rdb::{self as rdb, Element};

use super::{Page, PageLimit};
use crate::command::Kind;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::store::elements::{Elements, Outcome};
use crate::store::page_record::{self, PAGE_BYTES};
use crate::store::pages::{copy_overlap, pages_of, with_length};

impl Store {
    /// The spans from an offset on, which is empty or has 4 bytes.
    pub(super) fn export_spans(
        &self,
        pages: &Elements,
        from: &[u8],
        room: PageLimit,
    ) -> Outcome<Page> {
        let start = from.try_into().map_or(0, u32::from_be_bytes) as usize;
        let elements = vec![Element::Length(pages.string_bytes.into())];
        let (mut part, mut bytes) = (Page { kind: rdb::Kind::String, elements, next: None }, 0);
        for stored in self.page_records(pages, &(start..pages.string_bytes as usize)) {
            let (offset, record) = stored?;
            if room.is_filled_by(part.elements.len(), bytes) {
                part.next = Some(Bytes::copy_from_slice(&(offset as u32).to_be_bytes()));
                break;
            }
            for span in Element::spans(offset as u64, &self.decode_page(record)?) {
                bytes += span.bytes();
                part.elements.push(span);
            }
        }
        Ok(part)
    }

    /// Writes spans into a paged string, which may be a new one, and gives it at least `length` bytes.
    pub(super) fn restore_spans(
        &mut self,
        key: &Bytes,
        length: usize,
        spans: &[Element],
    ) -> Outcome {
        let mut open = self.open_value(Kind::String, key)?;
        let mut pieces = Vec::new();
        for span in spans {
            let Element::Span { offset, bytes } = span else {
                return Err(Refusal::PayloadFormat.into());
            };
            let offset = *offset as usize;
            pieces.extend(
                pages_of(&(offset..offset + bytes.len())).map(|page| (page, offset, bytes)),
            );
        }
        for pieces in pieces.chunk_by(|one, other| one.0 == other.0) {
            let page_key = open.elements.page_key(pieces[0].0);
            let mut page = page_record::decode_full(self.get(&page_key)?)?;
            for (number, offset, bytes) in pieces {
                copy_overlap(bytes, *offset, &mut page, number * PAGE_BYTES);
            }
            self.pending.set(page_key, page_record::encode(&page, self.rules()));
        }
        let length = length.max(open.elements.string_bytes as usize);
        open.elements = with_length(open.elements, length);
        self.close(open)?;
        Ok(Reply::Done)
    }
}
