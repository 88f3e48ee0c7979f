//! Dependencies point one way, as Cargo resolves them. Dev-dependencies do not count.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const WITHOUT_LAB: &str = "--package quorate --no-default-features";
const WITH_LAB: &str = "--package quorate";

/// A line for each package of a build: `NAME VERSION (FOLDER) FEATURES`. The folders of our crates begin with `crates`.
pub(crate) fn packages(selection: &str, edges: &str) -> BTreeSet<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("the workspace");
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", edges, "--prefix=none", "--color=never", "--format={p} {f}"])
        .args(selection.split(' '))
        .current_dir(root)
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree =
        String::from_utf8_lossy(&output.stdout).replace(&format!("({}/", root.display()), "(");
    tree.lines().map(|line| line.trim_end_matches("(*)").trim_end().to_owned()).collect()
}

/// The folders below `crates` that a build compiles.
fn folders(selection: &str) -> BTreeSet<String> {
    let folder = |line: &String| Some(line.split_once("(crates/")?.1.split_once(')')?.0.to_owned());
    packages(selection, "--edges=normal,build").iter().filter_map(folder).collect()
}

fn lab_and_test_tools(selection: &str) -> Vec<String> {
    let folders = folders(selection).into_iter();
    folders.filter(|folder| folder.starts_with("lab/") || folder.starts_with("testing/")).collect()
}

#[test]
fn the_database_depends_on_nothing_of_the_lab_or_the_test_tools() {
    assert!(!lab_and_test_tools(WITH_LAB).is_empty(), "the default build has the lab");
    for selection in ["--package quorate-server --all-features", WITHOUT_LAB] {
        let found = lab_and_test_tools(selection);
        assert!(found.is_empty(), "{selection} compiles {found:?}");
    }
}

#[test]
fn only_the_tests_compile_the_examples() {
    let has_example = |selection| folders(selection).iter().any(|it| it.starts_with("examples/"));
    assert!(has_example("--package quorate-server --all-features"));
    assert!(!has_example(WITH_LAB) && !has_example(WITHOUT_LAB));
}

#[test]
fn the_binary_compiles_no_generator_of_protobuf_code() {
    let names = ["protox ", "prost-build ", "prost-reflect ", "prost-types ", "tonic-build "];
    let generators = |selection| {
        let mut found = packages(selection, "--edges=normal,build");
        found.retain(|line| names.iter().any(|name| line.starts_with(name)));
        found
    };
    assert_eq!(generators("--package quorate-codegen").len(), names.len());
    assert_eq!(generators(WITH_LAB), BTreeSet::new());
}

#[test]
fn only_the_lab_and_s3_compile_the_crates_redis_and_object_store() {
    let [with, without] = [WITH_LAB, WITHOUT_LAB].map(|it| packages(it, "--edges=normal,build"));
    for name in ["redis ", "object_store "] {
        let has = |lines: &BTreeSet<String>| lines.iter().any(|line| line.starts_with(name));
        assert!(has(&with) && !has(&without), "{name}");
    }
}

#[test]
fn administration_depends_on_no_client_api() {
    let apis = |selection| {
        Vec::from_iter(folders(selection).into_iter().filter(|folder| folder.ends_with("/api")))
    };
    assert!(!apis("--package quorate-server").is_empty(), "the server has client APIs");
    let found = apis("--package quorate-admin --all-features");
    assert!(found.is_empty(), "quorate-admin compiles {found:?}");
}

#[test]
fn the_client_depends_on_nothing_of_the_server() {
    let found = Vec::from_iter(folders("--package quorate-client --all-features"));
    assert_eq!(
        found,
        [
            "base/admin-proto",
            "base/quoting",
            "base/resp-client",
            "base/tls",
            "client",
            "core",
            "etcd/proto"
        ]
    );
}

#[test]
fn a_build_with_the_lab_reuses_the_libraries_of_a_build_without_it() {
    // Build scripts and macros have their own copy of a library, which would hide a change.
    let linked = |selection| packages(selection, "--edges=normal,no-proc-macro");
    let mut changed = &linked(WITHOUT_LAB) - &linked(WITH_LAB);
    // The default build also has S3, which changes only crates that no other library uses.
    let rebuilt = ["quorate ", "quorate-bucket "];
    changed.retain(|line| !rebuilt.iter().any(|it| line.starts_with(it)));
    assert!(
        changed.is_empty(),
        "the lab turns on more features of {changed:?}; add them in crates/cli/Cargo.toml"
    );
}

#[test]
fn cargo_smoke_reuses_all_libraries_of_cargo_up() {
    let name_and_version = |line: &String| String::from_iter(line.split_inclusive(' ').take(2));
    // The first edges leave out the copies for build scripts and macros, which would hide a change.
    for edges in ["--edges=normal,no-proc-macro", "--edges=normal,build"] {
        let up = packages(WITHOUT_LAB, edges);
        let built = BTreeSet::from_iter(up.iter().map(name_and_version));
        let mut smoke = packages("--package quorate-smoke", &format!("{edges},dev"));
        smoke.retain(|line| built.contains(&name_and_version(line)));
        let changed = &up ^ &smoke;
        assert!(changed.is_empty(), "the two commands differ in the features of {changed:#?}");
    }
}

#[test]
fn multiraft_depends_on_no_store_and_the_keyspaces_not_on_each_other() {
    let found = Vec::from_iter(folders("--package quorate-multiraft --all-features"));
    assert_eq!(
        found,
        [
            "base/engine",
            "base/placement",
            "base/raft",
            "cluster/catalog",
            "cluster/multiraft",
            "core"
        ]
    );
    for (own, other) in [("etcd", "redis"), ("redis", "etcd")] {
        let found = folders(&format!("--package quorate-{own}-keyspace"));
        assert!(!found.iter().any(|folder| folder.starts_with(other)), "{found:?}");
    }
}
