//! A store in a folder, which several nodes may share.
//!
//! An object is a file whose path is the object's name, without any encoding. A writer fills the temporary file `NAME#NUMBER`,
//! syncs it, and then links or renames it. After each change it syncs all of the object's folders, because a concurrent writer
//! may have created one and not synced it yet.

use std::collections::BinaryHeap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use quorate_archive::{Page, StoreError, StoreFuture};
use quorate_core::lock;

use crate::store::{Backend, KeyPrefix, ListQuery, PutMode, is_valid_part};
use crate::{invalid, unavailable};

/// A temporary file of this age belongs to a writer that has crashed.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);
/// How often a write creates its folder. A concurrent deletion removes that folder while it is empty.
const FOLDER_ATTEMPTS_MAX: usize = 100;
/// A folder has no order, so each page of a listing reads all names. Pages are therefore long.
const PAGE_OBJECTS: usize = 20_000;

pub(crate) struct Folder {
    root: PathBuf,
    prefix: KeyPrefix,
    /// The folder of the last deletion. A series of deletions searches it for abandoned files only once.
    swept: Mutex<PathBuf>,
}

impl Folder {
    pub(crate) fn open(path: &str) -> Result<Self, StoreError> {
        if !path.starts_with('/') {
            return Err(invalid("a folder needs an absolute path, and a bucket begins with s3://"));
        }
        let root = PathBuf::from_iter(Path::new(path).components());
        let prefix = KeyPrefix::new(&root.to_string_lossy())?;
        Ok(Self { root, prefix, swept: Mutex::default() })
    }

    fn path_of(&self, name: &str) -> Result<PathBuf, StoreError> {
        let path = Path::new("/").join(self.prefix.key(name)?);
        if path == self.root || is_temporary(&path) {
            return Err(invalid(format!("an object cannot have the name {name:?}")));
        }
        Ok(path)
    }
}

impl Backend for Folder {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, mode: PutMode) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let (root, path) = (self.root.clone(), self.path_of(name)?);
            let is_written = blocking(path, move |path| write(&root, path, &bytes, mode)).await?;
            if is_written { Ok(()) } else { Err(StoreError::AlreadyExists(name.into())) }
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        Box::pin(async move {
            let read = |path: &Path| match fs::read(path) {
                Err(error) if error.kind() == ErrorKind::IsADirectory => Ok(None),
                outcome => if_present(outcome),
            };
            let found = blocking(self.path_of(name)?, read).await?;
            found.map(Bytes::from).ok_or_else(|| StoreError::NotFound(name.into()))
        })
    }

    fn list<'a>(&'a self, query: &'a ListQuery) -> StoreFuture<'a, Page> {
        Box::pin(async move {
            let folder = Path::new("/").join(self.prefix.key(&query.folder)?);
            let after = format!("/{}{}", self.prefix.0, query.after);
            let find = move |folder: &Path| first_files(folder, after, PAGE_OBJECTS);
            let (files, has_more) = blocking(folder, find).await?;
            let entry =
                |(path, bytes): &(String, u64)| self.prefix.entry(query, &path[1..], *bytes);
            Ok(Page { objects: files.iter().filter_map(entry).collect(), has_more })
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let (root, path) = (self.root.clone(), self.path_of(name)?);
            let swept = std::mem::replace(&mut *lock(&self.swept), folder_of(&path).into());
            let delete = move |path: &Path| {
                if_present(fs::remove_file(path))?;
                if swept != folder_of(path) {
                    remove_abandoned_files(folder_of(path));
                }
                finish_deletion(&root, folder_of(path))
            };
            blocking(path, delete).await
        })
    }
}

/// Calls `work` with a path, on a thread that may block.
async fn blocking<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, StoreError> {
    let work: Box<dyn FnOnce() -> Result<T, StoreError> + Send> =
        Box::new(move || work(&path).map_err(|error| explain(&error, &path)));
    tokio::task::spawn_blocking(work).await.map_err(unavailable)?
}

