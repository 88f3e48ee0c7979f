//! Finds the commit: in `QUORATE_COMMIT`, in the record that `cargo package` leaves, or in the workspace's own repository.
//!
//! It reads git's files itself, because `cargo install --git` works without git. Paths are relative to this package, so that
//! a copy of a built checkout does not watch the files of the original.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// This package's folder in the workspace.
const FOLDER: &str = "crates/base/version";
/// A repository further up belongs to another project.
const DOT_GIT: &str = "../../../.git";
const DIGITS_SHOWN: usize = 12;
const NAME_BYTES_MAX: usize = 64;

fn main() {
    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    let given = env::var_os("QUORATE_COMMIT").filter(|name| !name.is_empty());
    let mut commit = given
        .map(|name| name.to_string_lossy().into_owned())
        .or_else(|| of_package().or_else(of_checkout).filter(|found| is_hash(found)))
        .unwrap_or_else(|| "unknown".into());
    if is_hash(&commit) {
        commit.truncate(DIGITS_SHOWN);
    }
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_+~".contains(&byte);
    if commit.len() <= NAME_BYTES_MAX && commit.bytes().all(is_plain) {
        println!("cargo::rustc-env=SOURCE_COMMIT={commit}");
    } else {
        println!(
            "cargo::error=QUORATE_COMMIT: write at most {NAME_BYTES_MAX} letters, digits and characters of .-_+~"
        );
    }
}

fn of_package() -> Option<String> {
    let json = read(Path::new(".cargo_vcs_info.json"))?;
    let field = |name: &str| json.split('"').skip_while(|part| *part != name).nth(2);
    // With another path, the package was made inside another project's repository.
    field("sha1").filter(|_| field("path_in_vcs") == Some(FOLDER)).map(String::from)
}

fn of_checkout() -> Option<String> {
    if !env::current_dir().ok()?.ends_with(FOLDER) {
        return None;
    }
    let mut git_dir = PathBuf::from(DOT_GIT);
    // In a worktree or a submodule, `.git` is a file that names the directory.
    if let Some(link) = read(&git_dir) {
        git_dir = git_dir.parent()?.join(link.strip_prefix("gitdir: ")?);
    }
    let head = read(&git_dir.join("HEAD"))?;
    let Some(branch) = head.strip_prefix("ref: ") else { return Some(head) };
    let common_dir = git_dir.join(read(&git_dir.join("commondir")).unwrap_or_default());
    if common_dir.join("reftable").is_dir() {
        return of_reftable(&git_dir, &common_dir);
    }
    read(&common_dir.join(branch)).or_else(|| of_packed_branch(&common_dir, branch))
}

fn of_packed_branch(common_dir: &Path, branch: &str) -> Option<String> {
    // The next commit creates the branch's file. If a watched path is missing, Cargo runs this script for every build.
    watch(common_dir.join(branch).ancestors().find(|folder| folder.is_dir())?);
    let packed = read(&common_dir.join("packed-refs"))?;
    packed.lines().find_map(|line| line.strip_suffix(branch)?.strip_suffix(' ')).map(String::from)
}

/// This format of references is binary, so git reads it.
fn of_reftable(git_dir: &Path, common_dir: &Path) -> Option<String> {
    watch(&git_dir.join("reftable"));
    watch(&common_dir.join("reftable"));
    let output = Command::new("git").env("GIT_DIR", git_dir).args(["rev-parse", "HEAD"]).output();
    Some(String::from_utf8_lossy(&output.ok()?.stdout).trim().into())
}

/// Reads a file, and watches it if it exists.
fn read(path: &Path) -> Option<String> {
    let bytes = fs::read(path).ok()?;
    watch(path);
    Some(String::from_utf8_lossy(&bytes).trim().into())
}

fn watch(path: &Path) {
    println!("cargo::rerun-if-changed={}", path.display());
}

/// Whether the text is a whole SHA-1 or SHA-256 hash.
fn is_hash(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
