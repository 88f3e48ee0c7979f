"""A password goes only to the cluster that it came with."""

import os
import subprocess
from contextlib import closing

from clusters import Cluster
from nodes import WITHIN_S
from wire import Status

FLAGS = ("--redis", "--bcrypt-cost", "4")
SECRET = "of-both-clusters"
NOT_SENT = "is not sent to"


def test_a_login_in_variables_stays_with_their_cluster(cluster):
    """Both clusters have the same password, so a command succeeds exactly if it sends that password."""
    [own] = cluster.start_kafka(1, FLAGS)
    (cluster.directory / "other").mkdir()
    [other] = cluster.cleanup.enter_context(closing(Cluster(cluster.binary, cluster.directory / "other"))).start(1, FLAGS)
    for node in own, other:
        for line in f"user add root:{SECRET}", "auth enable":
            cluster.until(line, lambda node=node, line=line: node.command(*line.split()) is not None)
    here, there = (f"127.0.0.1:{node.port}" for node in (own, other))

    def do(line, **variables):
        environment = os.environ | {"XDG_CONFIG_HOME": str(cluster.directory)} | variables
        command = [cluster.binary, *line.split(), f"--timeout={WITHIN_S}s"]
        # In a session of its own, the command has no terminal to ask at.
        done = subprocess.run(command, env=environment, capture_output=True, text=True, start_new_session=True, check=False)
        return "ok" if done.returncode == 0 else done.stderr

    for family in "QUORATE", "ETCDCTL":
        for login in {"USER": f"root:{SECRET}"}, {"USER": "root", "PASSWORD": SECRET}:
            shell = {f"{family}_{name}": value for name, value in login.items()}
            assert do(f"get k --endpoints {there}", **shell) == "ok", "it came with no address"
            shell[f"{family}_ENDPOINTS"] = here
            assert do("get k", **shell) == "ok"
            assert NOT_SENT in do(f"get k --endpoints {there}", **shell)
    assert NOT_SENT in do("get k", QUORATE_ENDPOINTS=there, ETCDCTL_ENDPOINTS=here, ETCDCTL_USER=f"root:{SECRET}")

    shell = {"QUORATE_ENDPOINTS": here, "QUORATE_USER": "root", "QUORATE_PASSWORD": SECRET}
    assert NOT_SENT in do(f"task info mail --redis 127.0.0.1:{other.redis_port}", **shell)
    for line in f"task info mail --redis 127.0.0.1:{own.redis_port}", f"topic list --brokers localhost:{own.kafka_port}":
        assert do(line, **shell) == "ok", "the cluster advertises this port"
    assert cluster.connect(own).pipeline([("AUTH", "root", SECRET), ("ACL", "SETUSER", "worker", "on", ">w", "~*", "+@all")]) == [Status("OK")] * 2
    line = f"task info mail --redis 127.0.0.1:{own.redis_port}"
    assert do(line, QUORATE_ENDPOINTS=here, QUORATE_USER="worker:w") == "ok", "the user exists only in that API"
    assert do(f"get k --endpoints {there} --password {SECRET}", **shell) == "ok"

    assert do(f"context set other --endpoints {there} --user root") == "ok"
    assert "no terminal" in do("get k --context other", **shell)
    assert "no terminal" in do("get k --context other", QUORATE_PASSWORD=SECRET)
    assert "no terminal" in do("get k", QUORATE_CONTEXT="other", **shell)
    assert do("get k", QUORATE_CONTEXT="other", QUORATE_PASSWORD=SECRET) == "ok"
    assert "no terminal" in do(f"get k --endpoints {here} --user root", QUORATE_CONTEXT="other", QUORATE_PASSWORD=SECRET)
