//! The version of this binary.

use std::sync::OnceLock;

use quorate_frontend::version::BuildVersion;

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// `run` calls this first. The commit is passed at run time, so that no other code depends on it.
pub(crate) fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

pub(crate) fn own() -> BuildVersion {
    let default = BuildVersion::default();
    let commit = COMMIT.get().copied().unwrap_or(default.commit);
    BuildVersion { commit, has_lab: cfg!(feature = "lab"), ..default }
}

/// What `--version` and the first log line have after the program's name.
pub(crate) fn own_text() -> &'static str {
    static TEXT: OnceLock<String> = OnceLock::new();
    TEXT.get_or_init(|| {
        let BuildVersion { number, commit, feature_level_known: level, has_lab } = own();
        let with = if has_lab { "with" } else { "without" };
        format!("{number} (commit {commit}, feature level {level}, {with} the lab)")
    })
    .as_str()
}
