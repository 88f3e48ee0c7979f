"""`client-output-buffer-limit` closes the connections that it closes in Valkey, and no others."""

from contextlib import closing

import pytest
from clusters import Cluster
from nodes import WITHIN_S
from wire import Connection, Status

NAME = "client-output-buffer-limit"
# One MiB of messages. Valkey does not count a long string, which it sends without a copy.
MESSAGES = [b"x" * 8192] * 128


@pytest.fixture(scope="module")
def shared(binary, tmp_path_factory):
    with closing(Cluster(binary, tmp_path_factory.mktemp("output-limits"))) as cluster:
        (node,) = cluster.start()
        yield cluster, {"quorate": node.redis_port, "valkey": cluster.start_valkey()}


class Server:
    def __init__(self, cluster, port):
        self.until, self.cleanup, self.port = cluster.until, cluster.cleanup, port
        self.admin = self.connect()

    def connect(self):
        return self.cleanup.enter_context(closing(Connection(self.port, WITHIN_S)))

    def limit(self, value):
        assert self.admin.ask("CONFIG", "SET", NAME, value) == Status("OK")

    def subscribe(self, channel):
        subscriber = self.connect()
        assert subscriber.ask("SUBSCRIBE", channel)[2] == 1
        return subscriber

    def publish(self, channel):
        return self.admin.pipeline([("PUBLISH", channel, message) for message in MESSAGES])


@pytest.fixture(params=["quorate", "valkey"])
def server(shared, request):
    cluster, ports = shared
    server = Server(cluster, ports[request.param])
    server.limit("normal 0 0 0 pubsub 0 0 0")
    return server


def test_a_reply_beyond_the_hard_limit_closes_its_connection(server):
    server.admin.pipeline([("RPUSH", name, *[b"x" * 1000] * count) for name, count in (("short", 500), ("long", 3000))])
    server.limit("normal 1mb 0 0")
    client = server.connect()
    assert len(client.ask("LRANGE", "short", 0, -1)) == 500
    with pytest.raises(ConnectionError):
        client.ask("LRANGE", "long", 0, -1)
    server.limit("normal 0 0 0 pubsub 1mb 0 0")
    assert len(server.connect().ask("LRANGE", "long", 0, -1)) == 3000


def test_a_subscriber_is_closed_at_its_hard_limit_unless_it_reads(server):
    server.limit("normal 512kb 0 0 pubsub 3mb 0 0")
    reader, _ = server.subscribe("hard"), server.subscribe("hard")
    # The sockets take a few megabytes. By default, the subscriber would be left more than this.
    for _ in range(24):
        server.publish("hard")
        assert [reader.read()[2] for _ in MESSAGES] == MESSAGES
    server.until("one is left", lambda: server.admin.ask("PUBSUB", "NUMSUB", "hard") == [b"hard", 1])


def test_a_subscriber_is_closed_after_the_time_of_its_soft_limit(server):
    server.limit("pubsub 0 1mb 1")
    server.subscribe("soft")
    for _ in range(24):
        server.publish("soft")
    server.until("it is closed", lambda: server.admin.ask("PUBLISH", "soft", "x") == 0)


@pytest.mark.full
def test_a_subscriber_without_a_limit_may_leave_more_unread_than_by_default(server):
    subscriber = server.subscribe("free")
    assert all(set(server.publish("free")) == {1} for _ in range(90))
    assert all(subscriber.read()[2] == message for message in MESSAGES * 90)
