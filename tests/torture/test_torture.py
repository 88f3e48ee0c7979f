"""`quorate torture` on Quorate, on its mutants, and on the real peers."""

import csv
import json
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from kafka_programs import jars
from local_cluster import etcd_binaries
from servers import valkey_program

# Each deliberate bug, a run in which it shows, and the anomalies that it may show as.
MUTANTS = {
    "reads_without_waiting": ("--shards 0 --faults delay,pause", "not-linearizable"),
    "reads_before_it_is_settled": ("--shards 2 --workload register --faults delay,pause", "not-linearizable"),
    "commits_despite_conflicts": ("--shards 2 --workload bank --faults delay", "wrong-total"),
    "reads_at_an_old_revision": ("--shards 2 --workload list-append --faults partition,delay", "-realtime"),
    "leases_end_without_being_over": ("--shards 0 --workload lock --faults none", "two-holders"),
}
# A bug shows by chance, so a test tries seeds until one has shown it.
SEEDS_MAX = 20


def torture(binary, folder, flags, *more):
    command = [binary, "torture", "--out", folder, *flags.split(), *more]
    done = subprocess.run(command, capture_output=True, text=True, timeout=1800, check=False)
    print(done.stdout, done.stderr)
    return done


def processes_in(folder):
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if str((process / "cwd").readlink()).startswith(str(folder)):
                found.append(process.name)
        except OSError:
            continue
    return found


def assert_valid(binary, folder, flags, *more):
    done = torture(binary, folder, flags, *more)
    assert done.returncode == 0 and "\nvalid: " in done.stdout
    further = {f"history-{api}.jsonl" for api in re.findall(r"^(\w+) API$", done.stdout, re.MULTILINE)[1:]}
    assert {file.name for file in folder.iterdir()} == {"history.jsonl", "logs", "report.html", *further}
    assert not processes_in(folder)
    return done


def assert_caught(binary, folder, anomaly, flags, *more):
    for seed in range(SEEDS_MAX):
        done = torture(binary, folder / str(seed), f"--seed {seed} {flags}", *more)
        assert done.returncode != 2
        if any(line.startswith("invalid: ") and anomaly in line for line in done.stdout.splitlines()):
            assert done.returncode == 1 and "bar suspect" in (folder / str(seed) / "report.html").read_text()
            return
    pytest.fail(f"no run has shown {anomaly}")


def test_a_short_run_is_valid_and_its_history_can_be_checked_again(binary, tmp_path):
    folder = tmp_path / "run"
    flags = "--api etcd --shards 2 --workload list-append --nodes 3 --faults kill,partition --seconds 8 --seed 1"
    done = assert_valid(binary, folder, flags)
    assert done.stdout.splitlines()[0] in (folder / "report.html").read_text()
    again = subprocess.run([binary, "check", "history", folder / "history.jsonl", "--json"], capture_output=True, check=True)
    assert json.loads(again.stdout)["model"] == "list-append"


def test_the_default_run_tests_every_api_and_reports_the_version_and_the_outages(binary, tmp_path):
    folder = tmp_path / "run"
    done = torture(binary, folder, "--nodes 1 --faults none --seconds 2")
    # A slow host may acknowledge no write of some API in this time.
    assert done.returncode == 0 or (done.returncode == 3 and "an acknowledged write was not seen" in done.stdout)
    assert done.stdout.startswith("quorate torture --api etcd,redis,kafka,consul --faults none ")
    assert len(re.findall(r"^(valid|undecided): ", done.stdout, re.MULTILINE)) == 1
    version = subprocess.check_output([binary, "--version"], text=True).strip()
    for text in done.stdout, (folder / "report.html").read_text():
        assert version in text and text.count("longest outage: ") == 4
    counts = re.findall(r"of which \S+ ok, (\d+) failed", done.stdout)
    for suffix, failed in zip(["", "-redis", "-kafka", "-consul"], counts, strict=True):
        events = map(json.loads, (folder / f"history{suffix}.jsonl").read_text().splitlines())
        errors = [event["error"] for event in events if event["type"] == "fail" and not event.get("unmatched")]
        assert len(errors) == int(failed) and not any(re.search("comparison|it has another", it) for it in errors)


