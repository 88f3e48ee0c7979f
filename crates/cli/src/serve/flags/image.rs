//! The image's `QUORATE_DATA_DIR`, which is only a default.
//!
//! A compose file for etcd mounts its volume at `ETCD_DATA_DIR`. The image's folder is then an anonymous volume, which the next
//! container does not get. So the data goes to the volume, unless the image's folder has data already.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use clap::Arg;

use super::Source;

pub(super) const FLAG: &str = "data-dir";
/// The image sets this variable to the same folder as `QUORATE_DATA_DIR`.
pub(super) const VARIABLE: &str = "QUORATE_IMAGE_DATA_DIR";

/// Removes the data directory from the flags that variables have set, if it is the image's.
pub(super) fn take_data_dir<'a>(
    said: &mut Vec<(&'a Arg, OsString, Source)>,
    variables: &[(String, OsString)],
) -> Option<(&'a Arg, OsString, Source)> {
    let (_, folder) = variables.iter().find(|(name, _)| name == VARIABLE)?;
    let place =
        said.iter().position(|(arg, value, _)| arg.get_long() == Some(FLAG) && value == folder)?;
    Some(said.remove(place))
}

/// Whether the image's folder is empty, and the other folder lies on a volume.
pub(super) fn yields_to(folder: &Path, other: &Path) -> bool {
    let device =
        |path: &Path| path.ancestors().find_map(|it| it.metadata().ok()).map(|it| it.dev());
    let is_empty = folder
        .read_dir()
        .is_ok_and(|mut names| names.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found")));
    is_empty && device(other).is_some_and(|it| Some(it) != folder.parent().and_then(device))
}
