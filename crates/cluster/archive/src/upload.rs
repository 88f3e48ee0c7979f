//! Writes bases and changes to the store. Reading, encoding, compressing, encrypting and hashing run off the event loops.
//!
//! A large piece is an object of its own. Small pieces share a *pack*, so that many quiet partitions need few requests.

use std::time::Duration;

use quorate_age::Recipient;
use quorate_core::SortedMap;
use quorate_multiraft::EventLoop;
use quorate_multiraft::backup::Exported;
use quorate_multiraft::model::EngineError;
use quorate_root::levels::LEAN_ARCHIVE;

use crate::calls::{CopyEntries, EntrySpan, UploadedGroup};
use crate::compression::compress;
use crate::format::{digest_of, encode_entries, put_frame};
use crate::member::MemberArchiver;
use crate::settings::recipients_of;
use crate::transfers::Transfers;
use crate::{ArchiveError, ArchiveFuture, ArchiveSettings, Piece, StoreError};

/// A piece of a base ends with the chunk that takes it to this size.
const PIECE_BYTES: usize = 3 << 20;
/// A pack stays in the store while one of its pieces is needed, so packs are small.
const PACK_BYTES: usize = 512 << 10;
const PACKED_PIECE_BYTES_MAX: usize = 128 << 10;
/// A store that hangs must not keep views, and so their files, for long.
const REQUEST_WITHIN: Duration = Duration::from_secs(20);
const BYTES_PER_SECOND_MIN: usize = 64 << 10;

/// What a member uploads of one group.
pub(crate) enum Source {
    Base(Exported),
    Changes(EventLoop, EntrySpan),
}

struct Uploader<'a> {
    member: &'a MemberArchiver,
    transfers: Transfers<'a>,
    recipients: Vec<Recipient>,
    may_compress: bool,
    number: u64,
    pieces: SortedMap<u32, Vec<Piece>>,
    pack: Vec<u8>,
    /// The group and the place of each piece in the pack.
    packed: Vec<(u32, usize)>,
}

impl Source {
    pub(crate) fn span(&self) -> EntrySpan {
        match self {
            Source::Base(view) => {
                EntrySpan { group: view.info.group, after: 0, last: view.info.applied }
            }
            Source::Changes(_, span) => *span,
        }
    }
}

/// Returns the pieces once all of them are durable. Without sources, it only tests that the member can write.
pub(crate) fn upload<'a>(
    member: &'a MemberArchiver,
    settings: &'a ArchiveSettings,
    number: u64,
    sources: Vec<Source>,
) -> ArchiveFuture<'a, Vec<UploadedGroup>> {
    Box::pin(async move {
        let archive = member.archive(settings).await?;
        let (recipients, pieces) = (recipients_of(settings)?, SortedMap::new());
        let is_base = matches!(sources.first(), Some(Source::Base(_)));
        let mut uploader = Uploader {
            member,
            transfers: Transfers::new(member, archive.store, is_base),
            recipients,
            may_compress: member.node.status().await?.level >= LEAN_ARCHIVE,
            number,
            pieces,
            pack: Vec::new(),
            packed: Vec::new(),
        };
        if sources.is_empty() {
            uploader.put(vec![0]).await?;
        }
        for source in sources {
            match source {
                Source::Base(view) => uploader.add_base(view).await?,
                Source::Changes(event_loop, span) => uploader.add_changes(event_loop, span).await?,
            }
        }
        uploader.put_pack().await?;
        uploader.transfers.finish().await?;
        Ok(uploader
            .pieces
            .into_iter()
            .map(|(group, pieces)| UploadedGroup { group, pieces, hash: None })
            .collect())
    })
}

/// How long the store may take for a request with so many bytes.
pub(crate) fn time_for(bytes: usize) -> Duration {
    REQUEST_WITHIN + Duration::from_secs((bytes / BYTES_PER_SECOND_MIN) as u64)
}

pub(crate) fn no_answer() -> StoreError {
    StoreError::Unavailable("it has not answered in time".into())
}

