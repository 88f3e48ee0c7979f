"""A node serves on while its log is closed, full or stalled, and counts the lines that it drops."""

import os
import shlex
import signal
from contextlib import suppress

import pytest
from doctor_findings import await_findings
from nodes import ask
from wire import Status

OK = Status("OK")
AUDITED = ("--redis", "--audit")
# The audit lines of these keys are more than the queue of an output and a pipe hold.
KEYS = [f"{number:030000}" for number in range(320)]


def dropped(node, reason):
    return node.metric(f'quorate_log_lines_dropped_total{{reason="{reason}"}}')


@pytest.fixture
def collector(cluster):
    """The reading end of the pipe that is the standard error of the cluster's node."""
    pipe, program = cluster.directory / "stderr.pipe", cluster.directory / "quorate"
    os.mkfifo(pipe)
    redirect = f'[ "$1" != serve ] || exec 2>{shlex.quote(str(pipe))}'
    program.write_text(f'#!/bin/sh\n{redirect}\nexec {shlex.quote(str(cluster.binary))} "$@"\n')
    program.chmod(0o755)
    cluster.binary = str(program)
    with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as reader:
        yield reader


def test_a_node_outlives_the_reader_of_its_log(cluster, collector):
    (node,) = cluster.start(1, AUDITED)
    collector.close()
    assert ask(node, "SET", "a", 1) == OK
    cluster.until("the line is dropped", lambda: dropped(node, "write_failed") > 0)
    assert ask(node, "SET", "a", 2) == OK
    await_findings(cluster.binary, node, {"log-dropped": [node]})
    assert node.stop() == 0


def test_a_stalled_reader_holds_up_no_write_and_learns_what_it_has_missed(cluster, collector):
    (node,) = cluster.start(1, AUDITED)
    client = cluster.connect()
    assert all(client.ask("SET", key, 1) == OK for key in KEYS)
    cluster.until("lines are dropped", lambda: dropped(node, "queue_full") > 0)
    log = bytearray()

    def has_warning():
        while piece := collector.read(1 << 20):
            log.extend(piece)
        return b"has dropped lines" in log

    cluster.until("the log names the loss", has_warning)
    assert KEYS[0].encode() in log and KEYS[-1].encode() not in log
    await_findings(cluster.binary, node, {})


@pytest.mark.full
def test_a_stalled_reader_does_not_keep_a_node_from_stopping(cluster, collector):
    (node,) = cluster.start(1, AUDITED)
    assert all(ask(node, "SET", key, 1) == OK for key in KEYS[:10])
    assert node.stop() == 0


def test_a_full_output_costs_the_others_nothing_and_a_rotation_needs_no_restart(cluster):
    file = cluster.directory / "own.txt"
    (node,) = cluster.start(1, (*AUDITED, "--log-outputs", f"/dev/full,{file}"))
    file.rename(file.with_suffix(".1"))
    node.process.send_signal(signal.SIGHUP)

    def has(words):
        with suppress(FileNotFoundError):
            return words in file.read_text()
        return False

    cluster.until("the new file has the signal", lambda: has("SIGHUP has no effect"))
    assert ask(node, "SET", "audited", 1) == OK
    cluster.until("the new file has the write", lambda: has("db=0 audited"))
    cluster.until("the full output's lines are counted", lambda: dropped(node, "write_failed") > 0)
