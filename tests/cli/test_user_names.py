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
