//! The folders of `crates` are layers, and each keyspace stays in its folder.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::{files, root, violations};

/// So many source files may name a keyspace outside its folder: those that list the keyspaces, and those with stored names.
const NAMING_FILES_MAX: usize = 15;

type Imports = BTreeMap<String, BTreeSet<String>>;

/// The paths and texts of the files below `crates` that have an ending.
fn texts(ending: &str) -> Vec<(String, String)> {
    let mut paths = Vec::new();
    files(&root().join("crates"), &[ending], &mut paths);
    let read = |path: &String| fs::read_to_string(root().join(path)).expect("it can be read");
    paths.iter().map(|path| (path["crates/".len()..].to_owned(), read(path))).collect()
}

/// The other folders that each folder imports. Dev-dependencies do not count.
fn imports() -> Imports {
    let manifests = texts("Cargo.toml");
    let folder = |path: &str| path.split('/').next().unwrap_or_default().to_owned();
    let folder_of = |line: &str| {
        let name = format!("[package]\nname = \"{}\"", line.split(['.', ' ']).next()?);
        manifests.iter().find(|(_, text)| text.contains(&name)).map(|(path, _)| folder(path))
    };
    let mut imports = Imports::new();
    for (path, text) in &manifests {
        let table = text.lines().skip_while(|line| *line != "[dependencies]").skip(1);
        let used = table.take_while(|line| !line.starts_with('[')).filter_map(folder_of);
        imports.entry(folder(path)).or_default().extend(used.filter(|it| *it != folder(path)));
    }
    imports
}

/// The folders that are part of a cycle, or import one.
fn cyclic(mut imports: Imports) -> Imports {
    loop {
        let rest = imports.clone();
        imports.retain(|_, used| used.iter().any(|it| rest.contains_key(it)));
        if imports == rest {
            return rest;
        }
    }
}

#[track_caller]
fn assert_rarely_named(name: &str, homes: &[&str]) {
    let is_outside = |path: &str| {
        path.contains("/src/")
            && !homes.iter().chain(&["testing/", "lab/"]).any(|it| path.starts_with(it))
    };
    let names = |text: &str| text.to_lowercase().replace("eventually", "").contains(name);
    let found = texts(".rs").into_iter().filter(|(path, text)| is_outside(path) && names(text));
    let found = Vec::from_iter(found.map(|(path, _)| path));
    println!("{} files name {name}: {found:#?}", found.len());
    assert!((1..=NAMING_FILES_MAX).contains(&found.len()));
}

#[test]
fn no_two_folders_import_each_other() {
    let mut imports = imports();
    assert_eq!(cyclic(imports.clone()), Imports::new());
    imports.entry("base".into()).or_default().insert("kafka".into());
    assert!(cyclic(imports).contains_key("cluster"), "a cycle through a third folder is found");
}

#[test]
fn the_cluster_imports_from_no_api() {
    assert_eq!(Vec::from_iter(&imports()["cluster"]), ["base", "core"]);
}

/// An API reaches another through a trait of `cluster`.
#[test]
fn no_api_imports_another() {
    let (imports, apis) = (imports(), ["etcd", "redis", "kafka", "services"]);
    for api in apis {
        let others = Vec::from_iter(apis.iter().filter(|it| imports[api].contains(**it)));
        assert!(others.is_empty(), "{api} imports {others:?}");
    }
}

/// `quorate-torture` starts and stops nodes. `tests/harness/test_clusters.py` has the same rule for Python.
#[test]
fn no_test_starts_nodes_in_its_own_way() {
    let starts_a_node = |text: &str| {
        let text = String::from_iter(text.split_whitespace());
        ["serve", "up"]
            .iter()
            .any(|it| ['[', '('].iter().any(|open| text.contains(&format!("{open}\"{it}\""))))
    };
    assert!(
        starts_a_node("command.arg(\"serve\")") && starts_a_node("quorate(&[\n    \"up\",\n])")
    );
    // The lab has a command `serve` of its own, and this file has the examples above.
    let is_exempt = |path: &str| path.starts_with("tests/rust/lab/") || path.contains("/style/");
    let found = violations(".rs", |path, text| {
        let is_test = path.split('/').any(|it| ["tests", "examples", "benches"].contains(&it));
        Vec::from_iter(
            (is_test && !is_exempt(path) && starts_a_node(text)).then(|| path.to_owned()),
        )
    });
    assert!(found.is_empty(), "use `quorate_torture::Cluster` in {found:?}");
}

#[test]
fn kafka_stays_in_its_folder() {
    assert_rarely_named("kafka", &["kafka/"]);
}

/// Eventual keys are a part of the Redis API. Their protocol is in `base`, because the lab runs it too.
#[test]
fn eventual_keys_stay_in_their_folders() {
    assert_rarely_named("eventual", &["redis/", "base/eventual/"]);
}

#[test]
fn the_node_names_no_keyspace() {
    let is_of_node = |path: &str| path.starts_with("server/node/src/");
    let sources = Vec::from_iter(texts(".rs").into_iter().filter(|(path, _)| is_of_node(path)));
    assert!(!sources.is_empty());
    for (path, text) in sources {
        let names =
            ["etcd", "redis", "kafka", "eventual", "registry", "slot", "partition", "topic"];
        let named = names.into_iter().find(|name| text.to_lowercase().contains(name));
        assert_eq!(named, None, "{path}");
    }
}
