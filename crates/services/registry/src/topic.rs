//! What a query depends on. Each topic has an [index](crate::view::View::index), and a change names the topics that it moves.

use quorate_core::{Mutants, SortedMap, SortedSet};

/// A part of the registry. Names of services are in lower case: see [`fold`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    /// All nodes.
    Nodes,
    /// All nodes and instances, without their checks.
    Instances,
    /// One instance, by its id.
    Instance(String),
    /// The instances of a service, without their checks.
    Catalog(String),
    /// The instances of a service with their checks, and the checks of their nodes.
    Health(String),
    /// All checks, with the tags of their instances.
    Checks,
    /// One configuration key.
    Key(String),
    /// The configuration keys with a prefix.
    Prefix(String),
    /// One session.
    Session(String),
    /// All sessions.
    Sessions,
    /// All prepared queries.
    Queries,
    /// The keys of [`Section::Probes`](crate::layout::Section::Probes), and the checks that have a probe.
    Probes,
}

/// The topics that some events have changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changed {
    /// A key stands for its prefixes too, and the health of the empty name for that of all services.
    pub(crate) topics: SortedSet<Topic>,
    /// Whether any topic may have changed.
    pub(crate) is_everything: bool,
    pub(crate) mutants: Mutants,
}

impl Changed {
    /// Those of the `waiting` topics that have changed. The time that this takes does not depend on the others.
    pub fn among<'a, T>(&self, waiting: &'a SortedMap<Topic, T>) -> SortedMap<&'a Topic, &'a T> {
        if self.is_everything {
            return waiting.iter().collect();
        }
        let mut found = SortedMap::new();
        for topic in &self.topics {
            found.extend(waiting.get_key_value(topic));
            match topic {
                Topic::Key(key) if !self.mutants.has("change_wakes_no_prefix") => {
                    add_prefixes(waiting, key, &mut found);
                }
                Topic::Health(name) if name.is_empty() => {
                    let after = waiting.range(topic..);
                    found.extend(after.take_while(|(it, _)| matches!(it, Topic::Health(_))));
                }
                _ => {}
            }
        }
        found
    }
}

/// The name by which a service is found: case does not matter, in HTTP as in DNS.
pub fn fold(service: &str) -> String {
    service.to_ascii_lowercase()
}

/// Walks backwards from the key. No prefix of it lies between another text and the beginning that the two have in common.
fn add_prefixes<'a, T>(
    waiting: &'a SortedMap<Topic, T>,
    mut key: &str,
    found: &mut SortedMap<&'a Topic, &'a T>,
) {
    while let Some((topic @ Topic::Prefix(prefix), waiter)) =
        waiting.range(..=Topic::Prefix(key.into())).next_back()
    {
        let mut common = key.bytes().zip(prefix.bytes()).take_while(|(a, b)| a == b).count();
        if common == prefix.len() {
            found.insert(topic, waiter);
            let Some(shorter) = common.checked_sub(1) else { return };
            common = shorter;
        }
        key = &key[..key.floor_char_boundary(common)];
    }
}
