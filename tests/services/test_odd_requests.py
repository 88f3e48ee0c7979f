"""Requests that Consul takes although they are not well formed."""

from host_agents import HostAgent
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
