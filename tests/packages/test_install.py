"""Each way to install gives a binary that runs five nodes outside the checkout."""

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from contextlib import closing
from pathlib import Path

import pytest
from local_cluster import ROOT, TARGET
from nodes import PatientConnection

pytestmark = pytest.mark.full

WORKSPACE = tomllib.loads((ROOT / "Cargo.toml").read_text())
VERSION = WORKSPACE["workspace"]["package"]["version"]
# Third-party crates are compiled here once, for both installations and for later runs.
BUILD = TARGET.absolute() / "install-tests"


def run(*command, **options):
    return subprocess.check_output(command, stdin=subprocess.DEVNULL, text=True, **options)


@pytest.fixture(autouse=True)
def outside_the_checkout(tmp_path, monkeypatch):
    assert not tmp_path.is_relative_to(ROOT), "Cargo would find the checkout's configuration; set TMPDIR"
    monkeypatch.chdir(tmp_path)


def assert_five_nodes_serve(cluster, program):
    assert run(program, "--version").split()[:2] == ["quorate", VERSION]
    cluster.binary = str(program)
    first, *others = cluster.start(5)
    cluster.until("a put succeeds", lambda: first.command("put", "greeting", "hello") is not None)
    with closing(PatientConnection(first.redis_port)) as connection:
        # A script, because Lua comes from C code and a build script.
        connection.ask("EVAL", "return redis.call('SET', KEYS[1], 'value')", 1, "key")
    for node in others:
        cluster.until("the put is read", lambda node=node: "hello" in (node.command("get", "greeting") or ""))
        with closing(PatientConnection(node.redis_port)) as connection:
            assert connection.ask("GET", "key") == b"value"


# From source


def unoptimised(table, prefix):
    """A profile as arguments for Cargo, with every level of optimisation at 0."""
    for key, value in table.items():
        if isinstance(value, dict):
            yield from unoptimised(value, f'{prefix}."{key}"')
        else:
            yield f"--config={prefix}.{key}={json.dumps(0 if key == 'opt-level' else value)}"


def assert_names_the_commit(program):
    commit = os.environ.get("QUORATE_COMMIT") or run("git", "rev-parse", "HEAD", cwd=ROOT)
    assert f"(commit {commit[:12]}" in run(program, "--version")


def cargo_install(root, *source):
    """Installs an unoptimised binary, and returns its path."""
    # Our crates come from another folder or commit each time, so their old builds would only pile up.
    for outdated in BUILD.glob("debug/*/*quorate*"):
        (shutil.rmtree if outdated.is_dir() else Path.unlink)(outdated)
    # A clone has the workspace's profiles and a package has none. The two builds share work only under equal settings.
    profile = unoptimised(WORKSPACE["profile"].get("dev", {}) | {"debug": False, "incremental": False}, "profile.dev")
    run("cargo", "install", "--locked", "--debug", "--root", root, "--target-dir", BUILD, *profile, *source)
    assert_names_the_commit(root / "bin" / "quorate")
    return root / "bin" / "quorate"


def test_a_binary_from_the_crates_runs_five_nodes(crates, cluster, tmp_path):
    # The unpacked crates stand in for the registry. An unused patch would change the lock file.
    tree = run("cargo", "tree", "--locked", "--package=quorate", "--all-features", "--prefix=none", cwd=ROOT)
    used = {line.split()[0] for line in tree.splitlines()} & (crates.keys() - {"quorate"})
    patches = [f"--config=patch.crates-io.{name}.path={json.dumps(str(crates[name]))}" for name in sorted(used)]
    # As in `cargo package`, the lock file is the workspace's, less the entries that this crate does not need.
    shutil.copy(ROOT / "Cargo.lock", crates["quorate"])
    run("cargo", "update", "--workspace", "--quiet", *patches, cwd=crates["quorate"])
    assert_five_nodes_serve(cluster, cargo_install(tmp_path, "--path", crates["quorate"], *patches))


def test_a_binary_from_the_last_commit_in_git_runs_five_nodes(cluster, tmp_path):
    program = cargo_install(tmp_path, "--git", ROOT.as_uri(), "quorate")
    assert_five_nodes_serve(cluster, program)


# From a release


@pytest.fixture(scope="module")
def release(binary, tmp_path_factory):
    """The folder of a release of the binary under test."""
    folder = tmp_path_factory.mktemp("release")
    run(sys.executable, ROOT / "tools/release.py", "--binary", binary, "--output", folder)
    assert run("sha256sum", "--check", "SHA256SUMS", cwd=folder).count("\n") == 2
    return folder


def dpkg(root, *arguments):
    """Runs dpkg and the package's scripts on the folder `root`, instead of on this machine."""
    options = [f"--root={root}", f"--log={root}/dpkg.log", "--force-script-chrootless,not-root,depends", "--path-include=*"]
    return run("dpkg", *options, *arguments, env=os.environ | {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"})


@pytest.fixture
def debian(release, tmp_path):
    """The root of an empty system in which the .deb is installed."""
    root = tmp_path / "root"
    for path in ("etc/passwd", "etc/group", "var/lib/dpkg/status"):
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).touch()
    dpkg(root, "--install", *release.glob("*.deb"))
    return root


def unit_settings(prefix):
    """The first word of each setting of the installed unit."""
    return dict(re.findall(r"(?m)^(\w+)=(\S*)", (prefix / "lib/systemd/system/quorate.service").read_text()))


def test_the_binary_of_the_deb_runs_five_nodes(debian, cluster):
    unit = unit_settings(debian / "usr")
    assert (debian / "etc/passwd").read_text().startswith(f"{unit['User']}:")
    assert (debian / unit["EnvironmentFile"].lstrip("-/")).is_file()
    assert dpkg(debian, "--verify", "quorate") == ""
    assert_five_nodes_serve(cluster, debian / unit["ExecStart"].lstrip("/"))


def test_an_upgrade_keeps_the_settings_and_a_purge_keeps_the_data(debian, release):
    settings, data = debian / "etc/quorate/quorate.env", debian / "var/lib/quorate/data/log"
    settings.write_text("QUORATE_NAME=n2\n")
    data.parent.mkdir(parents=True)
    data.write_text("records")

    dpkg(debian, "--install", *release.glob("*.deb"))
    dpkg(debian, "--remove", "quorate")
    assert not (debian / "usr/bin/quorate").exists()
    assert settings.read_text() == "QUORATE_NAME=n2\n"

    dpkg(debian, "--purge", "quorate")
    assert not settings.exists()
    assert data.read_text() == "records"
    assert (debian / "etc/passwd").read_text().startswith("quorate:")


def test_the_archive_unpacks_into_usr_local_with_completions_and_licences(release, tmp_path):
    prefix = tmp_path / "usr/local"
    prefix.mkdir(parents=True)
    run("tar", "-xzf", *release.glob("*.tar.gz"), "-C", prefix, "--strip-components=1")
    program = tmp_path / unit_settings(prefix)["ExecStart"].lstrip("/")
    assert run(program, "completion", "bash") == (prefix / "share/bash-completion/completions/quorate").read_text()
    assert VERSION in (prefix / "share/doc/quorate/CHANGELOG.md").read_text()
    licences = (prefix / "share/doc/quorate/LICENSES-third-party.txt").read_text()
    # A Rust crate, and the C code of Lua, mimalloc and ring.
    for holder in ("Tokio Contributors", "PUC-Rio", "Daan Leijen", "BoringSSL"):
        assert holder in licences
    assert "proptest" not in licences