impl Uploader<'_> {
    async fn add_base(&mut self, view: Exported) -> Result<(), ArchiveError> {
        let (member, group, mut next) = (self.member, view.info.group, Some(0));
        let turns = member.state().base_turn.clone();
        while let Some(chunk) = next {
            let (_turn, view) = (turns.lock().await, view.clone());
            match member.node.run_blocking(move || read_piece(&view, chunk)).await? {
                Ok((piece, rest)) => {
                    next = rest;
                    member.node.pace_repair(piece.len()).await;
                    self.add(group, piece, 0).await?;
                }
                Err(error) => {
                    tracing::warn!(group, %error, "cannot read a replica for the archive");
                    self.pieces.remove(&group);
                    break;
                }
            }
        }
        Ok(())
    }

    async fn add_changes(
        &mut self,
        event_loop: EventLoop,
        mut span: EntrySpan,
    ) -> Result<(), ArchiveError> {
        while span.after < span.last {
            let entries = self.member.node.call_loop(event_loop, CopyEntries(span)).await?;
            if entries.is_empty() {
                break;
            }
            span.after += entries.len() as u64;
            let piece = self.member.node.run_blocking(move || encode_entries(entries)).await?;
            self.add(span.group, piece, span.after).await?;
        }
        Ok(())
    }

    async fn add(&mut self, group: u32, content: Vec<u8>, last: u64) -> Result<(), ArchiveError> {
        let bytes = content.len() as u64;
        if content.len() > PACKED_PIECE_BYTES_MAX {
            let object = self.put(content).await?;
            self.pieces.entry(group).or_default().push(Piece { bytes, last, ..object });
            return Ok(());
        }
        let pieces = self.pieces.entry(group).or_default();
        if bytes > 0 {
            self.packed.push((group, pieces.len()));
            pieces.push(Piece { offset: self.pack.len() as u64, bytes, last, ..Piece::default() });
            self.pack.extend(content);
        }
        if self.pack.len() >= PACK_BYTES { self.put_pack().await } else { Ok(()) }
    }

    async fn put_pack(&mut self) -> Result<(), ArchiveError> {
        if self.packed.is_empty() {
            return Ok(());
        }
        let pack = std::mem::take(&mut self.pack);
        let object = self.put(pack).await?;
        for (group, place) in self.packed.drain(..) {
            if let Some(piece) = self.pieces.get_mut(&group).and_then(|it| it.get_mut(place)) {
                *piece = Piece {
                    offset: piece.offset,
                    bytes: piece.bytes,
                    last: piece.last,
                    ..object.clone()
                };
            }
        }
        Ok(())
    }

    /// Begins to write an object. Returns a piece that only names it.
    async fn put(&mut self, mut content: Vec<u8>) -> Result<Piece, ArchiveError> {
        let (node, recipients) = (&self.member.node, self.recipients.clone());
        let may_compress = self.may_compress;
        let seal = move || {
            let mut inflated_bytes = 0;
            if may_compress && let Some(block) = compress(&content) {
                (inflated_bytes, content) = (content.len() as u64, block);
            }
            if !recipients.is_empty() {
                content = quorate_age::encrypt(&recipients, &content)?;
            }
            Ok::<_, quorate_age::Error>((digest_of(&content), content, inflated_bytes))
        };
        let (digest, content, inflated_bytes) = node.run_blocking(seal).await??;
        let piece = Piece {
            number: self.number,
            digest,
            object_bytes: content.len() as u64,
            inflated_bytes,
            ..Piece::default()
        };
        self.transfers.begin(piece.object(), content.into()).await?;
        Ok(piece)
    }
}

/// Reads a piece from a chunk on. Also returns the number of the next chunk, unless the view has ended.
fn read_piece(view: &Exported, mut number: u64) -> Result<(Vec<u8>, Option<u64>), EngineError> {
    let mut piece = Vec::new();
    while piece.len() < PIECE_BYTES {
        let Some(chunk) = view.chunk(number)? else { return Ok((piece, None)) };
        put_frame(&chunk, &mut piece);
        number += 1;
    }
    Ok((piece, Some(number)))
}
