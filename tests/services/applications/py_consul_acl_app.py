"""Manages a policy and tokens with py-consul, on a port of 127.0.0.1: py_consul_acl_app.py PORT TOKEN"""

import sys
from contextlib import suppress

import consul


def main(port: int, login: str) -> None:
    client = consul.Consul(host="127.0.0.1", port=port, token=login)
    policies, tokens = client.acl.policy, client.acl.token

    def may_write(key: str, secret: str) -> bool:
        with suppress(consul.ACLPermissionDenied):
            return bool(client.kv.put(key, "1", token=secret))
        return False

    policy = policies.create("app", rules={"key_prefix": {"a/": {"policy": "write"}}})["ID"]
    assert {it["Name"] for it in policies.list()} == {"app", "global-management"}
    token = tokens.create(policies_id=[policy])
    accessor, secret = token["AccessorID"], token["SecretID"]
    assert tokens.read_self(secret)["AccessorID"] == accessor
    assert may_write("a/1", secret) and not may_write("b/1", secret)
    policies.update(policy, "app", rules={"key_prefix": [{"b/": [{"policy": "write"}]}]})
    assert may_write("b/1", secret) and not may_write("a/1", secret)
    clone = tokens.clone(accessor)
    tokens.update(accessor, description="no policy")
    assert tokens.read(accessor)["Description"] == "no policy" and not may_write("b/1", secret)
    assert [it["AccessorID"] for it in tokens.list(policy=policy)] == [clone["AccessorID"]]
    assert tokens.delete(accessor) and may_write("b/1", clone["SecretID"])
    assert policies.delete(policy) and not may_write("b/1", clone["SecretID"])


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2])
