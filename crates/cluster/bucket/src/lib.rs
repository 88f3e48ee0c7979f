//! The real stores of an archive.
//!
//! | file | what it holds |
//! |---|---|
//! | `store.rs` | what all stores share: valid names, repeated conditional writes, and the thread for requests |
//! | `patience.rs` | the wait for a busy store |
//! | `folder.rs` | a folder |
//! | `s3.rs` | a bucket in S3, with the feature `s3` and the crate `object_store` |
//!
//! The archive's format must never live here. Only the binary depends on this crate, so the feature recompiles little.

mod folder;
mod patience;
#[cfg(feature = "s3")]
mod s3;
mod store;

use std::sync::Arc;
use std::time::Duration;

use quorate_archive::{ObjectStore, StoreError, StoreOpener};

use folder::Folder;
pub use patience::Patience;
use store::{Backend, Store};

/// After so long, a node reports a failure, and other members may take its work.
const NODE_WAITS_FOR: Duration = Duration::from_secs(10);

/// Opens the stores of a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Opener;

impl StoreOpener for Opener {
    fn open(&self, url: &str) -> Result<Arc<dyn ObjectStore>, StoreError> {
        open(url, Patience { limit: NODE_WAITS_FOR, on_wait: |_, _| {} })
    }
}

/// Opens a folder or a bucket, as [`StoreOpener::open`] does. The credentials for S3 come from the environment of this process.
pub fn open(url: &str, patience: Patience) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let backend: Arc<dyn Backend> = match url.split_once("://") {
        None => Arc::new(Folder::open(url)?),
        Some(("file", path)) => {
            let path = percent_encoding::percent_decode_str(path).decode_utf8();
            Arc::new(Folder::open(&path.map_err(invalid)?)?)
        }
        #[cfg(feature = "s3")]
        Some(("s3", location)) => Arc::new(s3::Bucket::open(location, &s3::variables())?),
        #[cfg(not(feature = "s3"))]
        Some(("s3", _)) => {
            return Err(invalid(
                "this binary was built without S3; build it with `--features s3`, or use a folder",
            ));
        }
        Some(_) => {
            return Err(invalid("its URL must be /FOLDER, file:///FOLDER or s3://BUCKET/PREFIX"));
        }
    };
    Ok(Arc::new(Store::new(backend, patience)?))
}

fn invalid(why: impl ToString) -> StoreError {
    StoreError::Invalid(why.to_string())
}

fn unavailable(why: impl ToString) -> StoreError {
    StoreError::Unavailable(why.to_string())
}
