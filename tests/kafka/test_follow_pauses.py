"""What a source can do while `quorate topic follow` does not run: compact, delete, and lose records."""

import itertools
import os
import shutil
import signal

import pytest
from kafka_connection import EARLIEST, LATEST
from kafka_programs import apache_kafka
from kafka_protocol import COVERED, batch, batches
from oracle_transactions import Producer
from running_programs import Program, addresses
from test_follow import connect, follow, start_source, topic

# Each batch gets a segment, and a tombstone goes as soon as it may.
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}
# These lose their last records.
REGROWN = ("longer", "as-long", "rekeyed")
SOUND = ("aborted", "compacted", "empty", "idle", "trimmed")
CHOSEN = [word for name in (*SOUND, "deleted") for word in ("--topic", name)]
AGAIN = "delete the topic here, and follow again"


class Scenario:
    """The topics of a source, before and during a pause."""

    def __init__(self, cluster, node, port):
        self.cluster, self.node, self.times = cluster, node, itertools.count(0, 10)
        self.connect(port)
        for name in ("longer", "as-long", "empty", "trimmed"):
            self.source.create_topic(name)
        for name in ("rekeyed", "compacted", "idle", "deleted"):
            self.source.create_topic(name, 1, COMPACTED)
        for name in (*REGROWN, "trimmed", "idle", "compacted", "deleted"):
            self.write(name, "a=1 b=1 doomed=1 c=1 c=")
        # The last record lies far before the end.
        producer = Producer(self.source, "aborted")
        for count, commits in ((1, True), (20, False)):
            assert not any(producer.write()["ErrorCode"] for _ in range(count)) and not producer.end(commits)["ErrorCode"]

    def connect(self, port):
        self.source, self.origin = connect(self.cluster, port), f"127.0.0.1:{port}"

    def write(self, name, pairs):
        for key, value in (pair.encode().split(b"=") for pair in pairs.split()):
            assert self.source.produce(name, batch(value or None, key=key, times=[next(self.times)]))["ErrorCode"] == 0

    def copy(self):
        """Copies all topics, with the records that will be lost."""
        for name in REGROWN:
            self.write(name, "lost=1")
        self.catch_up("--skip-topic", "paused")

    def catch_up(self, *words):
        """What `follow` prints until it has no lag."""
        follower = follow(self.cluster, [self.node], self.origin, *words)
        follower.until("all is copied", lambda: "lag: 0 offsets" in follower.output.read_text())
        follower.kill()
        said = follower.output.read_text()
        follower.output.unlink()
        return said

    def go_on(self, port):
        """Changes the source after its loss."""
        self.connect(port)
        for name in (*REGROWN, *SOUND, "deleted"):
            self.source.await_partitions(name, 2 if name == "aborted" else 1)
        assert [self.source.offset(name, LATEST)["Offset"] for name in REGROWN] == [5] * 3
        self.write("longer", "lost=2 d=1")
        self.write("as-long", "lost=2")
        self.write("rekeyed", "doomed=2 doomed=")
        self.write("deleted", "doomed=")
        self.write("compacted", "a=2 a=3 b= b=2 doomed= doomed=2 doomed=3")
        self.write("trimmed", "d=1")
        before = [{"Name": "trimmed", "Partitions": [{"PartitionIndex": 0, "Offset": 3}]}]
        self.source.ask("DeleteRecords", 2, Topics=before, TimeoutMs=60_000)
        assert self.source.offset("trimmed", EARLIEST)["Offset"] == 3

    def stored(self, name):
        """The bytes of a topic at the source. A fetch from Kafka ends with a segment."""
        offset, end, found = self.source.offset(name, EARLIEST)["Offset"], self.source.offset(name, LATEST)["Offset"], b""
        while offset < end:
            for base, covered in batches(self.source.fetch(name, offset)["Records"]):
                offset, found = base + COVERED.unpack_from(covered)[1] + 1, found + covered
        return found

    def check(self):
        """Waits for the compactions. Then the wrong copies are refused, and the others go on."""

        def have_lost_tombstones():
            wanted = {"rekeyed": 0, "deleted": 0, "compacted": 1}
            left = [name for name, count in wanted.items() if self.stored(name).count(b"doomed") > count]
            for name in left:
                self.write(name, "filler=1")
            return not left

        self.cluster.until("the source has removed the tombstones", have_lost_tombstones)
        refusals = {
            "longer": "has lost records of partition 0 of topic longer",
            "as-long": "has lost records of partition 0 of topic as-long",
            "rekeyed": "partition 0 of topic rekeyed",
            "deleted": "has deleted the key at offset 2 of partition 0 of topic deleted",
        }
        # The first refusal must not hide the fault from the next command.
        for name, command in (("longer", "follow"), ("deleted", "follow"), *((name, "switch") for name in refusals)):
            said = topic(self.cluster, self.node, command, self.origin, "--topic", name, code=1)
            assert refusals[name] in said and AGAIN in said
        topic(self.cluster, self.node, "delete", "deleted")
        said = self.catch_up(*CHOSEN)
        # Only a hole beyond the end of a copy makes it read a whole partition.
        compared = {name for name in SOUND if f"topic {name}, so its keys are compared" in said}
        assert compared == {"compacted"}
        assert {"a=3", "b=2", "doomed=3"} <= self.copied("compacted") and "doomed=1" not in self.copied("deleted")

    def copied(self, name):
        return set(topic(self.cluster, self.node, "consume", name, "--key-separator", "=").split())