/// Writes an object durably. Returns false if the mode leaves an existing object in place.
fn write(root: &Path, path: &Path, bytes: &[u8], mode: PutMode) -> io::Result<bool> {
    let (file, temporary) = create_temporary(root, path)?;
    let outcome = fill(file, bytes).and_then(|()| match mode {
        PutMode::Overwrite => fs::rename(&temporary, path).map(|()| true),
        PutMode::Create => match fs::hard_link(&temporary, path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            linked => linked.map(|()| true),
        },
    });
    // After a rename, the temporary name may belong to another writer.
    if mode == PutMode::Create || outcome.is_err() {
        // A file that stays only takes space.
        let _ = fs::remove_file(&temporary);
    }
    let is_written = outcome?;
    // An existing object counts as written if it has the same bytes, and its writer may have crashed before the sync.
    up_to(root, folder_of(path)).try_for_each(sync)?;
    Ok(is_written)
}

/// Creates the first `PATH#NUMBER` that is free, and its folders.
fn create_temporary(root: &Path, path: &Path) -> io::Result<(File, PathBuf)> {
    let (mut number, mut attempts) = (1_u64, 0);
    loop {
        let temporary = PathBuf::from(format!("{}#{number}", path.display()));
        match File::create_new(&temporary) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            Err(error) if error.kind() == ErrorKind::NotFound && attempts < FOLDER_ATTEMPTS_MAX => {
                attempts += 1;
                create_durably(root)?;
                if let Err(error) = fs::create_dir_all(folder_of(path)) {
                    let is_race =
                        matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists);
                    if !is_race || attempts == FOLDER_ATTEMPTS_MAX {
                        return Err(error);
                    }
                }
            }
            created => return Ok((created?, temporary)),
        }
    }
}

fn fill(mut file: File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()?;
    // Some network file systems upload a file only when it is closed.
    Ok(nix::unistd::close(file)?)
}

/// The paths and sizes of up to `count` objects below a folder, from the first path after `after` on, and whether more follow.
///
/// Only these objects are asked for their sizes, which takes much longer than reading a name.
fn first_files(
    folder: &Path,
    mut after: String,
    count: usize,
) -> io::Result<(Vec<(String, u64)>, bool)> {
    loop {
        let (mut first, mut files) = (BinaryHeap::new(), Vec::new());
        if if_present(folder.metadata())?.is_some_and(|it| it.is_dir()) {
            find_paths(folder, &after, count + 1, &mut first)?;
        }
        let mut paths = first.into_sorted_vec();
        let has_more = paths.len() > count;
        paths.truncate(count);
        for path in &paths {
            files.extend(if_present(fs::metadata(path))?.map(|found| (path.clone(), found.len())));
        }
        match paths.pop() {
            // All of them were deleted meanwhile, and only the last page may be empty.
            Some(last) if has_more && files.is_empty() => after = last,
            _ => return Ok((files, has_more)),
        }
    }
}

/// Adds the paths of the objects below a folder that are greater than `after`, and keeps the `count` smallest.
///
/// It follows symbolic links, and the system ends a loop of links with an error. It skips files that are deleted meanwhile.
fn find_paths(
    folder: &Path,
    after: &str,
    count: usize,
    first: &mut BinaryHeap<String>,
) -> io::Result<()> {
    for entry in if_present(fs::read_dir(folder))?.into_iter().flatten() {
        let Some(entry) = if_present(entry)? else { continue };
        let path = entry.path();
        let has_valid_name = entry.file_name().to_str().is_some_and(is_valid_part);
        let Some(text) = path.to_str().filter(|_| has_valid_name) else { continue };
        let kind = match entry.file_type() {
            Ok(kind) if !kind.is_symlink() => Some(kind),
            _ => if_present(path.metadata())?.map(|found| found.file_type()),
        };
        if kind.is_some_and(|it| it.is_dir()) {
            find_paths(&path, after, count, first)?;
        } else if kind.is_some_and(|it| it.is_file()) && text > after && !is_temporary(&path) {
            first.push(text.to_owned());
            if first.len() > count {
                first.pop();
            }
        }
    }
    Ok(())
}

