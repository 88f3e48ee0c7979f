//! Reads the fields of one request from its connection, as they arrive.

use bytes::{Buf, Bytes};
use quorate_frontend::memory::Reservation;
use quorate_kafka_wire::{ApiKey, DecodeError, RequestHeader, STRING_BYTES_MAX};
use quorate_tls::Stream;
use tokio::io::ReadHalf;

use crate::context::{ITEM_BYTES, ITEMS_MAX};
use crate::errors::Close;
use crate::frames::{Frames, SMALL_BYTES};

/// The unread rest of a request.
pub(crate) struct FieldStream<'a> {
    frames: &'a mut Frames<ReadHalf<Stream>>,
    /// The request's share of the memory for requests.
    pub(super) memory: &'a mut Reservation,
    left_bytes: usize,
    /// Whether lengths are varints, and structs end with tagged fields.
    is_flexible: bool,
    items: usize,
}

impl<'a> FieldStream<'a> {
    pub(crate) fn new(
        frames: &'a mut Frames<ReadHalf<Stream>>,
        length: usize,
        memory: &'a mut Reservation,
    ) -> Self {
        FieldStream { frames, memory, left_bytes: length, is_flexible: false, items: 0 }
    }

    pub(super) fn left_bytes(&self) -> usize {
        self.left_bytes
    }

    /// The array elements and tagged fields so far. A long string counts as several.
    pub(super) fn items(&self) -> usize {
        self.items
    }

    /// Fails unless the request is one with records.
    pub(super) async fn header(&mut self) -> Result<RequestHeader, Close> {
        let api_key = self.i16().await?;
        let Some(key @ (ApiKey::Produce | ApiKey::CopyRecords)) = ApiKey::from_code(api_key) else {
            return Err(Close::TooLarge);
        };
        let api_version = self.i16().await?;
        let correlation_id = self.i32().await?;
        // The client id never has a compact length.
        let client_id = self.string().await?;
        self.is_flexible = key.is_flexible(api_version);
        self.skip_tags().await?;
        Ok(RequestHeader { api_key, api_version, correlation_id, client_id })
    }

    pub(super) async fn bytes(&mut self, length: usize) -> Result<Bytes, Close> {
        self.left_bytes = self.left_bytes.checked_sub(length).ok_or(DecodeError::Truncated)?;
        self.frames.body(length, self.memory).await
    }

    pub(super) async fn skip(&mut self, mut length: usize) -> Result<(), Close> {
        while length > 0 {
            length -= self.bytes(length.min(SMALL_BYTES)).await?.len();
        }
        Ok(())
    }

    pub(super) async fn i16(&mut self) -> Result<i16, Close> {
        Ok(self.bytes(2).await?.get_i16())
    }

    pub(super) async fn i32(&mut self) -> Result<i32, Close> {
        Ok(self.bytes(4).await?.get_i32())
    }

    /// The length of bytes or of an array; 0 for null.
    pub(super) async fn length(&mut self) -> Result<usize, Close> {
        let length = match self.is_flexible {
            true => self.varint().await?.saturating_sub(1),
            false => self.i32().await?.max(0) as usize,
        };
        if length > self.left_bytes { Err(DecodeError::Truncated.into()) } else { Ok(length) }
    }

    /// The length of an array.
    pub(super) async fn count(&mut self) -> Result<usize, Close> {
        let count = self.length().await?;
        self.add_items(count).map(|()| count)
    }

    pub(super) async fn string(&mut self) -> Result<Option<String>, Close> {
        const INVALID: DecodeError =
            DecodeError::Invalid("a string that is too long, or not UTF-8");
        let length = match self.is_flexible {
            true => self.varint().await?.checked_sub(1),
            false => usize::try_from(self.i16().await?).ok(),
        };
        let Some(length) = length else { return Ok(None) };
        if length > STRING_BYTES_MAX {
            return Err(INVALID.into());
        }
        self.add_items(length / ITEM_BYTES)?;
        Ok(Some(String::from_utf8(self.bytes(length).await?.into()).map_err(|_| INVALID)?))
    }

    pub(super) async fn skip_tags(&mut self) -> Result<(), Close> {
        let count = if self.is_flexible { self.varint().await? } else { 0 };
        self.add_items(count)?;
        for _ in 0..count {
            let _tag = self.varint().await?;
            let length = self.varint().await?;
            self.skip(length).await?;
        }
        Ok(())
    }

    async fn varint(&mut self) -> Result<usize, Close> {
        let mut value = 0;
        for shift in (0..u32::BITS).step_by(7) {
            let byte = self.bytes(1).await?.get_u8();
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::Invalid("a malformed varint").into())
    }

    fn add_items(&mut self, count: usize) -> Result<(), Close> {
        self.items = self.items.saturating_add(count);
        if self.items > ITEMS_MAX { Err(Close::TooManyItems) } else { Ok(()) }
    }
}
