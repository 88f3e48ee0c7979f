"""tools/guided.py builds with counts that take effect, or fails. A tiny workspace stands in for ours."""

import dataclasses
import subprocess

import guided
import pytest
from local_cluster import conda_program

# These tests need llvm-profdata, which the first tier does not install.
pytestmark = pytest.mark.full

FILES = {
    "Cargo.toml": """
        package = { name = "tiny", edition = "2024" }
        dependencies.collatz.path = "collatz"
        features = { default = ["lab"], lab = [] }
        workspace = {}
        profile.dist = { inherits = "release", lto = "fat", codegen-units = 1 }
    """,
    "src/main.rs": """
        fn main() {
            let word = std::env::args().nth(1).unwrap();
            println!("{}", (1..word.parse().unwrap_or(100_000)).map(collatz::steps).sum::<u64>());
            if word == "lab" { println!("{}", cfg!(feature = "lab")) }
            if word == "abort" { std::process::abort() }
        }
    """,
    "collatz/Cargo.toml": 'package = { name = "collatz", edition = "2024", version = "1.0.0" }',
    "collatz/build.rs": 'fn main() { println!("cargo::rustc-env=FACTOR=3") }',
    "collatz/src/lib.rs": """
        const FACTOR: u64 = (env!("FACTOR").as_bytes()[0] - b'0') as u64;

        #[inline(never)]
        pub fn steps(mut number: u64) -> u64 {
            let mut steps = 0;
            while number != 1 {
                number = if number % 2 == 0 { number / 2 } else { FACTOR * number + 1 };
                steps += 1;
            }
            steps
        }
    """,
}


@pytest.fixture(scope="module")
def profdata():
    version = guided.llvm_version()
    return guided.find_profdata() or conda_program("llvm", "llvm-profdata", version, searches_path=False, package="llvm-tools")


@pytest.fixture
def program(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    edit(tmp_path / "Cargo.toml")
    return guided.Program("tiny", tmp_path / "target", ["collatz"], counted_features=["--no-default-features"], workspace=tmp_path)


def edit(path, old="", new=""):
    path.write_text(path.read_text().replace(old, new))
    subprocess.run(["cargo", "update", "--workspace", "--offline", "--quiet"], cwd=path.parent, check=True)


def running(word):
    return lambda counter: subprocess.run([counter, word], cwd=counter.parent, check=False)


def test_the_counts_take_effect_and_are_kept_until_the_code_changes(program, profdata):
    binary = guided.build(program, profdata, guided.count(program, profdata, running("100000")))
    assert subprocess.check_output([binary, "4"], text=True) == "8\n"
    assert subprocess.check_output([binary, "lab"], text=True).endswith("true\n")
    guided.count(program, profdata, lambda _: pytest.fail("nothing has changed"))
    edit(program.workspace / "src/main.rs", "100_000", "200_000")
    with pytest.raises(guided.GuidanceError, match="hardly run"):
        guided.count(program, profdata, running("2"))


def test_a_training_whose_process_is_killed_is_an_error(program, profdata):
    with pytest.raises(guided.GuidanceError, match="wrote no counts|hardly run"):
        guided.count(program, profdata, running("abort"))


def test_the_counts_of_a_failed_training_are_left_but_not_taken_for_complete(program, profdata):
    def fails_late(counter):
        assert subprocess.check_output([counter, "lab"], text=True).endswith("false\n")
        raise subprocess.CalledProcessError(1, "training")

    for _ in range(2):
        with pytest.raises(guided.GuidanceError, match="its counts are in .*incomplete.profdata"):
            guided.count(program, profdata, fails_late)
    guided.build(program, profdata, program.home / "incomplete.profdata")


def test_a_training_that_leaves_out_a_crate_is_an_error(program, profdata):
    with pytest.raises(guided.GuidanceError, match="as cold: another$"):
        guided.count(dataclasses.replace(program, busy_crates=["collatz", "another"]), profdata, running("100000"))


@pytest.mark.parametrize(
    ("file", "old", "new", "error"),
    [
        ("collatz/Cargo.toml", "1.0.0", "1.0.1", "has not used|are not those of"),
        ("collatz/src/lib.rs", "steps += 1;", 'steps += 1; if number == 0 { println!("never"); }', "fit no function"),
    ],
    ids=["other symbols", "other branches"],
)
def test_counts_of_another_build_are_an_error(program, profdata, file, old, new, error):
    counts = guided.count(program, profdata, running("100000"))
    edit(program.workspace / file, old, new)
    with pytest.raises(guided.GuidanceError, match=error) as raised:
        guided.build(program, profdata, counts)
    [binary] = program.home.glob("*/dist/tiny")
    assert str(binary) in str(raised.value) and counts.exists()


def test_a_tool_of_another_version_is_not_taken(tmp_path, monkeypatch):
    tool = tmp_path / "llvm-profdata"
    tool.write_text("#!/bin/sh\necho 'LLVM version 14.0.6'\n")
    tool.chmod(0o755)
    monkeypatch.delenv("LLVM_PROFDATA", raising=False)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    assert guided.find_profdata() != str(tool)
    monkeypatch.setenv("LLVM_PROFDATA", str(tool))
    with pytest.raises(guided.GuidanceError, match="is no llvm-profdata of LLVM"):
        guided.find_profdata()