/// Creates a folder that only its owner can read: an archive holds all values, and the hashes of passwords.
fn create_durably(folder: &Path) -> io::Result<()> {
    let Some(parent) = folder.parent().filter(|_| !folder.is_dir()) else { return Ok(()) };
    create_durably(parent)?;
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    sync(parent)
}

/// Removes the folders that a deletion has emptied, and syncs the first remaining one.
fn finish_deletion(root: &Path, folder: &Path) -> io::Result<()> {
    for folder in up_to(root, folder) {
        if folder == root || fs::remove_dir(folder).is_err() {
            match sync(folder) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                outcome => return outcome,
            }
        }
    }
    Ok(())
}

/// Listings hide temporary files, so pruning would never remove them.
fn remove_abandoned_files(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if is_temporary(&entry.path()) && age() > Some(ABANDONED_AFTER) {
            // A file that stays only takes space.
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn is_temporary(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let number = name.split_once('#').map_or("", |(_, number)| number);
    !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
}

fn folder_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// A folder and its ancestors, with `root` as the last.
fn up_to<'a>(root: &'a Path, folder: &'a Path) -> impl Iterator<Item = &'a Path> {
    folder.ancestors().take_while(move |ancestor| ancestor.starts_with(root))
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

fn if_present<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

fn explain(error: &io::Error, path: &Path) -> StoreError {
    let message = format!("{}: {error}", path.display());
    match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => StoreError::Denied(message),
        ErrorKind::NotADirectory | ErrorKind::AlreadyExists => StoreError::Invalid(message),
        _ => StoreError::Unavailable(message),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::path::Path;
    use std::sync::Arc;

    use quorate_archive::{ObjectStore, StoreError, StoreOpener};
    use tokio::task::JoinSet;

    use crate::Opener;

    fn open(root: &Path) -> Arc<dyn ObjectStore> {
        Opener.open(root.to_str().unwrap()).unwrap()
    }

    async fn names(store: &dyn ObjectStore, folder: &str, after: Option<&str>) -> Vec<String> {
        store.list_all(folder, after).await.unwrap().into_iter().map(|it| it.name).collect()
    }

    #[tokio::test]
    async fn a_folder_keeps_the_promises_of_a_store() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("new/an archive");
        let store =
            Opener.open(&format!("file://{}/new/an%20archive/", parent.path().display())).unwrap();
        assert_eq!(store.get("a").await, Err(StoreError::NotFound("a".into())));
        assert!(store.list_all("", None).await.unwrap().is_empty() && !root.exists());

        for name in ["a/3", "a/2/x", "ab", "a/1", "a/1"] {
            store.put_if_absent(name, "old".into()).await.unwrap();
        }
        assert_eq!(root.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(
            store.put_if_absent("ab", "new".into()).await,
            Err(StoreError::AlreadyExists("ab".into()))
        );
        store.put("ab", "new".into()).await.unwrap();
        assert_eq!(store.get("ab").await.unwrap(), "new");
        let listed = store.list_all("a", Some("a/1")).await.unwrap();
        assert_eq!(
            Vec::from_iter(listed.iter().map(|it| (it.name.as_str(), it.bytes))),
            [("a/2/x", 3), ("a/3", 3)]
        );
        assert!(matches!(store.get("../other").await, Err(StoreError::Invalid(_))));

        File::create(root.join("a/4#1")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        for name in ["a/3", "a/2/x", "ab", "a/1", "a/1"] {
            store.delete(name).await.unwrap();
        }
        assert_eq!(root.read_dir().unwrap().count(), 0);
    }

    #[tokio::test]
    async fn an_object_is_the_file_of_its_name_and_other_files_are_hidden() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("100%20 é?*\\#1");
        let store = open(&root);
        store.put("1/x", "new".into()).await.unwrap();
        assert_eq!(fs::read(root.join("1/x")).unwrap(), b"new");

        for name in ["1.x", "10", "2#1", "3#x", "line\nbreak", "../outside"] {
            fs::write(root.join(name), "old").unwrap();
        }
        for (target, name) in [("1", "folder"), ("../outside", "file"), ("missing", "dangling")] {
            symlink(target, root.join(name)).unwrap();
        }
        assert_eq!(names(&*store, "", None).await, ["1.x", "1/x", "10", "3#x", "file", "folder/x"]);
        assert_eq!(names(&*store, "", Some("file")).await, ["folder/x"]);
        assert!(names(&*store, "10", None).await.is_empty());
        assert_eq!(store.get("file").await.unwrap(), "old");
        assert_eq!(store.get("1").await, Err(StoreError::NotFound("1".into())));

        store.put_if_absent("2", "new".into()).await.unwrap();
        assert_eq!(fs::read(root.join("2#1")).unwrap(), b"old", "another writer has this file");
        assert!(!root.join("2#2").exists());

        symlink(".", root.join("loop")).unwrap();
        assert!(matches!(store.list_all("", None).await, Err(StoreError::Unavailable(_))));
    }

    #[test]
    fn a_page_has_the_first_objects_after_a_path() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| format!("{}/{name}", root.path().display());
        fs::create_dir(path("b")).unwrap();
        for name in ["d", "b/1", "a#1", "c", "a"] {
            fs::write(path(name), "old").unwrap();
        }
        for (after, expected, has_more) in [("", ["a", "b/1"], true), ("b/1", ["c", "d"], false)] {
            let files = expected.map(|name| (path(name), 3_u64)).to_vec();
            assert_eq!(super::first_files(root.path(), path(after), 2).unwrap(), (files, has_more));
        }
    }

    #[tokio::test]
    async fn a_refused_write_leaves_no_file() {
        let root = tempfile::tempdir().unwrap();
        let store = open(root.path());
        store.put("a/b", "old".into()).await.unwrap();
        for name in ["", "/c", "a//c", "a/./c", "../c", "c\n", "c#1", "a/b/c"] {
            let outcome = store.put(name, "new".into()).await;
            assert!(matches!(outcome, Err(StoreError::Invalid(_))), "{name}: {outcome:?}");
        }
        assert!(matches!(store.put("a", "new".into()).await, Err(StoreError::Unavailable(_))));
        assert!(store.put_if_absent("a/b", "new".into()).await.is_err());
        for folder in ["", "a"] {
            assert_eq!(root.path().join(folder).read_dir().unwrap().count(), 1);
        }
    }

    #[tokio::test]
    async fn one_of_many_writers_creates_an_object() {
        let root = tempfile::tempdir().unwrap();
        let mut writers = JoinSet::new();
        for writer in 0..16_u8 {
            let store = open(root.path());
            let bytes = vec![writer; 100_000].into();
            writers.spawn(async move { (writer, store.put_if_absent("a/b/c", bytes).await) });
        }
        let mut outcomes = writers.join_all().await;
        outcomes.retain(|(_, outcome)| *outcome != Err(StoreError::AlreadyExists("a/b/c".into())));
        let [(winner, Ok(()))] = outcomes[..] else { panic!("{outcomes:?}") };
        assert!(open(root.path()).get("a/b/c").await.unwrap() == vec![winner; 100_000]);
    }

    #[tokio::test]
    async fn a_write_succeeds_while_deletions_remove_its_folders() {
        let root = tempfile::tempdir().unwrap();
        let mut writers = JoinSet::new();
        for name in ["a/b/1", "a/b/2", "a/3"] {
            let store = open(root.path());
            writers.spawn(async move {
                for _ in 0..20 {
                    store.put(name, "new".into()).await.unwrap();
                    assert!(names(&*store, "a", None).await.contains(&name.into()));
                    store.delete(name).await.unwrap();
                }
            });
        }
        writers.join_all().await;
    }

    #[test]
    fn a_relative_path_and_an_unknown_scheme_are_refused() {
        for url in ["", "archive", "file://host/archive", "ftp://host/archive", "/a/../b"] {
            assert!(matches!(Opener.open(url), Err(StoreError::Invalid(_))), "{url}");
        }
    }
}
