//! Reads the bases and the entries of one restore point, a piece at a time.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_age::Identity;
use quorate_raft::Entry;

use crate::compression::inflate;
use crate::format::{decode_entry, frames_of, point_name};
use crate::reader::REQUESTS_AT_ONCE;
use crate::{Archive, ArchiveError, ArchiveFuture, Chain, Piece, PointHead};

/// The memory for objects that several chains share.
const CACHED_BYTES_MAX: usize = 64 << 20;
/// No further object is fetched ahead beyond this many bytes.
const AHEAD_BYTES: u64 = 16 << 20;

/// Checks, decrypts, inflates and decodes a point's data. Chains are best read in the order of their ids, as they were packed.
pub struct PointReader {
    archive: Archive,
    number: u64,
    /// Empty if the data is not encrypted.
    identities: Vec<Identity>,
    /// Decrypted objects with their digests, oldest first.
    cached: VecDeque<(Vec<u8>, Bytes)>,
    cached_bytes: usize,
    /// Checked objects that were fetched ahead, as they are stored.
    ahead: Vec<(Vec<u8>, Bytes)>,
}

impl PointReader {
    /// Fails if the point is encrypted to none of the identities.
    pub fn new(
        archive: &Archive,
        head: &PointHead,
        identities: &[Identity],
    ) -> Result<Self, ArchiveError> {
        let mut identities = identities.to_vec();
        identities.retain(|it| head.recipients.contains(&it.recipient().to_string()));
        if identities.is_empty() && !head.recipients.is_empty() {
            return Err(ArchiveError::NeedsKey(head.recipients.join(", ")));
        }
        Ok(PointReader {
            archive: archive.clone(),
            number: head.number,
            identities,
            cached: VecDeque::new(),
            cached_bytes: 0,
            ahead: Vec::new(),
        })
    }

    /// The frames of a piece. Those of a [base](Chain::base) are the chunks of its export.
    pub fn chunks<'a>(&'a mut self, piece: &'a Piece) -> ArchiveFuture<'a, Vec<Bytes>> {
        Box::pin(async move {
            let object = self.decrypted(piece).await?;
            let end =
                piece.offset.checked_add(piece.bytes).filter(|end| *end <= object.len() as u64);
            // A slice would keep its whole pack in memory until the state is flushed.
            let frames = end.and_then(|end| {
                frames_of(Bytes::copy_from_slice(&object[piece.offset as usize..end as usize]))
            });
            frames.ok_or_else(|| ArchiveError::Damaged(piece.object()))
        })
    }

    /// The next entries of a chain, from the index `after + 1` on. There are none once `after` is the point's position.
    pub fn entries<'a>(
        &'a mut self,
        chain: &'a Chain,
        after: u64,
    ) -> ArchiveFuture<'a, Vec<Entry>> {
        Box::pin(async move {
            if after >= chain.state.applied {
                return Ok(Vec::new());
            }
            let piece = chain.changes.get(chain.changes.partition_point(|it| it.last <= after));
            let piece = piece
                .filter(|it| it.last > after)
                .ok_or(ArchiveError::Damaged(point_name(self.number)))?;
            let frames = self.chunks(piece).await?;
            let damaged = || ArchiveError::Damaged(piece.object());
            let known =
                frames.len().checked_sub((piece.last - after) as usize).ok_or_else(damaged)?;
            let wanted =
                frames.into_iter().skip(known).take((chain.state.applied - after) as usize);
            wanted.map(|frame| decode_entry(frame).ok_or_else(damaged)).collect()
        })
    }

    /// Fetches the objects of the next pieces together, unless that of the first piece is in memory.
    pub(crate) fn read_ahead<'a>(&'a mut self, pieces: &'a [Piece]) -> ArchiveFuture<'a, ()> {
        Box::pin(async move {
            if pieces.first().is_none_or(|it| self.holds(it)) {
                return Ok(());
            }
            self.ahead.clear();
            let (mut digests, mut requests, mut bytes) = (Vec::new(), Vec::new(), 0_u64);
            for piece in pieces.iter().take(REQUESTS_AT_ONCE) {
                if bytes < AHEAD_BYTES && !self.holds(piece) && !digests.contains(&piece.digest) {
                    bytes = bytes.saturating_add(piece.object_bytes);
                    digests.push(piece.digest.clone());
                    requests.push(self.archive.object(piece));
                }
            }
            let objects = join_all(requests).await;
            for (digest, object) in digests.into_iter().zip(objects) {
                self.ahead.push((digest, object?));
            }
            Ok(())
        })
    }

    /// Decrypts a value from a manifest, if the point is encrypted.
    pub(crate) fn unseal(&self, value: &[u8]) -> Result<Vec<u8>, ArchiveError> {
        match self.identities.is_empty() {
            true => Ok(value.to_vec()),
            false => Ok(quorate_age::decrypt(&self.identities, value)?),
        }
    }

    fn holds(&self, piece: &Piece) -> bool {
        self.ahead.iter().chain(&self.cached).any(|it| it.0 == piece.digest)
    }

    async fn decrypted(&mut self, piece: &Piece) -> Result<Bytes, ArchiveError> {
        if let Some((_, object)) = self.cached.iter().rev().find(|it| it.0 == piece.digest) {
            return Ok(object.clone());
        }
        let place = self.ahead.iter().position(|it| it.0 == piece.digest);
        let mut object = match place {
            Some(place) => self.ahead.swap_remove(place).1,
            None => self.archive.object(piece).await?,
        };
        if !self.identities.is_empty() {
            object = quorate_age::decrypt(&self.identities, &object)?.into();
        }
        if piece.inflated_bytes > 0 {
            let inflated = inflate(&object, piece.inflated_bytes);
            object = inflated.ok_or_else(|| ArchiveError::Damaged(piece.object()))?.into();
        }
        if piece.bytes < object.len() as u64 {
            self.cached_bytes += object.len();
            self.cached.push_back((piece.digest.clone(), object.clone()));
        }
        while self.cached_bytes > CACHED_BYTES_MAX
            && let Some((_, oldest)) = self.cached.pop_front()
        {
            self.cached_bytes -= oldest.len();
        }
        Ok(object)
    }
}
