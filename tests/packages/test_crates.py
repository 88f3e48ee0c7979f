"""What `cargo package --workspace` needs, as far as it shows without a compiler."""

import re
import tomllib
from graphlib import TopologicalSorter

from local_cluster import ROOT

INCLUDED = re.compile(r'(?:include(?:_str|_bytes)?!\(\s*(?:concat!\(\s*)?|#\[path = )"([^"]+)"')
ABOUT = re.compile(r'about!\(\s*\w+,\s*"\w+",\s*(?:"([^"]+)",\s*)?"([^"]+)"')


def included_paths(source):
    """The files that a source file includes. Of a `concat!`, only the leading folder is known."""
    text = source.read_text()
    # The paths in this macro are relative to the row of the lab that calls it.
    if "macro_rules! about" in text:
        return []
    rows = [f"../../../../linked/{package or 'lab/protocols'}/{path}" for package, path in ABOUT.findall(text)]
    return [(source.parent / path).resolve() for path in INCLUDED.findall(text) + rows]


def test_each_package_holds_the_files_that_its_source_includes(crates):
    included = [
        (folder, source, path)
        for folder in crates.values()
        for source in [*folder.glob("build.rs"), *folder.glob("src/**/*.rs")]
        for path in included_paths(source)
    ]
    assert len(included) > 100, "the patterns find the includes"
    missing = [f"{by}: {path}" for folder, by, path in included if not (path.is_relative_to(folder) and path.exists())]
    assert not missing, "include these through a symbolic link in the crate's folder `linked`"


def test_each_package_holds_the_licence(crates):
    licence = (ROOT / "LICENSE").read_text()
    for name, folder in crates.items():
        assert (folder / "LICENSE").is_file(), f"run `ln -sr LICENSE FOLDER` with the folder of {name}"
        assert (folder / "LICENSE").read_text() == licence


def test_the_packages_can_be_published_one_after_another(crates):
    manifests = {name: tomllib.loads((folder / "Cargo.toml").read_text()) for name, folder in crates.items()}
    order = TopologicalSorter()
    for name, manifest in manifests.items():
        for kind in ("dependencies", "build-dependencies", "dev-dependencies"):
            for needed in manifest.get(kind, {}).keys() & crates.keys():
                assert manifests[needed]["package"].get("publish", True), f"{name} needs {needed}"
                order.add(name, needed)
    # Raises on a cycle. To break one, give its dev-dependency a path and no version.
    order.prepare()
