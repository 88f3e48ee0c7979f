"""Consul's stock clients, with only the address changed. The programs in Python and Go check their own results."""

import json
import subprocess
from contextlib import closing
from functools import partial

import pytest
from clusters import Cluster
from consul_programs import HERE, consul_program, go_clients, python_clients, spring_application
from deployments import consul_command, environment, fetch, start_instance, start_traefik
from kafka_programs import JAVA_OPTIONS, required
from local_cluster import free_base_port, prometheus_program
from nodes import WITHIN_S
from registries import LOOPBACK_PROBES, PASSING, launch


@pytest.fixture(scope="module")
def agent(binary, start_registry, tmp_path_factory):
    """The only node. The tests share it, each with its own keys and services."""
    with closing(Cluster(binary, tmp_path_factory.mktemp("nodes"))) as cluster:
        yield start_registry(cluster, 1, LOOPBACK_PROBES)[0]


def test_consul_kv(agent):
    kv = partial(consul_command, agent, "kv")
    kv("put", "-flags=42", "cli/a", "one")
    kv("put", "cli/b/c", "-", text="two")
    assert kv("get", "cli/a") == "one"
    assert kv("get", "-recurse", "cli/").split() == ["cli/a:one", "cli/b/c:two"]
    assert kv("get", "-keys", "cli/").split() == ["cli/a", "cli/b/"]
    details = dict(line.split() for line in kv("get", "-detailed", "cli/a").splitlines())
    assert details["Flags"] == "42"
    for code in (0, 1):
        kv("put", "-cas", f"-modify-index={details['ModifyIndex']}", "cli/a", "three", code=code)
    exported = kv("export", "cli/")
    kv("delete", "-recurse", "cli/")
    assert "No key exists" in kv("get", "cli/a", code=1)
    kv("import", "-", text=exported)
    assert kv("export", "cli/") == exported


def test_consul_services_and_catalog(agent, tmp_path):
    consul = partial(consul_command, agent)
    consul("services", "register", "-name=cli", "-id=cli-1", "-address=127.0.0.1", "-port=1", "-tag=blue", "-meta=version=2")
    file = tmp_path / "service.json"
    file.write_text(json.dumps({"service": {"name": "filed", "address": "127.0.0.1", "port": 2, "check": {"ttl": "10m"}}}))
    consul("services", "register", str(file))
    listed = [line.split() for line in consul("catalog", "services", "-tags").splitlines()]
    assert ["cli", "blue"] in listed and ["filed"] in listed
    assert consul("catalog", "datacenters") == "dc1"
    assert "dc1" in consul("catalog", "nodes", "-detailed")
    assert len(consul("catalog", "nodes", "-service=cli").splitlines()) == 2
    assert "alive" in consul("members")
    consul("maint", "-enable", "-service=cli-1", "-reason=upgrade")
    assert "upgrade" in consul("maint")
    consul("services", "deregister", "-id=cli-1")
    consul("services", "deregister", str(file))
    assert not {"cli", "filed"} & set(consul("catalog", "services").split())


@pytest.mark.parametrize("holders", [1, 2])
def test_consul_lock(agent, holders):
    lock = partial(consul_command, agent, "lock", f"-n={holders}", "-child-exit-code")
    assert lock(f"cli-lock-{holders}", "echo $CONSUL_LOCK_HELD") == "true"
    lock(f"cli-lock-{holders}", "exit 7", code=2)
    assert agent.call("GET", f"kv/cli-lock-{holders}?recurse").status == 404


def test_consul_watch(agent, cluster):
    def watch(name, *options):
        launch(cluster, name, [consul_program(), "watch", *options, "cat"], env=environment(agent))
        log = cluster.directory / f"{name}.log"
        cluster.until(f"the watch of {name} has a result", lambda: log.stat().st_size > 0)
        return log

    key, service = watch("key", "-type=key", "-key=watched"), watch("service", "-type=service", "-service=watched")
    agent.put("kv/watched", b"new")
    agent.register("watched", "watched-1")
    cluster.until("the handlers get the changes", lambda: "bmV3" in key.read_text() and "watched-1" in service.read_text())
    for options in (["-type=nodes"], ["-type=services"], ["-type=checks"], ["-type=keyprefix", "-prefix=watched"]):
        assert json.loads(consul_command(agent, "watch", *options))


def test_py_consul(agent):
    command = [python_clients(), HERE / "applications/py_consul_app.py", str(agent.port)]
    without_address = {name: value for name, value in environment(agent).items() if name != "CONSUL_HTTP_ADDR"}
    subprocess.run(command, env=without_address, timeout=WITHIN_S, check=True)


