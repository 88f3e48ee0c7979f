//! The folder `member` in a data directory. Scripts for etcd take it as the sign that a node has data.
//!
//! etcd keeps its data there, so some scripts restore a backup elsewhere and move only that folder. Here the node would then go
//! on with its old data. To notice that, the folder holds one empty file whose name has the node's identity.
//! Other scripts copy the folder as a backup, so a second file says that it holds no data.

use std::fs::{self, File};
use std::path::Path;

use quorate_storage::data_dir::Identity;
use tracing::warn;

pub(crate) const NAME: &str = "member";
const MARK_PREFIX: &str = "quorate-";
const NOTICE_NAME: &str = "THIS-FOLDER-HOLDS-NO-DATA.txt";
const NOTICE: &str = "This folder holds no data, so a copy of it is no backup. It exists because scripts for etcd look for it.\n\
    To back up the cluster, run `quorate snapshot save FILE`, or start a continuous backup with `quorate backup set URL`.\n";

/// Creates the folder if it is missing. The node does not need it, so a full disk does not prevent a start.
pub(crate) fn create(data_dir: &Path, identity: &Identity) {
    let dir = data_dir.join(NAME);
    if is_of_etcd(data_dir) {
        warn!(
            ?dir,
            "this node ignores etcd's files in this folder; to use a backup, run `quorate snapshot restore`"
        );
    }
    let (file, notice) = (dir.join(mark(identity)), dir.join(NOTICE_NAME));
    if file.exists() && fs::metadata(&notice).is_ok_and(|it| it.len() > 0) {
        return;
    }
    let created = fs::create_dir_all(&dir).and_then(|()| File::create(file));
    let created = created.and_then(|_| fs::write(notice, NOTICE));
    if let Err(error) = created.and_then(|()| File::open(data_dir)?.sync_all()) {
        warn!(?dir, %error, "cannot create the folder that scripts for etcd look for");
    }
}

/// Whether the folder comes from the data directory of another node or cluster.
pub(crate) fn is_foreign(data_dir: &Path, identity: &Identity) -> bool {
    marks(data_dir).any(|name| name != mark(identity))
}

/// Whether a node or a restore of this program has made the folder.
pub(crate) fn is_only_a_sign(data_dir: &Path) -> bool {
    marks(data_dir).next().is_some() && !is_of_etcd(data_dir)
}

fn is_of_etcd(data_dir: &Path) -> bool {
    data_dir.join(NAME).join("snap").exists()
}

fn marks(data_dir: &Path) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(data_dir.join(NAME)).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with(MARK_PREFIX))
}

fn mark(identity: &Identity) -> String {
    format!("{MARK_PREFIX}{:x}-{:x}", identity.cluster_id, identity.node_id)
}
