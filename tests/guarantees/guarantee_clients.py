"""A client of all APIs of one node. It keeps its connections open and repeats nothing, so a row sees each error."""

import json
from contextlib import suppress
from http.client import HTTPConnection, HTTPException

import kafka_connection
import wire
from kafka_connection import SECRET
from nodes import WITHIN_S, wait_until
from servers import ServerError

LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, CONCURRENT_TRANSACTIONS = 5, 6, 51


class Failed(Exception):
    """A request has failed. A write may have happened."""


class NotYet(Failed):
    """The protocol tells the client to ask again, as after a partition's leader has moved. An application sees no error."""


FAILURES = (Failed, OSError, HTTPException)


class Client:
    def __init__(self, node, user=None, is_stale=False):
        # A standby answers only stale reads.
        self.node, self.user, self.is_stale = node, user, is_stale
        self.consistency = "stale" if is_stale else "consistent"
        self.connections, self.token = {}, None
        # The failures that `patiently` has met, and that an application would have seen.
        self.errors = []

    def close(self):
        for connection in self.connections.values():
            with suppress(OSError):
                connection.close()
        self.connections, self.token = {}, None

    def patiently(self, what, attempt):
        """The result of the first attempt that does not fail. Each further attempt has new connections."""
        results, failures = [], []

        def succeeds():
            try:
                results.append(attempt(self))
            except FAILURES as failure:
                failures.append(failure)
                if not isinstance(failure, NotYet):
                    self.errors.append(f"{what}: {failure!r}")
                self.close()
            return bool(results)

        try:
            # A row may kill nodes meanwhile.
            wait_until([], f"{what} through {self.node.name}", succeeds)
        except ServerError as error:
            raise AssertionError(f"{error}; the last failures: {failures[-3:]}") from None
        return results[0]

    def command(self, *words):
        """The output of a command of the binary."""
        login = ("--user", f"{self.user}:{SECRET}") if self.user else ()
        output = self.node.command(*map(str, words), *login)
        if output is None:
            raise Failed(f"quorate {words}")
        return output

    def http(self, method, path, body=None, headers=None):
        connection = self._connection("http", lambda: HTTPConnection("127.0.0.1", self.node.port, timeout=WITHIN_S))
        connection.request(method, path, body if body is None or isinstance(body, bytes) else json.dumps(body), headers or {})
        response = connection.getresponse()
        text = response.read()
        if response.status != 200:
            raise Failed(path, response.status, text)
        return json.loads(text or "null")

    def post(self, path, **request):
        """A call of etcd's JSON gateway or of the console."""
        if self.user and not self.token:
            self.token = self.http("POST", "/v3/auth/authenticate", {"name": self.user, "password": SECRET})["token"]
        return self.http("POST", path, request, {"Authorization": self.token} if self.user else {})

    def consul(self, method, path, body=None, host=None):
        headers = {"X-Consul-Token": self.user and f"{self.user}:{SECRET}", "X-Quorate-Node": host}
        return self.http(method, f"/v1/{path}", body, {name: value for name, value in headers.items() if value})

    def redis(self, *commands):
        """The replies to a pipeline."""
        login = [("AUTH", self.user, SECRET)] if self.user and "redis" not in self.connections else []
        connection = self._connection("redis", lambda: wire.Connection(self.node.redis_port, WITHIN_S))
        return without_errors(connection.pipeline([*login, *commands]))[len(login) :]

    def transaction(self, *commands):
        return without_errors(self.redis(("MULTI",), *commands, ("EXEC",))[-1])

    def broker(self, port=None):
        """The connection to a broker, by default this client's node."""
        port = port or self.node.kafka_port
        is_new = port not in self.connections
        connection = self._connection(port, lambda: kafka_connection.Connection(port))
        if is_new and self.user and connection.log_in(self.user):
            raise Failed("the login is refused")
        return connection

    def kafka(self, api, version, **fields):
        return accepted(self.broker().ask(api, version, **fields))

    def metadata(self, topic):
        return self.kafka("Metadata", 12, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)

    def at_leader(self, topic, partition, request):
        """Gives `request` the connection to the broker that this client's node names as a partition's leader."""
        known = self.metadata(topic)
        leader = known["Topics"][0]["Partitions"][partition]["LeaderId"]
        port = next((it["Port"] for it in known["Brokers"] if it["NodeId"] == leader), None)
        if port is None:
            raise NotYet(f"broker {leader} is not listed")
        try:
            return accepted(request(self.broker(port)))
        except ConnectionError as error:
            if port == self.node.kafka_port:
                raise
            # A broker that stops closes its connections. Kafka's clients then ask for the new leader.
            raise NotYet(error) from error

    def _connection(self, name, connect):
        if name not in self.connections:
            self.connections[name] = connect()
        return self.connections[name]


def without_errors(replies):
    for reply in replies:
        if isinstance(reply, wire.Error):
            raise Failed(reply.text)
    return replies


def accepted(answer):
    """A Kafka answer, unless any of its parts has an error code."""
    if codes := kafka_connection.error_codes(answer):
        kind = NotYet if codes <= {LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, CONCURRENT_TRANSACTIONS} else Failed
        raise kind(f"{codes} in {answer!r:.300}")
    return answer