@pytest.mark.full
@pytest.mark.parametrize("scenario", ["keys", "services", "lock", "semaphore", "watches"])
def test_go(agent, scenario):
    subprocess.run([go_clients() / "recipes", scenario], env=environment(agent), timeout=WITHIN_S, check=True)


@pytest.mark.full
def test_spring_cloud_consul(agent, cluster):
    backend, port = start_instance(cluster, "backend-1"), free_base_port(1)
    agent.register("backend", backend.name, backend.port)
    # Spring has the registry probe the name of the host's first outer interface. With no such interface and no other name in
    # the JVM's hosts file, that name is `localhost`.
    hosts = cluster.directory / "hosts"
    hosts.write_text("127.0.0.1 localhost\n")
    settings = {
        "spring.cloud.inetutils.ignored-interfaces": ".*",
        "server.address": "127.0.0.1",
        "server.port": port,
        "spring.application.name": "greeter",
        "spring.cloud.consul.host": "127.0.0.1",
        "spring.cloud.consul.port": agent.port,
    }
    java = [required("java"), *JAVA_OPTIONS, f"-Djdk.net.hosts.file={hosts}", "-cp", spring_application(), "greeter.Greeter"]
    application = launch(cluster, "spring", [*java, *(f"--{name}={value}" for name, value in settings.items())])
    cluster.until("the application passes its probe", lambda: application.poll() is not None or bool(agent.passing("greeter")))
    (entry,) = agent.get("catalog/service/greeter")
    assert (entry["ServiceAddress"], entry["ServicePort"]) == ("localhost", port)
    assert {"greeter", "backend"} <= set(json.loads(fetch(port, "/services")))
    assert fetch(port, "/greeting") == "hello from backend-1"
    application.terminate()
    application.wait(WITHIN_S)
    assert agent.get("catalog/service/greeter") == []
    assert " ERROR " not in (cluster.directory / "spring.log").read_text()


@pytest.mark.full
def test_prometheus(agent, cluster):
    port, settings = free_base_port(1), cluster.directory / "prometheus.yml"
    # The tag keeps Prometheus away from the services of other tests, whose ports are made up.
    discovery = {"server": agent.address, "tags": ["scraped"], "refresh_interval": "1s"}
    job = {"job_name": "all", "scrape_interval": "1s", "consul_sd_configs": [discovery]}
    settings.write_text(json.dumps({"scrape_configs": [job]}))
    first, second = (start_instance(cluster, name) for name in ("scraped-1", "scraped-2"))
    agent.register("scraped", first.name, first.port, Tags=["scraped"], Meta={"version": "2"})
    flags = [f"--config.file={settings}", f"--web.listen-address=127.0.0.1:{port}"]
    launch(cluster, "prometheus", [prometheus_program(), *flags], cwd=cluster.directory)

    def scraped():
        targets = json.loads(fetch(port, "/api/v1/targets") or "{}").get("data", {}).get("activeTargets", [])
        labels = [target["discoveredLabels"] for target in targets if target["health"] == "up"]
        return {found["__meta_consul_service_id"]: found.get("__meta_consul_service_metadata_version") for found in labels}

    cluster.until("the first instance is scraped", lambda: scraped() == {first.name: "2"})
    agent.register("scraped", second.name, second.port, Tags=["scraped"])
    cluster.until("both are scraped", lambda: len(scraped()) == 2)
    # Prometheus ignores a result whose index has not changed, and here the newest instance goes.
    agent.put(f"agent/service/deregister/{second.name}")
    cluster.until("the second is dropped", lambda: list(scraped()) == [first.name])
    agent.put(f"agent/service/deregister/{first.name}")
    cluster.until("the first is dropped", lambda: not scraped())
    assert "level=error" not in (cluster.directory / "prometheus.log").read_text()


@pytest.mark.full
@pytest.mark.parametrize("options", [(), ("watch=true",)], ids=["polling", "watching"])
def test_traefik(agent, cluster, options):
    first, second = (start_instance(cluster, name) for name in ("routed-1", "routed-2"))
    agent.register("routed", first.name, first.port, Check=PASSING)
    port = start_traefik(cluster, agent, *options)

    def answering():
        return {fetch(port, host="routed") for _ in range(4)}

    cluster.until("the first instance gets requests", lambda: answering() == {first.name})
    agent.register("routed", second.name, second.port, Check=PASSING)
    cluster.until("both get requests", lambda: answering() == {first.name, second.name})
    agent.put(f"agent/service/maintenance/{first.name}?enable=true")
    cluster.until("only the second gets requests", lambda: answering() == {second.name})
    for instance in (first, second):
        agent.put(f"agent/service/deregister/{instance.name}")