@pytest.mark.full
def test_a_copy_that_went_wrong_in_a_pause_is_refused(cluster):
    (other, old), (new,) = start_source(cluster), cluster.start_kafka(1)
    scenario, data, earlier = Scenario(cluster, new, old.kafka_port), old.flags["--data-dir"], cluster.directory / "earlier"
    scenario.source.create_topic("paused")
    old.pause()
    shutil.copytree(data, earlier)
    old.process.send_signal(signal.SIGCONT)
    scenario.write("paused", "lost=1")
    words = ["topic", "follow", scenario.origin, "--topic", "paused", "--brokers", addresses([new])]
    paused = Program(cluster, "paused", [cluster.binary, *words])
    scenario.copy()
    paused.until("the record is copied", lambda: any("lag: 0 offsets; 1 record" in line for line in paused.lines()))
    paused.process.send_signal(signal.SIGSTOP)

    old.kill()
    shutil.rmtree(data)
    earlier.rename(data)
    old.start()
    other.await_ready(old)
    scenario.go_on(old.kafka_port)
    scenario.source.await_partitions("paused", 1)
    scenario.write("paused", "lost=2 d=1")
    paused.process.send_signal(signal.SIGCONT)
    scenario.check()
    assert paused.process.wait(60) == 1 and AGAIN in paused.errors.read_text()


@pytest.mark.full
def test_a_tombstone_that_another_follow_has_copied_is_not_missed(cluster):
    (_, old), (new,) = start_source(cluster), cluster.start_kafka(1)
    scenario, chosen = Scenario(cluster, new, old.kafka_port), ("--topic", "deleted")
    words = ["topic", "follow", scenario.origin, *chosen, "--brokers", addresses([new])]
    paused = Program(cluster, "paused", [cluster.binary, *words])
    paused.await_lines(1, "lag: 0 offsets")
    paused.process.send_signal(signal.SIGSTOP)
    # Meanwhile the last fetch of the paused command ends without records.
    scenario.catch_up(*chosen)
    scenario.write("deleted", "doomed=")
    scenario.catch_up(*chosen)

    def has_lost_tombstone():
        scenario.write("deleted", "filler=1")
        return b"doomed" not in scenario.stored("deleted")

    cluster.until("the source has removed the tombstone", has_lost_tombstone)
    scenario.write("deleted", "last=1")
    paused.process.send_signal(signal.SIGCONT)
    paused.until("it has gone on", lambda: "last=1" in scenario.copied("deleted"))


@pytest.mark.full
def test_a_copy_of_apache_kafka_that_went_wrong_in_a_pause_is_refused(cluster):
    (new,), settings = cluster.start_kafka(1), {"log.cleaner.backoff.ms": 200, "log.retention.ms": -1}
    with apache_kafka(cluster.directory, more=settings) as port:
        scenario = Scenario(cluster, new, port)
        scenario.copy()
    for name in REGROWN:
        # Kafka cuts a segment before a batch that is not whole.
        last = max((cluster.directory / "kafka-data-1" / f"{name}-0").glob("*.log"))
        os.truncate(last, last.stat().st_size - 1)
    with apache_kafka(cluster.directory, more=settings) as port:
        scenario.go_on(port)
        scenario.check()
        assert "switched 6 topics" in topic(cluster, new, "switch", scenario.origin, *CHOSEN)