def test_a_compare_and_set_that_did_not_match_is_not_shown_as_failed(binary):
    write, cas = {"process": 0, "f": "write", "value": 1}, {"process": 0, "f": "cas", "value": [2, 3]}
    events = [(write, "invoke"), (write, "ok"), (cas, "invoke"), (cas | {"unmatched": True}, "fail")]
    history = "\n".join(json.dumps(event | {"type": kind}) for event, kind in events)
    command = [binary, "check", "history", "-"]
    assert "1 ok, 0 failed, 0 unknown, 1 unmatched" in subprocess.check_output(command, input=history, text=True)
    found = json.loads(subprocess.check_output([*command, "--json"], input=history, text=True))
    assert (found["operations"], found["unmatched"]) == ({"ok": 1, "failed": 1, "unknown": 0}, 1)


@pytest.mark.parametrize(
    ("flags", "chosen"),
    [
        ("--workload bank", "--api etcd,redis"),
        ("--workload watch", "--api etcd"),
        ("--api consul,etcd,consul", "--api etcd,consul"),
        ("--api etcd --faults split", "--api etcd --shards 2"),
    ],
)
def test_the_flags_choose_the_apis_and_the_shards(binary, tmp_path, flags, chosen):
    done = torture(binary, tmp_path / "run", f"{flags} --nodes 1 --program false")
    assert done.stdout.startswith(f"quorate torture {chosen} --program false ")


@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_run_leaves_no_process_and_no_data(binary, tmp_path, how):
    folder = tmp_path / "run"
    command = [binary, "torture", "--out", folder, "--nodes", "1", "--api", "etcd", "--faults", "pause", "--seconds", "3600"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as run:
        try:
            assert any("s  pause n1" in line for line in run.stdout) and processes_in(folder)
        finally:
            run.send_signal(how)
        assert run.wait(timeout=120) == (130 if how == signal.SIGINT else -how)
    deadline = time.monotonic() + 120
    while processes_in(folder) or (folder / "data").exists():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        ("--api redis --workload watch", "needs etcd's API"),
        (f"--system etcd --program {sys.executable} --faults wipe", "the fault wipe is only for Quorate"),
        ("--system valkey --program nowhere", "cannot find the program nowhere"),
        ("--long 2h --nodes 1", "a long run needs three nodes"),
        ("--long 2h --faults split", "adds shards without end"),
        ("--long 2h --workload bank", "cannot be used with"),
        ("--long 2h --epoch 1s", "write a time from 4s to 1h"),
        ("--namespaces", "--long"),
        ("--faults kill,flood", "`flood` is no fault"),
        (f"--system etcd --program {sys.executable} --shards 3", "--shards is only for Quorate"),
        ("--api etcd,consul --workload bank", "the only workload is register"),
        ("--api etcd --shards 0 --faults split", "needs shards"),
        ("--nodes 3 --faults move", "needs four nodes"),
    ],
)
def test_a_run_that_does_not_exist_is_refused_before_anything_is_made(binary, tmp_path, flags, error):
    done = torture(binary, tmp_path / "run", flags)
    assert done.returncode == 2 and error in done.stderr and not any(tmp_path.iterdir())


def long_run(binary, folder, flags, after, act):
    """Calls `act` with the process and its output when a line begins with `after`. Returns the exit code and all output."""
    command = [binary, "torture", "--out", folder, "--long", "20m", "--epoch", "4s", "--rate", "60", *flags.split()]
    output = ""
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as run:
        try:
            for line in run.stdout:
                print(line, end="")
                output += line
                if line.startswith(after):
                    act(run, output)
        except BaseException:
            run.kill()
            raise
    assert not processes_in(folder) and not (folder / "data").exists()
    return run.returncode, output


def read_csv(file):
    return list(csv.DictReader(file.read_text().splitlines()))


@pytest.mark.full
@pytest.mark.parametrize(("flags", "epochs"), [("--nodes 3 --faults kill,partition", 4), ("--namespaces", 9)])
def test_an_interrupted_long_run_has_its_ledger_and_its_curves_but_no_trend(binary, tmp_path, flags, epochs):
    if "--namespaces" in flags and subprocess.run(["unshare", "--map-root-user", "--net", "true"], check=False).returncode:
        pytest.skip("this machine allows no network namespaces")
    folder = tmp_path / "run"
    code, output = long_run(binary, folder, flags, f"epoch {epochs}: ", lambda run, _: run.send_signal(signal.SIGINT))
    assert code == 3 and "\nundecided: a trend needs 60 minutes" in output
    assert re.search(r"ledger: [1-9]\S* values and records in the cluster, [1-9]\S* in the standby", output)
    ledger = read_csv(folder / "ledger.csv")
    assert len(ledger) >= 4 * epochs and all(row["history"] == "valid" and int(row["ok"]) for row in ledger)
    assert ledger[0]["fault"].startswith("kill ") and not any(re.match("kill.* n1", row["fault"]) for row in ledger)
    measured = {(row["gauge"], row["subject"]) for row in read_csv(folder / "curves.csv") if float(row["value"]) > 0}
    gauges = ["memory (MiB)", "threads", "open files", "disk (MiB)", "write-ahead log (MiB)"]
    assert {(gauge, subject) for gauge in gauges for subject in ["n1", "n3", "standby"]} <= measured
    assert (folder / "report.html").read_text().count("<svg") == 7
    assert not (folder / f"epoch-{epochs}").exists()


