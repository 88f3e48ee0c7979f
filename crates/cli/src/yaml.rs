//! Loads YAML as etcd's parser does: of a key that is there twice, the last one counts.
//!
//! yaml-rust2 gives the events of a file, and its own loader refuses such a file. So the values are put together here.

use std::collections::BTreeMap;

use yaml_rust2::parser::{MarkedEventReceiver, Parser};
use yaml_rust2::scanner::Marker;
use yaml_rust2::{Event, Yaml, YamlLoader};

/// The longest file that is read, in bytes, with YAML's aliases written out. A configuration has some thousands.
pub(crate) const FILE_BYTES_MAX: usize = 1 << 20;

/// How deep lists and sections of YAML may lie in each other. etcd's configuration has two levels.
pub(crate) const DEPTH_MAX: usize = 16;

/// A longer key is no setting, and its line is not noted.
const NAME_BYTES_MAX: usize = 64;

/// The documents of a file, and the keys that were there twice.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) documents: Vec<Yaml>,
    pub(crate) repeated: Vec<String>,
    /// The last line of each key. A name is in lower case, and follows those of its sections with `: `.
    pub(crate) lines: BTreeMap<String, usize>,
}

/// A list or a section whose end was not reached yet.
struct Open {
    value: Yaml,
    anchor: usize,
    /// The key whose value comes next.
    key: Option<Yaml>,
}

/// Loads all documents of a text.
pub(crate) fn load(text: &str) -> Result<Loaded, String> {
    check(text)?;
    let mut parser = Parser::new_from_str(text);
    let mut loaded = Loaded::default();
    let mut open: Vec<Open> = Vec::new();
    let mut anchors: BTreeMap<usize, Yaml> = BTreeMap::new();
    loop {
        let (event, marker) = parser.next_token().map_err(|error| error.to_string())?;
        let (value, anchor) = match event {
            Event::StreamEnd => return Ok(loaded),
            Event::SequenceStart(anchor, _) => {
                open.push(Open { value: Yaml::Array(Vec::new()), anchor, key: None });
                continue;
            }
            Event::MappingStart(anchor, _) => {
                open.push(Open { value: Yaml::Hash(Default::default()), anchor, key: None });
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => match open.pop() {
                Some(Open { value, anchor, .. }) => (value, anchor),
                None => continue,
            },
            Event::Alias(anchor) => (anchors.get(&anchor).cloned().unwrap_or(Yaml::BadValue), 0),
            Event::Scalar(_, _, anchor, _) => (scalar(event, marker), anchor),
            _ => continue,
        };
        // Anchors are counted from 1.
        if anchor > 0 {
            anchors.insert(anchor, value.clone());
        }
        if let (Some(Open { value: Yaml::Hash(_), key: None, .. }), Some(name)) =
            (open.last(), value.as_str())
        {
            let sections = open.iter().filter_map(|it| it.key.as_ref()?.as_str());
            // A long name of a section would be stored with each of its keys.
            let names = Vec::from_iter(sections.chain([name]));
            if names.iter().all(|it| it.len() <= NAME_BYTES_MAX) {
                loaded.lines.insert(names.join(": ").to_ascii_lowercase(), marker.line());
            }
        }
        match open.last_mut() {
            None => loaded.documents.push(value),
            Some(Open { value: Yaml::Array(items), .. }) => items.push(value),
            Some(Open { value: Yaml::Hash(entries), key, .. }) => match key.take() {
                None => *key = Some(value),
                Some(name) => {
                    let text = name.as_str().unwrap_or("a key").to_owned();
                    if entries.insert(name, value).is_some() {
                        loaded.repeated.push(text);
                    }
                }
            },
            Some(_) => {}
        }
    }
}

/// The value of a scalar: text, a number, a switch or nothing.
fn scalar(event: Event, marker: Marker) -> Yaml {
    let mut loader = YamlLoader::default();
    loader.on_event(event, marker);
    loader.on_event(Event::DocumentEnd, marker);
    loader.documents().first().cloned().unwrap_or(Yaml::BadValue)
}

/// Checks a text before it is loaded. An alias stands for all that its anchor names, which may have aliases in it, so a few lines
/// can stand for more than there is memory.
fn check(text: &str) -> Result<(), String> {
    let mut parser = Parser::new_from_str(text);
    let mut bytes = 0;
    // How many bytes each anchor stands for.
    let mut anchors = BTreeMap::new();
    let mut open = Vec::new();
    loop {
        let (event, _) = parser.next_token().map_err(|error| error.to_string())?;
        match event {
            Event::StreamEnd => return Ok(()),
            Event::Scalar(text, _, anchor, _) => {
                anchors.insert(anchor, text.len() + 1);
                bytes += text.len() + 1;
            }
            Event::Alias(anchor) => bytes += anchors.get(&anchor).map_or(1, |bytes| *bytes),
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                open.push((anchor, bytes));
                bytes += 1;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                if let Some((anchor, before)) = open.pop() {
                    anchors.insert(anchor, bytes - before);
                }
            }
            _ => {}
        }
        if bytes > FILE_BYTES_MAX {
            return Err("with its aliases written out it is longer than 1 MiB".into());
        }
        if open.len() > DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} lists and sections are nested"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_loaded_as_by_the_librarys_own_loader() {
        for text in [
            "",
            "---\n",
            "a: 1\nb: [x, 2.5, yes, true, null, ~, '3', \"4\", !!str 5, !!int 6]\nc:\n  d: &e {f: g}\n  h: *e\n",
            "- a\n- - b\n  - c\n- {}\n- []\n",
            "a: b\n---\nc: d\n",
            "text: |\n  two\n  lines\n? [x]\n: y\n",
        ] {
            let expected = YamlLoader::load_from_str(text).expect("it is right");
            let Loaded { documents, repeated, .. } = load(text).expect("it is right");
            assert_eq!(documents, expected, "{text}");
            assert!(repeated.is_empty(), "{text}");
        }
        assert!(load("a: [").is_err());
    }

    #[test]
    fn of_a_key_that_is_there_twice_the_last_one_counts() {
        let Loaded { documents, repeated, .. } =
            load("a: 1\nb: {c: 2, c: 3}\na: 4\n").expect("it is read");
        assert_eq!(documents, YamlLoader::load_from_str("b: {c: 3}\na: 4\n").expect("it is right"));
        assert_eq!(repeated, ["c", "a"]);
    }
}
