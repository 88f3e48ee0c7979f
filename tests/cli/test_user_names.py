"""A user's name may have colons, as the common names of Kubernetes' certificates do."""

import json

from clusters import http


def test_a_colon_is_part_of_the_name_if_a_flag_decides_the_password(cluster):
    [node] = cluster.start(1, ("--bcrypt-cost", "4"))
    for line in "system:node:a --no-password", "team:ann --new-user-password secret", "root:pass:word":
        assert node.command("user", "add", *line.split()) is not None
    assert node.command("user", "list").split() == ["root", "system:node:a", "team:ann"]

    assert node.command("auth", "enable") is not None
    for name, password in ("team:ann", "secret"), ("root", "pass:word"):
        status, text = http(node, "/v3/auth/authenticate", json.dumps({"name": name, "password": password}).encode())
        assert status == 200, text


def test_a_user_with_a_colon_logs_in_with_a_password_flag_and_with_a_consul_token(cluster, monkeypatch):
    [node] = cluster.start(1, ("--bcrypt-cost", "4", "--consul"))
    for line in "user add team:ann --new-user-password se:cret", "user add root:pass:word", "user grant-role team:ann root", "auth enable":
        assert node.command(*line.split()) is not None
    file = cluster.directory / "password"
    file.write_text("se:cret\n")
    for login in "team:ann --password se:cret", f"team:ann --password-file {file}", "root:pass:word --password pass:word":
        assert node.command("put", "key", "value", "--user", *login.split()) is not None, login

    for token, status in ("team:ann:se:cret", 200), ("root:pass:word", 200), ("team:ann:wrong", 403), ("team:se:cret", 403):
        assert http(node, "/v1/catalog/services", headers={"X-Consul-Token": token})[0] == status, token

    # A password in a variable may be meant for another user, and a user in a variable has its own password.
    monkeypatch.setenv("QUORATE_PASSWORD", "another")
    assert node.command("get", "key", "--user", "root:pass:word") is not None
    monkeypatch.setenv("QUORATE_USER", "root:pass:word")
    assert node.command("get", "key", "--password", "a third") is not None
