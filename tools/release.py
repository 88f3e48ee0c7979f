#!/usr/bin/env python3
"""Builds a release for this machine's architecture: target/dist/quorate, an archive, a .deb, and their checksums.

The binary is compiled twice. The first build counts which code benches/training.py runs, and these counts guide the second build.
That needs Go and llvm-profdata. If one is missing, the binary is compiled once, and is slower.
"""

from __future__ import annotations

import argparse
import gzip
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import guided
from licences import ROOT, output, standard_library_licences, third_party_licences
from local_cluster import TARGET

# The contents of files, by their paths in a package.
Files = dict[str, bytes]

DOCUMENTS = "share/doc/quorate"
SETTINGS = "etc/quorate/quorate.env"
SYSTEMD = ROOT / "deploy" / "systemd"
UNITS = ("quorate.service", "quorate-agent.service")
DEBIAN = ROOT / "deploy" / "debian"
COMPLETIONS = {
    "bash": "share/bash-completion/completions/quorate",
    "zsh": "share/zsh/site-functions/_quorate",
    "fish": "share/fish/vendor_completions.d/quorate.fish",
}
TRAINING = ROOT / "benches" / "training.py"
APIS = [f"quorate_api_{name}" for name in ("etcd", "redis", "kafka", "consul")]
BUSY_CRATES = [*APIS, "quorate_raft", "quorate_engine", "quorate_storage"]
# The training does not need the lab, which changes no busy crate, as a test of quorate-style checks. S3 changes their symbols: its
# crc-fast is also a static library, so Cargo compiles `digest` and all that uses it in another way.
COUNTED_FEATURES = ["--no-default-features", "--features=s3"]
PROGRAM = guided.Program("quorate", TARGET.absolute() / "guided", BUSY_CRATES, counted_features=COUNTED_FEATURES)
BINARY = TARGET.absolute() / "dist" / "quorate"
# The checksum of the last binary that was trained. `cargo build --profile dist` puts an untrained one into the same place.
TRAINED = BINARY.with_name("trained.sha256")


def main() -> None:
    arguments = parse_arguments()
    if arguments.binary_only:
        print(build(arguments))
        return
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    platform = output("rustc", "--print=host-tuple").strip()
    # The same binary and commit give the same bytes.
    os.umask(0o022)
    if "SOURCE_DATE_EPOCH" not in os.environ:
        os.environ["SOURCE_DATE_EPOCH"] = output("git", "log", "-1", "--format=%ct").strip()

    # The documents come first, so that a missing licence shows before the long build.
    files = documents(platform) | program_files((arguments.binary or build(arguments)).absolute(), version)
    folder = arguments.output.absolute()
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as staging:
        packages = [make_archive(files, Path(staging) / f"quorate-{version}-{platform}", folder)]
        if not arguments.no_deb:
            packages.append(make_deb(files, Path(staging), folder, version, arguments.maintainer))
    sums = folder / "SHA256SUMS"
    sums.write_text("".join(f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in packages))
    print(*packages, sums, sep="\n")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    source = parser.add_mutually_exclusive_group()
    source.add_argument("--binary", type=Path, help="package this build of the checkout (default: build the profile dist)")
    source.add_argument("--no-training", action="store_true", help="compile once, as `cargo build --profile dist` does")
    source.add_argument("--counts", type=Path, help="skip the training, and use a .profdata file that it has left in target/guided")
    parser.add_argument("--binary-only", action="store_true", help="build no packages")
    parser.add_argument("--output", type=Path, default=TARGET / "artifacts", help="a folder (default: target/artifacts)")
    parser.add_argument("--maintainer", default="Quorate maintainers", help="the .deb's contact, as 'NAME <ADDRESS>'")
    parser.add_argument("--no-deb", action="store_true", help="build only the archive, which needs no Debian tools")
    arguments = parser.parse_args()
    if arguments.binary and not (arguments.binary.is_file() and os.access(arguments.binary, os.X_OK)):
        parser.error(f"--binary {arguments.binary} is not a program")
    if arguments.binary and arguments.binary_only:
        parser.error("--binary with --binary-only leaves nothing to do")
    if arguments.counts and not arguments.counts.is_file():
        parser.error(f"--counts {arguments.counts} is not a file")
    if not (arguments.no_deb or arguments.binary_only) and not shutil.which("dpkg-shlibdeps"):
        parser.error("dpkg-shlibdeps is missing; install dpkg-dev, or pass --no-deb")
    return arguments


def build(arguments: argparse.Namespace) -> Path:
    """Builds the binary with training, unless that is switched off or lacks a tool."""
    if arguments.no_training:
        return build_untrained()
    profdata = guided.find_profdata()
    if arguments.counts:
        if not profdata:
            raise guided.GuidanceError(guided.how_to_get_profdata())
        return build_trained(profdata, arguments.counts.absolute())
    if profdata and shutil.which("go"):
        return build_trained(profdata, guided.count(PROGRAM, profdata, train, [TRAINING]))
    reason = "Go is missing, which builds the clients of the training" if profdata else guided.how_to_get_profdata()
    warning = f"warning: the binary is built without training, and is slower: {reason}"
    # The compiler's output hides the first warning, and the second comes too late to save the time.
    print(warning, file=sys.stderr)
    binary = build_untrained()
    print(warning, file=sys.stderr)
    return binary


def train(counter: Path) -> None:
    subprocess.run([sys.executable, TRAINING, counter], stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True)


def build_trained(profdata: str, counts: Path) -> Path:
    built = guided.build(PROGRAM, profdata, counts)
    BINARY.parent.mkdir(parents=True, exist_ok=True)
    # Cargo's own binary is a hard link into its cache, which must not be overwritten.
    BINARY.unlink(missing_ok=True)
    shutil.copy(built, BINARY)
    TRAINED.write_text(f"{hashlib.sha256(BINARY.read_bytes()).hexdigest()}  {BINARY.name}\n")
    return BINARY


