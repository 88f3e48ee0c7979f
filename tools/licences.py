"""The licence texts of the third-party code that is linked into the binary."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LICENCE_NAME = re.compile(r"\.?((un)?licen[cs]e|copying|copyright|notice)", re.IGNORECASE)
RULE = "=" * 79


@dataclass(frozen=True)
class Crate:
    name: str
    version: str
    licence: str
    repository: str | None
    folder: Path

    def texts(self) -> list[str]:
        """All licence files, also those of vendored code in subfolders."""
        files = (path for path in sorted(self.folder.rglob("*")) if path.is_file() and path.suffix != ".rs")
        named = (path for path in files if any(map(LICENCE_NAME.match, path.relative_to(self.folder).parts)))
        return [path.read_text("utf-8", "replace").strip("\n") for path in named]


def output(*command: str | Path, cwd: Path = ROOT) -> str:
    """What a command prints. Raises `CalledProcessError` if it fails."""
    return subprocess.check_output(command, cwd=cwd, stdin=subprocess.DEVNULL, encoding="utf-8")


def third_party_licences(platform: str) -> str:
    """Each distinct text once, below the crates that it covers. Exits if a crate lacks a text that must be shipped."""
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", platform))
    crates = [
        Crate(it["name"], it["version"], it["license"] or "", it["repository"], Path(it["manifest_path"]).parent)
        for it in metadata["packages"]
        if it["source"]
    ]
    # The graph of `cargo metadata` also has the features that only tests turn on.
    tree = output("cargo", "tree", "--locked", "-p", "quorate", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    covered = defaultdict(list)
    for crate in crates:
        if crate.name == "lua-src":
            covered[lua_licence(crate)].append("Lua 5.1.5 (MIT)")
        elif (crate.name, f"v{crate.version}") in linked:
            for text in dict.fromkeys(crate.texts() or substitute_texts(crate, crates)):
                covered[text].append(f"{crate.name} {crate.version} ({crate.licence})")
    sections = ("\n".join([RULE, *names, RULE, "", text, ""]) for text, names in covered.items())
    return "\n".join(["Quorate's binary contains the following third-party code.\n", *sections])


def substitute_texts(crate: Crate, crates: list[Crate]) -> list[str]:
    """The texts for a crate that was published without any."""
    for other in crates:
        is_sibling = crate.repository and (other.repository, other.licence) == (crate.repository, crate.licence)
        if is_sibling and (texts := other.texts()):
            return texts
    choices = crate.licence.split(" OR ")
    if "Apache-2.0" in choices:
        return ["Used under the Apache License 2.0, whose text is in the file LICENSE."]
    if "0BSD" in choices:
        return ["The Zero-Clause BSD licence requires no notice."]
    sys.exit(f"{crate.name} {crate.version} has no text of its licence ({crate.licence}); add one in tools/licences.py")


def lua_licence(crate: Crate) -> str:
    """Lua's C source comes from a build dependency, and its licence is the last comment of a header."""
    header = (crate.folder / "lua-5.1.5" / "lua.h").read_text("utf-8")
    lines = header[header.index("* Copyright (C)") :].partition("\n***")[0].splitlines()
    return "\n".join(line[2:] for line in lines)


def standard_library_licences() -> bytes:
    """The notices of Rust's standard library as HTML, from the toolchain."""
    path = Path(output("rustc", "--print=sysroot").strip()) / "share/doc/rust/COPYRIGHT-library.html"
    if not path.is_file():
        sys.exit(f"{path} is missing; use a toolchain from rustup")
    return path.read_bytes()
