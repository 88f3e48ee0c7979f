//! The errors of an archive.

use futures_util::future::BoxFuture;

use crate::StoreError;

/// Work on an archive.
pub type ArchiveFuture<'a, T> = BoxFuture<'a, Result<T, ArchiveError>>;

/// Why an archive cannot be set, written or read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The store has failed, or lacks an object.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A key is invalid or wrong.
    #[error(transparent)]
    Key(#[from] quorate_age::Error),
    /// The node has failed. The error tells whether a change of the settings may have happened.
    #[error(transparent)]
    Node(#[from] quorate_root::error::Error),
    /// The store has no archive.
    #[error(
        "there is no archive at this URL: the object `owner` is missing; a folder must be shared by all members, and \
         an emptied store needs `quorate backup set` again"
    )]
    NoArchive,
    /// Another cluster has written there.
    #[error("this is another cluster's archive; choose an empty folder or prefix")]
    OtherCluster,
    /// The format or the feature level is unknown.
    #[error("the archive was written by a later version of Quorate; use that version")]
    Newer,
    /// The object with this name is not as it was written.
    #[error("the object {0} is damaged: it was cut or altered")]
    Damaged(String),
    /// The data is encrypted to these public keys, and none of their private keys was given.
    #[error("missing or wrong key: the data is encrypted to {0}")]
    NeedsKey(String),
    /// The first bases are not complete.
    #[error("the archive has no restore point yet")]
    NoPoint,
    /// The time is so many seconds before the oldest point.
    #[error("that time is outside the retention: the oldest restore point is {0} s later")]
    TooEarly(u64),
    /// The time is so many seconds after the newest point.
    #[error("that time is after the end of the archive: the newest restore point is {0} s earlier")]
    TooLate(u64),
    /// The time is in a gap, so many seconds after a point.
    #[error("that time is in a gap of the archive: the restore point before it is {0} s earlier")]
    InGap(u64),
    /// The time belongs to both of these points.
    #[error(
        "the cluster's clock was set back, and has shown that time twice: at restore points {0} and {1}; choose one with --point"
    )]
    Twice(u64, u64),
    /// The text says why nothing was done.
    #[error("{0}")]
    Refused(String),
}

impl ArchiveError {
    /// Whether an object is missing, altered or foreign. Other restore points may be whole.
    pub fn is_damage(&self) -> bool {
        self.is_missing() || matches!(self, ArchiveError::Damaged(_) | ArchiveError::OtherCluster)
    }

    /// Whether an object is missing.
    pub fn is_missing(&self) -> bool {
        matches!(self, ArchiveError::Store(StoreError::NotFound(_)))
    }
}