def build_untrained() -> Path:
    command = ["cargo", "build", "--locked", "--profile=dist", "--package=quorate", "--bin=quorate"]
    messages = map(json.loads, output(*command, "--message-format=json-render-diagnostics").splitlines())
    return next(Path(message["executable"]) for message in messages if message.get("executable"))


def documents(platform: str) -> Files:
    return {
        f"{DOCUMENTS}/CHANGELOG.md": (ROOT / "CHANGELOG.md").read_bytes(),
        f"{DOCUMENTS}/install.md": (ROOT / "docs/operate/install.md").read_bytes(),
        f"{DOCUMENTS}/LICENSE": (ROOT / "LICENSE").read_bytes(),
        f"{DOCUMENTS}/LICENSES-third-party.txt": third_party_licences(platform).encode(),
        f"{DOCUMENTS}/LICENSES-rust.html": standard_library_licences(),
    }


def program_files(binary: Path, version: str) -> Files:
    """The binary with its completions, unit and settings, by their paths below /usr/local."""
    printed = output(binary, "--version").strip()
    if printed.split()[:2] != ["quorate", version]:
        sys.exit(f"{binary} is {printed!r}, but the changelog and licences are those of {version}; build this checkout")
    # The example's addresses belong to no real machine.
    example = re.sub(rb"(?m)^(?=QUORATE_)", b"#", (SYSTEMD / "quorate.env").read_bytes())
    return {
        "bin/quorate": binary.read_bytes(),
        **{f"lib/systemd/system/{name}": (SYSTEMD / name).read_bytes() for name in UNITS},
        f"{DOCUMENTS}/quorate.env": b"# Without settings, the node is a cluster of one on 127.0.0.1.\n\n" + example,
        **{path: output(binary, "completion", shell).encode() for shell, path in COMPLETIONS.items()},
    }


def make_archive(files: Files, tree: Path, folder: Path) -> Path:
    write(files, tree)
    (tree / "bin/quorate").chmod(0o755)
    archive = folder / f"{tree.name}.tar.gz"
    fixed = ["--owner=0", "--group=0", "--numeric-owner", f"--mtime=@{os.environ['SOURCE_DATE_EPOCH']}"]
    # The archive has no entries for folders, so unpacking it leaves the modes of /usr/local and its folders alone.
    output("tar", "-czf", archive, *fixed, *(f"{tree.name}/{path}" for path in sorted(files)), cwd=tree.parent)
    return archive


def make_deb(archived: Files, staging: Path, folder: Path, version: str, maintainer: str) -> Path:
    files, tree = debian_layout(archived), staging / "debian" / "quorate"
    scripts = {name: (DEBIAN / name).read_bytes() for name in ("postinst", "prerm", "postrm")}
    write(files, tree)
    write(scripts, tree / "DEBIAN")
    for path in ["usr/bin/quorate", *(f"DEBIAN/{name}" for name in scripts)]:
        (tree / path).chmod(0o755)
    # Settings may hold secrets, and systemd reads them as root.
    (tree / SETTINGS).chmod(0o600)

    # dpkg-shlibdeps runs only in a source package.
    (staging / "debian" / "control").write_text("Source: quorate\n")
    libraries = output("dpkg-shlibdeps", "-O", tree / "usr/bin/quorate", cwd=staging).strip().partition("=")[2]
    architecture = output("dpkg", "--print-architecture").strip()
    # In Debian's order, 1.0.0~rc.1 comes before 1.0.0.
    version = version.replace("-", "~")
    control = (DEBIAN / "control").read_text().format(
        version=version,
        architecture=architecture,
        maintainer=maintainer,
        size_kib=sum(len(content) // 1024 + 1 for content in files.values()),
        depends=", ".join(filter(None, [libraries, "passwd"])),
    )
    sums = "".join(f"{hashlib.md5(files[path]).hexdigest()}  {path}\n" for path in sorted(files) if path != SETTINGS)
    write({"control": control.encode(), "md5sums": sums.encode(), "conffiles": f"/{SETTINGS}\n".encode()}, tree / "DEBIAN")
    deb = folder / f"quorate_{version}_{architecture}.deb"
    output("dpkg-deb", "--root-owner-group", "-Zgzip", "-z6", "--build", tree, deb)
    return deb


def debian_layout(archived: Files) -> Files:
    """The archive's files where Debian expects them."""
    files = {f"usr/{path}": content for path, content in archived.items()}
    doc = f"usr/{DOCUMENTS}"
    for unit in (f"usr/lib/systemd/system/{name}" for name in UNITS):
        files[unit] = files[unit].replace(b"/usr/local/bin/", b"/usr/bin/")
    files[SETTINGS] = files.pop(f"{doc}/quorate.env")
    files["usr/share/zsh/vendor-completions/_quorate"] = files.pop(f"usr/{COMPLETIONS['zsh']}")
    files[f"{doc}/changelog.gz"] = gzip.compress(files.pop(f"{doc}/CHANGELOG.md"), mtime=0)
    # Minimal images keep only this file of a package's documents.
    ours = b"Quorate is under the Apache License 2.0: see /usr/share/common-licenses/Apache-2.0.\n\n"
    files[f"{doc}/copyright"] = ours + files.pop(f"{doc}/LICENSES-third-party.txt")
    return files


def write(files: Files, tree: Path) -> None:
    for path, content in files.items():
        (tree / path).parent.mkdir(parents=True, exist_ok=True)
        (tree / path).write_bytes(content)


if __name__ == "__main__":
    try:
        main()
    except (guided.GuidanceError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"error: {error}")
