"""Finds the repository's Python and shell scripts, and gives them to a linter: script_lints.py ruff|mypy|shellcheck

It runs at the repository's root. A script is known by its suffix or its first line. exempt.toml lists the old files that a linter skips.
"""

import configparser
import os
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable
from pathlib import Path

from local_cluster import conda_program, python_with

PYTHON = ((".py",), re.compile(rb"#!.*\bpython"))
SHELL = ((".sh", ".bash"), re.compile(rb"#!.*\b(ba|da)?sh\b"))
# pytest files need no types. The folder of a release in tests/compat is a record of that release, and is never edited.
NEEDS_NO_TYPES = re.compile(r"(.*/)?(test_[^/]*|conftest)\.py|tests/compat/[^/]+/.*")


def git(*arguments: str) -> list[Path]:
    output = subprocess.check_output(["git", arguments[0], "-z", *arguments[1:]], text=True)
    return [Path(name) for name in output.split("\0") if name]


def scripts(language: tuple[tuple[str, ...], re.Pattern[bytes]], linter: str) -> list[Path]:
    """The files in a language that git does not ignore, and that are not exempt from a linter."""
    suffixes, first_line = language

    def is_script(path: Path) -> bool:
        with path.open("rb") as file:
            return path.suffix in suffixes or bool(first_line.match(file.readline(200)))

    files = set(git("ls-files", "--cached", "--others", "--exclude-standard")) - exempt_from(linter)
    return sorted(path for path in files if path.is_file() and not path.is_symlink() and is_script(path))


def exempt_from(linter: str) -> set[Path]:
    """Expands the patterns over the files of a fixed commit, so that no newer file can be exempt."""
    table = tomllib.loads(Path(".ci/exempt.toml").read_text())
    old = git("ls-tree", "-r", "--name-only", table["commit"])
    return {path for path in old if any(Path("/", path).match(f"/{pattern}") for pattern in table[linter])}


def linters() -> Path:
    # mypy needs pytest for the types of the harness.
    return Path(python_with("linters", "ruff==0.17.8", "mypy==2.5.0", "pytest==9.2.0"))


def ruff() -> int:
    return subprocess.call([linters(), "-m", "ruff", "check", *scripts(PYTHON, "ruff")])


def shellcheck() -> int:
    program = conda_program("shellcheck", "shellcheck", "0.10.0")
    return subprocess.call([program, "--external-sources", "--source-path=SCRIPTDIR", *scripts(SHELL, "shellcheck")])


def mypy() -> int:
    files = [path for path in scripts(PYTHON, "mypy") if not NEEDS_NO_TYPES.fullmatch(str(path))]
    settings = configparser.ConfigParser()
    settings.read("pytest.ini")
    shared = [Path(name) for name in settings["pytest"]["pythonpath"].split()]
    status = 0
    for folders in runs(set(map(folder_of, files)), shared):
        flags = ["--disallow-untyped-defs", "--follow-imports=silent", "--explicit-package-bases", "--scripts-are-modules"]
        libraries = list(shared)
        if (requirements := folders[0] / "requirements.txt").exists():
            python = python_with(folders[0].name, *requirements.read_text().split())
            flags += ["--follow-untyped-imports", f"--python-executable={python}"]
            # The shop imports the library from its source.
            libraries.append(Path("sdk/python"))
        environment = os.environ | {"MYPYPATH": os.pathsep.join(map(str, dict.fromkeys([*folders, *libraries])))}
        checked = [path for path in files if folder_of(path) in folders]
        status |= subprocess.call([linters(), "-m", "mypy", *flags, *checked], env=environment)
    return status


def folder_of(script: Path) -> Path:
    """The folder that a script imports from. The folders inside an area of the tests are packages."""
    if script.parts[0] == "tests":
        return Path(*script.parent.parts[:2])
    return script.parent.parent if (script.parent / "__init__.py").exists() else script.parent


def runs(folders: Iterable[Path], shared: list[Path]) -> list[list[Path]]:
    """Groups folders into runs of mypy. A script imports from its own folder first, and then from the shared folders.

    Most folders share the first run. A folder has its own run if it has requirements, or if a module's name would mean another file there.
    """
    together: list[Path] = []
    alone: list[list[Path]] = []
    for folder in sorted(folders, key=lambda it: (it not in shared, it)):
        # Among shared folders, the one that is in the run comes first on its path.
        others = together if folder in shared else [*together, *shared]
        if (folder / "requirements.txt").exists() or any(modules(folder) & modules(other) for other in others):
            alone.append([folder])
        else:
            together.append(folder)
    return [run for run in (together, *alone) if run]


def modules(folder: Path) -> set[str]:
    paths = (path for path in folder.iterdir() if path.suffix in ("", ".py") and path.is_file())
    return {path.stem for path in paths if not NEEDS_NO_TYPES.fullmatch(path.name)}


if __name__ == "__main__":
    sys.exit({"ruff": ruff, "mypy": mypy, "shellcheck": shellcheck}[sys.argv[1]]())
