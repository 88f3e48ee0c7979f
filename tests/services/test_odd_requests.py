"""Requests that Consul takes although they are not well formed."""

import json
import socket
from http.client import HTTPResponse
from urllib.parse import quote

from host_agents import HostAgent
from nodes import WITHIN_S
from registries import start_quorate


def test_a_check_passes_whatever_bytes_its_output_has(cluster):
    (member,) = start_quorate(cluster)
    outputs = {
        b"gr\xf6n": "gr\ufffdn",
        rb"cut \ud83d": "cut \ufffd",
        rb"\ude00\ud83d\ud83d\ude00": "\ufffd\ufffd\U0001f600",
        rb"C:\\ud83d": r"C:\ud83d",
    }
    for node, api in ("quorate", member), ("a", HostAgent(cluster, "a").start().api):
        for number, (sent, kept) in enumerate(outputs.items()):
            api.put("agent/check/register", {"Name": f"check-{number}", "TTL": "1h"})
            api.put(f"agent/check/update/check-{number}", b'{"Status": "passing", "Output": "%s"}' % sent)
            found = {it["CheckID"]: (it["Status"], it["Output"]) for it in member.get(f"health/node/{node}")}
            assert found[f"check-{number}"] == ("passing", kept)


def test_the_separator_has_two_spellings(cluster, start_registry):
    (api,) = start_registry(cluster)
    api.put("kv/folder/key", b"value")
    assert api.get("kv/?keys&seperator=/") == api.get("kv/?keys&separator=/") == ["folder/"]


def test_a_url_may_have_unescaped_quotes_and_a_body_stays_as_it_is(cluster):
    (member,) = start_quorate(cluster)
    value = b'GET /v1/kv/"a"<b> HTTP/1.1\r\n\r\n'
    for api in member, HostAgent(cluster, "a").start().api:
        api.register("web", "one", Tags=["<a>"], Check={"TTL": "1h"})
        api.register("web", "two", Tags=["|a|"])
        connection = cluster.cleanup.enter_context(socket.create_connection(("127.0.0.1", api.port), WITHIN_S))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        def call(line, body=b"", connection=connection):
            # A request line may arrive in pieces.
            for piece in line[:-2], line[-2:], b" HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n" % len(body), body:
                connection.sendall(piece)
            response = HTTPResponse(connection)
            response.begin()
            assert response.status == 200, line
            return response.read()

        for tag, instance in (b"<a>", "one"), (b"|a|", "two"):
            assert list(json.loads(call(b'GET /v1/agent/services?filter="%s"+in+Tags' % tag))) == [instance]
        call(b'PUT /v1/kv/<"`|\xc3\xb6>', value)
        assert call(b"GET /v1/kv/%3C%22%60%7C%C3%B6%3E?raw") == value
        call(b'PUT /v1/agent/check/pass/service:one?note="gr\xf6n"')
        assert api.get("agent/checks")["service:one"]["Output"] == '"gr\ufffdn"'


def test_a_connection_keeps_its_bodies_and_outlasts_quotes_outside_a_url(cluster):
    (member,) = start_quorate(cluster)
    value = b'GET /"a"<b>\xff HTTP/1.1\r\n\r\n'
    delete, put = (b"%s /v1/kv/key HTTP/1.1\r\nHost: 127.0.0.1\r\n" % it for it in (b"DELETE", b"PUT"))
    sized, chunked = put + b"Content-Length: %d\r\n" % len(value), put + b"Transfer-Encoding: chunked\r\n"
    for api in member, HostAgent(cluster, "a").start().api:
        connection = cluster.cleanup.enter_context(socket.create_connection(("127.0.0.1", api.port), WITHIN_S))

        def send(piece, ending=b"\r\n\r\ntrue", connection=connection):
            connection.sendall(piece)
            received = b""
            while not received.endswith(ending):
                received += (read := connection.recv(4096))
                assert read, (piece, received)

        # Each pipeline is cut in two, and its second piece is sent after the first response.
        for first, second in (
            (sized + b"If-Match:", b' "a"\r\n\r\n' + value),
            (sized + b"User-Agent: ", b'APP "\xc3\xb6"\r\n\r\n' + value),
            (sized, b"\r\n" + value),
            (sized + b"\r\n", value),
            (chunked + b"\r\n%x\r\n" % len(value), value + b"\r\n0\r\n\r\n"),
        ):
            send(delete + b"\r\n" + first)
            send(second)
            assert api.call("GET", "kv/key?raw").body == value
        send(delete + b"\r\n")
        send(sized + b"Expect: 100-continue\r\n\r\n", b" 100 Continue\r\n\r\n")
        send(value)
        assert api.call("GET", "kv/key?raw").body == value


def test_a_registration_may_have_nulls_and_another_encoding(cluster):
    (member,) = start_quorate(cluster)
    fields = b'"Tags": ["gr\xf6n", null], "Meta": {"version": null}'
    agent = HostAgent(cluster, "a")
    (agent.files / "web.json").write_bytes(b'{"service": {"name": "web", "id": "file", "weights": {"passing": 5}, %s}}' % fields)
    for api in member, agent.start().api:
        api.put("agent/service/register", b'{"Name": "web", %s}' % fields)
        api.put("agent/check/register", b'{"Name": "disk", "TTL": "1h", "Notes": "gr\xf6n"}')
        api.put("session/create", b'{"Name": "gr\xf6n"}')
    node = b'"Node": "b", "Address": "10.0.0.1", "NodeMeta": {"rack": null}'
    member.put("catalog/register", b'{%s, "Service": {"Service": "web", %s}}' % (node, fields))
    cluster.until("the catalog has all", lambda: len(member.get("catalog/service/web")) == 4)
    for found in member.get("catalog/service/web"):
        assert (found["ServiceTags"], found["ServiceMeta"]) == (["gr\ufffdn", ""], {"version": ""})
    assert agent.api.get("agent/service/file")["Weights"] == {"Passing": 5, "Warning": 1}


def test_a_session_id_may_have_capitals_and_base64_may_have_lines(cluster, start_registry):
    (api,) = start_registry(cluster)
    session = api.put("session/create")["ID"].upper()
    assert len(api.get(f"session/info/{session}")) == len(api.put(f"session/renew/{session}")) == 1
    api.put("txn", [{"KV": {"Verb": "lock", "Key": "key", "Value": "dmFs\r\ndWU=\n", "Session": session}}])
    assert api.call("GET", "kv/key?raw").body == b"value"
    api.put(f"session/destroy/{session}")
    assert api.get("session/list") == []


def test_a_missing_key_of_a_map_is_empty(cluster):
    (api,) = start_quorate(cluster)
    api.register("web", "with", Meta={"version": "1"})
    api.register("web", "without")
    for test, instance in ("is empty", "without"), ("is not empty", "with"):
        assert list(api.get(f"agent/services?filter={quote(f'Meta.version {test}')}")) == [instance]
