"""The build script of `quorate-version` finds the commit in each kind of source tree, and watches few files."""

import json
import os
import subprocess
from pathlib import Path

import pytest

FOLDER = "crates/base/version"
HASH = "0123456789abcdef" * 2 + "01234567"


@pytest.fixture(scope="module")
def build_script(tmp_path_factory):
    program = tmp_path_factory.mktemp("build") / "build-script"
    source = Path(__file__).resolve().parents[2] / FOLDER / "build.rs"
    subprocess.run(["rustc", "--edition=2024", source, "-o", program], check=True)
    return program


@pytest.fixture
def checkout(tmp_path):
    git(tmp_path, "init", "--initial-branch=main", "checkout")
    commit(tmp_path / "checkout")
    return tmp_path / "checkout"


class Build:
    """One run of the script in a package's folder, with no git in reach."""

    def __init__(self, program, package, **variables):
        package.mkdir(parents=True, exist_ok=True)
        self.output = subprocess.check_output([program], cwd=package, env={"PATH": "", **variables}, text=True)
        self.commit = "".join(self.values("cargo::rustc-env=SOURCE_COMMIT="))
        self.watched = [package / path for path in self.values("cargo::rerun-if-changed=")]
        assert all(path.exists() for path in self.watched), "Cargo would run the script for every build"
        self.before = self.contents()

    def values(self, prefix):
        return [line.removeprefix(prefix) for line in self.output.splitlines() if line.startswith(prefix)]

    def contents(self):
        return {it: it.read_bytes() for path in self.watched for it in (path, *path.rglob("*")) if it.is_file()}

    def is_stale(self):
        return self.contents() != self.before


def git(folder, *words):
    variables = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1", "GIT_DEFAULT_REF_FORMAT": "files"}
    command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *words]
    return subprocess.check_output(command, cwd=folder, env=variables, text=True).strip()


def commit(folder):
    git(folder, "commit", "--allow-empty", "--message", folder.name)
    return git(folder, "rev-parse", "HEAD")[:12]


@pytest.mark.parametrize("is_worktree", [False, True])
@pytest.mark.parametrize("preparation", ["status", "checkout --detach", "pack-refs --all"])
def test_the_commit_follows_the_checkout(build_script, checkout, is_worktree, preparation):
    if is_worktree:
        git(checkout, "worktree", "add", "../worktree", "-b", "topic/one")
        checkout = checkout.with_name("worktree")
    first = commit(checkout)
    git(checkout, *preparation.split())
    build = Build(build_script, checkout / FOLDER)
    assert build.commit == first
    second = commit(checkout)
    assert build.is_stale()
    assert Build(build_script, checkout / FOLDER).commit == second


def test_a_commit_in_another_worktree_compiles_nothing(build_script, checkout):
    build = Build(build_script, checkout / FOLDER)
    git(checkout, "worktree", "add", "../worktree")
    commit(checkout.with_name("worktree"))
    assert not build.is_stale()


@pytest.mark.parametrize("folder", [f"quorate/{FOLDER}", "third-party/vendor/quorate-version"])
def test_the_commit_of_an_enclosing_repository_is_not_used(build_script, checkout, folder):
    build = Build(build_script, checkout / folder)
    assert (build.commit, build.watched) == ("unknown", [])


@pytest.mark.parametrize(("path", "expected"), [(FOLDER, HASH[:12]), (f"quorate/{FOLDER}", "unknown")])
def test_a_package_has_the_commit_that_it_was_made_from(build_script, checkout, path, expected):
    package = checkout / "target/package/quorate-version"
    package.mkdir(parents=True)
    (package / ".cargo_vcs_info.json").write_text(json.dumps({"git": {"sha1": HASH}, "path_in_vcs": path}, indent=2))
    assert Build(build_script, package).commit == expected


@pytest.mark.parametrize(("given", "expected"), [(HASH, HASH[:12]), ("20f12496+patch.1", "20f12496+patch.1")])
def test_the_variable_replaces_the_repository(build_script, checkout, given, expected):
    build = Build(build_script, checkout / FOLDER, QUORATE_COMMIT=given)
    assert (build.commit, build.watched) == (expected, [])


@pytest.mark.parametrize("given", ['a"b', "a\nb", "x" * 65])
def test_a_name_that_is_no_plain_word_fails_the_build(build_script, tmp_path, given):
    build = Build(build_script, tmp_path, QUORATE_COMMIT=given)
    assert build.values("cargo::error=QUORATE_COMMIT") and not build.commit
