//! Remembers the names of deleted topics. Clients commit offsets by name, so only a reused name makes a commit doubtful.

use quorate_catalog::topics::{BrokerRegistry, DeletedTopic, Deletions};
use quorate_multiraft::directory::Directory;

/// How many deletions are remembered. Each change of the directory writes them all.
pub(crate) const DELETIONS_MAX: usize = 256;

/// The same directory, which remembers the names of the topics that are deleted from now on. It needs feature level 18.
pub fn remembering_deletions(mut directory: Directory) -> Directory {
    let registry = directory.catalog_mut().registry_mut();
    let complete_since = if registry.epoch_floor > 0 { registry.topics_created + 1 } else { 0 };
    registry.deletions.get_or_insert(Deletions { topics: Vec::new(), complete_since });
    directory
}

/// Notes a deletion. A topic that is forgotten for it raises the epochs of all new topics, because any of them may have its name.
pub(crate) fn note(registry: &mut BrokerRegistry, name: &str) {
    let Some(deletions) = &mut registry.deletions else { return };
    let topics_created = registry.topics_created;
    deletions.topics.push(DeletedTopic { name_hash: hash(name), epoch_floor: 0, topics_created });
    if deletions.topics.len() > DELETIONS_MAX {
        let forgotten = deletions.topics.remove(0);
        deletions.complete_since = forgotten.topics_created + 1;
        registry.epoch_floor = registry.epoch_floor.max(forgotten.epoch_floor);
    }
}

/// The floor of epochs that counts for the name of the topic that was deleted last.
pub(crate) fn last_floor(registry: &mut BrokerRegistry) -> &mut u64 {
    match registry.deletions.as_mut().and_then(|it| it.topics.last_mut()) {
        Some(topic) => &mut topic.epoch_floor,
        None => &mut registry.epoch_floor,
    }
}

/// Gives a name to a new topic, and returns the topic's `epoch_floor` and `unique_since`.
pub(crate) fn take_name(registry: &mut BrokerRegistry, name: &str) -> (u64, Option<u64>) {
    let Some(deletions) = &mut registry.deletions else { return (registry.epoch_floor, None) };
    let name_hash = hash(name);
    match deletions.topics.iter().position(|it| it.name_hash == name_hash) {
        Some(place) => (deletions.topics.remove(place).epoch_floor, None),
        None => (registry.epoch_floor, Some(deletions.complete_since)),
    }
}

/// FNV-1a.
fn hash(name: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    name.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}
