//! Tests that the checked-in code of the `.proto` files is current.
//! `QUORATE_RECORD=1 cargo test -p quorate-codegen` writes it again.
//!
//! The code is checked in so that a build of the server compiles no generator. This crate's build script generates the code, and
//! the test compares it. As a build script, the generator shares its libraries with the build script of the tests' etcd client.
//!
//! What must never live here: a dependency on our other crates. Recording must work while the checked-in code does not compile.
//!
//! Open first: `build/main.rs`, `build/table.rs`.

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    /// Each folder of the build script, and its place below `crates`.
    const FOLDERS: [(&str, &str); 3] = [
        ("admin", "base/admin-proto/src/generated"),
        ("etcd", "etcd/proto/src/generated"),
        ("gateway", "etcd/api/src/gateway/generated"),
    ];

    /// The files that differ between two folders, or that only one of them has.
    fn differences(folders: [&Path; 2]) -> BTreeSet<String> {
        let entries = folders.iter().filter_map(|folder| fs::read_dir(folder).ok()).flatten();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let differs = |name: &String| {
            let [one, other] = folders.map(|folder| fs::read(folder.join(name)).ok());
            !name.starts_with('.') && one != other
        };
        names.filter(differs).collect()
    }

    #[test]
    fn the_generated_code_is_current() {
        let mut outdated = Vec::new();
        for (name, place) in FOLDERS {
            let fresh = Path::new(env!("OUT_DIR")).join(name);
            let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(place);
            for file in differences([&fresh, &recorded]) {
                if std::env::var_os("QUORATE_RECORD").is_none() {
                    outdated.push(format!("crates/{place}/{file}"));
                } else if let Ok(content) = fs::read(fresh.join(&file)) {
                    fs::create_dir_all(&recorded).unwrap();
                    fs::write(recorded.join(file), content).unwrap();
                } else {
                    fs::remove_file(recorded.join(file)).unwrap();
                }
            }
        }
        assert!(
            outdated.is_empty(),
            "{outdated:?} are out of date; run `QUORATE_RECORD=1 cargo test -p quorate-codegen`"
        );
    }
}
