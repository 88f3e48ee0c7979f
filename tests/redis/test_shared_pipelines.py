"""The pipelines of many clients share batches and transactions. Each client must get the replies that it would get alone."""

from __future__ import annotations

import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from test_across_shards import start
from test_entry_bounds import restart
from wire import Error, encode

# Of four shards, each of these tags is in another.
TAGS = "abcd"
CLIENTS = 24


class Model:
    """The keys of one client. Clients in different databases use the same names."""

    def __init__(self, number):
        self.database, self.name, self.draw = number % 2, number // 2, random.Random(number)
        self.keys = [f"{{{tag}}}{kind}{self.name}" for tag in TAGS for kind in ("count", "list")]
        self.state, self.in_flight, self.tickets, self.rounds = dict.fromkeys(self.keys, 0), [], [], 0

    def next_pipeline(self):
        names = self.draw.choice([["INCR"], ["GET"], ["INCR", "RPUSH", "GET", "LLEN", "HGET"]])
        commands = []
        for _ in range(self.draw.choice([2, 4, 7, 30])):
            name, tag = self.draw.choice(names), self.draw.choice(TAGS)
            key = f"{{{tag}}}{'list' if name in ('RPUSH', 'LLEN') else 'count'}{self.name}"
            commands.append((name, key, "x") if name in ("RPUSH", "HGET") else (name, key))
        return commands

    def apply(self, name, key, *_):
        self.state[key] += name in ("INCR", "RPUSH")
        if name in ("GET", "HGET") and not self.state[key]:
            return None
        wrong_type = Error("WRONGTYPE Operation against a key holding the wrong kind of value")
        return {"GET": b"%d" % self.state[key], "HGET": wrong_type}.get(name, self.state[key])

    def run(self, client, stop):
        client.ask("SELECT", self.database)
        while not stop.is_set():
            self.in_flight = self.next_pipeline()
            shared = [("INCR", "ticket")] * (self.draw.random() < 0.3)
            try:
                client.socket.sendall(b"".join(encode(*words) for words in self.in_flight + shared))
                while self.in_flight:
                    assert client.read() == self.apply(*self.in_flight[0])
                    del self.in_flight[0]
                self.tickets += [(self.database, client.read()) for _ in shared]
            except OSError:
                return
            self.rounds += 1

    def check_after_crash(self, client):
        """All that was acknowledged is there, and of the rest only the first so many commands."""
        client.ask("SELECT", self.database)
        found = {key: int(client.ask("LLEN" if "list" in key else "GET", key) or 0) for key in self.keys}
        while found != self.state:
            assert self.in_flight, (found, self.state)
            self.apply(*self.in_flight.pop(0))


@pytest.mark.full
def test_each_client_gets_its_own_replies_in_order_and_a_crash_keeps_a_prefix(cluster):
    [node] = start(cluster, 4)
    models = [Model(number) for number in range(CLIENTS)]
    for _ in range(3):
        stop, goal = threading.Event(), min(model.rounds for model in models) + 10
        with ThreadPoolExecutor(CLIENTS) as pool:
            running = [pool.submit(model.run, cluster.connect(), stop) for model in models]

            def has_progressed(goal=goal, running=running):
                return any(it.done() for it in running) or all(model.rounds >= goal for model in models)

            try:
                cluster.until("all clients have had replies", has_progressed)
                client = restart(cluster, node)
            finally:
                stop.set()
        for it in running:
            it.result()
        cluster.until("no key is locked", lambda client=client: isinstance(client.ask("MGET", *TAGS), list))
        for model in models:
            model.check_after_crash(client)
    tickets = [ticket for model in models for ticket in model.tickets]
    assert len(set(tickets)) == len(tickets)


def test_a_pipeline_across_shards_tells_and_counts_accesses_as_single_commands_do(cluster):
    start(cluster, 4)
    client = cluster.connect()
    client.ask("CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lfu")
    client.ask("MSET", *(word for tag in TAGS for word in (tag, 1)))
    questions = [("OBJECT", "FREQ", tag) for tag in TAGS * 3]
    # A frequency falls with time, so only a rise is certain.
    before = client.pipeline(questions)
    assert all(isinstance(frequency, int) for frequency in before)
    client.ask("CLIENT", "NO-TOUCH", "on")
    reads = [("GET", tag) for tag in TAGS * 25]
    assert client.pipeline(reads) == [b"1"] * 100
    assert client.pipeline([*reads, ("INCR", "other")]) == [b"1"] * 100 + [1]
    assert client.pipeline([("MULTI",), *reads, ("EXEC",)])[-1] == [b"1"] * 100
    assert client.ask("MGET", *TAGS * 25) == [b"1"] * 100
    assert client.ask("SUNION", "{a}set", "{b}set") == []
    assert all(now <= then for now, then in zip(client.pipeline(questions), before, strict=True))
    client.ask("CLIENT", "NO-TOUCH", "off")
    client.pipeline(reads * 5)
    assert client.pipeline(questions) > before
