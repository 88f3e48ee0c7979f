//! Chooses the data directory by Kafka's log directories. The first rule that applies counts:
//!
//! | case | the data directory |
//! |---|---|
//! | The directory of the flags lies in a log directory. | that of the flags |
//! | It is chosen or in use, and the log directory is one of Kafka's examples, or goes with the container. | that of the flags |
//! | The directory of the flags has a node's data, or a flag names it. | that of the flags, and the setting is refused |
//! | A log directory has a node's data. | that one |
//! | A log directory has Kafka's records. | none: the setting is refused |
//! | otherwise | [`SUBFOLDER`] in the first log directory |

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_settings::{Origin, Place, Review};

use super::{DataDirSource, NodeFlags, Role};
use crate::properties::{Properties, items};

/// A data directory must be empty at first. A volume may have other files, such as those of `kafka-storage format`.
const SUBFOLDER: &str = "quorate";
/// The effect of the setting that decides on the data directory.
pub const NAMES_DATA_DIR: &str = "the node's data lies in this folder";
/// The log directories of the files that come with Kafka.
const EXAMPLES: [&str; 4] = [
    "/tmp/kafka-logs",
    "/tmp/kraft-combined-logs",
    "/tmp/kraft-broker-logs",
    "/tmp/kraft-controller-logs",
];
/// Where the images of Confluent, Bitnami and Apache keep their data without a setting.
const IMAGE_DEFAULTS: [&str; 4] =
    ["/var/lib/kafka/data", "/bitnami/kafka/data", EXAMPLES[0], EXAMPLES[1]];

/// The data directory, unless it is that of the flags.
pub(super) fn data_dir(
    properties: &Properties,
    role: &Role,
    flags: NodeFlags<'_>,
    review: &mut Review,
) -> Option<PathBuf> {
    let (origin, folders) = named(properties, role).or_else(|| mounted(properties, flags))?;
    let own = real(flags.data_dir);
    if folders.iter().any(|it| own.starts_with(real(it))) {
        review.honour(origin, NAMES_DATA_DIR);
        return None;
    }
    let places = folders.iter().flat_map(|it| [it.join(SUBFOLDER), it.clone()]);
    let used = Vec::from_iter(places.filter(|it| (flags.data_in)(it).is_some()));
    let (first, shown) = (folders.first()?, flags.data_dir.display());
    let is_example = EXAMPLES.iter().any(|it| first == Path::new(it)) && !is_mounted(first, 1);
    let is_safer = is_example || (is_on_root(first) && !is_on_root(&own));
    let has_data = (flags.data_in)(flags.data_dir).is_some();
    let is_chosen = has_data || flags.data_dir_source != DataDirSource::Default;
    let why = if used.is_empty() && is_safer && is_chosen {
        review.ignore(origin, &format!("it names no volume, so the data lies in {shown}"));
        return None;
    } else if has_data {
        format!(
            "this node's data is in {shown}; remove the setting, or stop the node, move that folder to {}, and give no --data-dir",
            first.join(SUBFOLDER).display()
        )
    } else if flags.data_dir_source == DataDirSource::Operator {
        format!("--data-dir {shown} lies outside this folder; remove one of the two")
    } else if let [one, other, ..] = &used[..] {
        let why = format!("both {} and {} have a node's data", one.display(), other.display());
        review.refuse_always(origin, &format!("{why}; name only one"));
        return None;
    } else if let Some(found) = used.into_iter().next() {
        // Also while the setting waits, because the node must not come up empty beside its data.
        review.honour(origin, NAMES_DATA_DIR);
        return Some(found);
    } else if let Some(folder) = folders.iter().find(|it| has_records(it)) {
        format!(
            "{} has Kafka's own records, which are not read; give an empty volume, and copy the topics with `quorate topic follow`",
            folder.display()
        )
    } else {
        return review.takes_effect(origin, NAMES_DATA_DIR).then(|| first.join(SUBFOLDER));
    };
    review.refuse(origin, &why);
    None
}

/// The folders that the settings name, with the most fitting setting and its folders first.
fn named(properties: &Properties, role: &Role) -> Option<(Origin, Vec<PathBuf>)> {
    let of_records = properties.get("log.dirs").or_else(|| properties.get("log.dir"));
    let mut settings =
        Vec::from_iter(of_records.into_iter().chain(properties.get("metadata.log.dir")));
    if role.is_only_controller {
        settings.reverse();
    }
    let mut folders = Vec::new();
    for folder in settings.iter().flat_map(|it| items(&it.value)).map(PathBuf::from) {
        if !folders.contains(&folder) {
            folders.push(folder);
        }
    }
    Some((settings.first()?.origin(), folders))
}

/// A compose file may mount a volume where its image keeps the data anyway, and name no folder.
fn mounted(properties: &Properties, flags: NodeFlags<'_>) -> Option<(Origin, Vec<PathBuf>)> {
    if !properties.describes_broker() || flags.data_dir_source == DataDirSource::Operator {
        return None;
    }
    // Bitnami's volume is `/bitnami` or below it, and Confluent's is `/var/lib/kafka` or below it.
    let mut volumes = IMAGE_DEFAULTS.into_iter().zip([2, 3, 1, 1]);
    let (folder, _) = volumes.find(|(folder, levels)| is_mounted(Path::new(folder), *levels))?;
    Some((Origin::new(&format!("the volume at {folder}"), Place::Flag), vec![folder.into()]))
}

/// Whether a file system begins at one of the last `levels` parts of a path.
fn is_mounted(path: &Path, levels: usize) -> bool {
    path.ancestors().nth(levels).is_some_and(|above| device(above) != device(path))
}

/// Whether a path is on the root file system. In a container, that is the part which does not last.
fn is_on_root(path: &Path) -> bool {
    device(path) == device(Path::new("/"))
}

/// The file system that has a path, or would have it.
fn device(path: &Path) -> Option<u64> {
    real(path).ancestors().find_map(|it| fs::metadata(it).ok()).map(|it| it.dev())
}

/// An absolute path without links, as far as it exists.
fn real(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    let resolved =
        |known: &Path| Some(fs::canonicalize(known).ok()?.join(path.strip_prefix(known).ok()?));
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.clone())
}

/// Whether a folder has a partition of Kafka with a segment that is not empty.
fn has_records(folder: &Path) -> bool {
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    let is_segment = |file: &fs::DirEntry| {
        let name = file.file_name();
        let offset = name.to_str().and_then(|it| it.strip_suffix(".log"));
        offset.is_some_and(|it| it.parse::<u64>().is_ok())
            && file.metadata().is_ok_and(|it| it.len() > 0)
    };
    entries(folder).any(|partition| entries(&partition.path()).any(|file| is_segment(&file)))
}