def test_a_long_run_ends_as_invalid_if_old_data_is_lost(binary, tmp_path):
    def delete_the_first_epoch(_, output):
        endpoint = re.search(r"n1 at (\S+);", output)[1]
        for letter in "AmKw":
            subprocess.run([binary, "del", "--prefix", f"{letter}/001", "--endpoints", endpoint], check=True)

    flags = "--nodes 3 --api etcd --faults none"
    code, output = long_run(binary, tmp_path / "run", flags, "epoch 1: ", delete_the_first_epoch)
    assert code == 1 and re.search(r"^invalid: .*-differs", output, re.MULTILINE)
    assert re.search(r"^standby-differs.*epoch 1: the key \S+ has nothing, and the ledger has \d+$", output, re.MULTILINE)


def test_a_run_without_a_write_is_undecided(binary, tmp_path):
    done = torture(binary, tmp_path / "run", "--nodes 1 --api etcd --faults none --seconds 0.000000001")
    assert done.returncode == 3 and "an acknowledged write was not seen" in done.stdout


def test_a_folder_that_exists_is_left_alone(binary, tmp_path):
    (tmp_path / "data").write_text("mine")
    done = torture(binary, tmp_path, "--seconds 1")
    assert done.returncode == 2 and "it exists" in done.stderr and (tmp_path / "data").read_text() == "mine"


def test_a_program_that_ends_without_a_word_is_reported(binary, tmp_path):
    done = torture(binary, tmp_path / "run", "--nodes 1 --faults none --program false")
    assert done.returncode == 2 and "(the log is empty)" in done.stderr


def test_a_short_run_names_the_faults_that_it_has_not_tried(binary, tmp_path):
    done = torture(binary, tmp_path / "run", "--nodes 1 --api etcd --faults kill,pause --seconds 0.1")
    assert "too short for kill, pause" in done.stdout


@pytest.mark.full
@pytest.mark.parametrize(
    "flags",
    [f"--api etcd --shards 2 --workload {workload}" for workload in ["register", "list-append", "bank", "watch", "lock", "queue"]]
    + [f"--api redis --workload {workload}" for workload in ["register", "list-append", "bank", "lock", "queue"]]
    + [pytest.param("", id="default")],
)
def test_each_workload_is_valid_under_all_faults(binary, tmp_path, flags):
    assert_valid(binary, tmp_path / "run", flags)


@pytest.mark.full
@pytest.mark.parametrize("mutant", MUTANTS)
def test_a_mutant_is_caught_in_real_processes(binary, tmp_path, mutant):
    """The binary of `cargo test` has the mutants."""
    flags, anomaly = MUTANTS[mutant]
    assert_caught(binary, tmp_path, anomaly, f"--api etcd --mutant {mutant} --nodes 3 --seconds 15 {flags}")


@pytest.mark.full
def test_valkey_loses_acknowledged_writes_in_a_failover(binary, tmp_path):
    flags = "--system valkey --workload queue --nodes 3"
    assert_valid(binary, tmp_path / "calm", f"{flags} --faults none --seconds 3", "--program", valkey_program())
    assert_caught(binary, tmp_path, "lost", f"{flags} --faults partition --seconds 20", "--program", valkey_program())


@pytest.mark.full
@pytest.mark.parametrize("workload", ["list-append", "watch", "lock"])
def test_etcd_is_valid(binary, tmp_path, workload):
    flags = f"--system etcd --workload {workload} --nodes 3 --seconds 30"
    assert_valid(binary, tmp_path / "run", flags, "--program", etcd_binaries() / "etcd")


@pytest.mark.full
def test_kafka_is_valid(binary, tmp_path):
    assert_valid(binary, tmp_path / "run", "--system kafka --nodes 3 --faults kill,pause", "--program", jars())
