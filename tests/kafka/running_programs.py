"""Programs that run beside a test of transactions or of a migration."""

import json
import os
import subprocess
from typing import NamedTuple

from kafka_connection import WITHIN_S
from kafka_programs import HERE, python_clients


class Record(NamedTuple):
    topic: str
    partition: int
    offset: int
    key: str
    value: str
    time: list
    headers: str


class Program:
    """A process whose output goes to a file, over all its runs."""

    def __init__(self, cluster, name, command, **variables):
        self.cluster, self.command, self.variables = cluster, list(map(str, command)), os.environ | variables
        self.output, self.errors = cluster.directory / f"{name}.out", cluster.directory / f"{name}.log"
        self.start()
        cluster.cleanup.callback(self.kill)

    def start(self):
        with self.output.open("ab") as output, self.errors.open("ab") as errors:
            self.process = subprocess.Popen(self.command, stdout=output, stderr=errors, env=self.variables)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def restart(self):
        self.check()
        self.kill()
        self.start()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(WITHIN_S) == 0, self.errors.read_text()

    def check(self):
        assert self.process.poll() is None, self.errors.read_text()[-3000:]

    def lines(self):
        return self.output.read_text().split("\n")[:-1]

    def until(self, what, is_so):
        self.cluster.until(what, lambda: is_so() or self.check())

    def await_lines(self, count, part=""):
        """Waits for so many more lines that contain a text."""
        before = len(self.lines())
        self.until(f"{self.output.stem} prints {part!r}", lambda: sum(part in line for line in self.lines()[before:]) >= count)


def addresses(nodes):
    return ",".join(f"127.0.0.1:{node.kafka_port}" for node in nodes)


def application(brokers, role, *topics):
    """The command for a role of `transactions_app.py`."""
    return [python_clients(), HERE / "applications/transactions_app.py", brokers, role, *topics]


def records_in(lines):
    return sorted(Record(*json.loads(line)) for line in lines)


def committed_records(brokers, *topics, **variables):
    """What librdkafka reads with `read_committed`."""
    command = application(brokers, "read", *topics)
    return records_in(subprocess.check_output(command, text=True, timeout=WITHIN_S, env=os.environ | variables).splitlines())
