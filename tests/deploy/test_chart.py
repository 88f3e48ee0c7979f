"""The Helm chart, the plain manifest and the image. `kubernetes_pods` says what stands in for a kubelet."""

import json
import os
import re
import shutil
import tomllib
from base64 import b64decode
from pathlib import Path

import pytest
from consul_programs import dig
from kubernetes_api import CHART, helm, helm_program, run
from kubernetes_pods import StatefulSet
from local_cluster import ROOT

MANIFEST = ROOT / "deploy" / "kubernetes" / "quorate.yaml"
ALL_APIS = "redis=true,kafka=true,consul=true,dns=true"
# A client with a password. It prints the numbers of the acknowledged writes.
WRITER = """while [ ! -e /tmp/stop ]; do
  number=$((number + 1))
  if quorate put load/$number x >/dev/null; then echo written $number; fi
  sleep 0.2
done"""


def members(pods):
    return sorted(json.loads(pods.pods[0].exec("quorate member list --json --timeout 60")), key=lambda it: it["name"])


def client(pods, line, password=None):
    """The command of a client in another network namespace. It knows only the Service and its authority."""
    variables = {"ENDPOINTS": f"https://quorate.{pods.namespace}.svc.cluster.local:2379", "CACERT": "/etc/quorate/server/ca.crt"}
    variables |= {"USER": "root", "PASSWORD": password} if password else {}
    container = pods.pods[0].main | {"env": [{"name": f"QUORATE_{name}", "value": it} for name, it in variables.items()]}
    return pods.pods[0].command(["sh", "-c", line], container, pods.outside)


def test_the_chart_has_the_version_of_the_binary():
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert f"\nversion: {version}\nappVersion: {version}\n" in (CHART / "Chart.yaml").read_text()


@pytest.mark.parametrize(
    ("initial", "replicas", "voters", "bootstraps"),
    [(1, 1, 5, True), (1, 2, 1, True), (3, 9, 5, True), (1, 2, 5, False), (1, 3, 5, False), (3, 7, 7, False)],
)
def test_only_a_majority_of_the_voters_bootstraps_while_no_pod_answers(tmp_path, initial, replicas, voters, bootstraps):
    (tmp_path / "replicas").write_text(str(replicas))
    script = re.sub("/etc/quorate/chart|/var/lib/quorate", ".", (CHART / "files" / "prepare.sh").read_text())
    stubs = f"""quorate() {{ return 1; }}; sleep() {{ exit 0; }}
        INITIAL_MEMBERS={initial} VOTERS={voters} SCHEME=http PEER_DOMAIN=peers
        QUORATE_NAME=quorate-0 QUORATE_DATA_DIR=data QUORATE_CONFIG_FILE=member.yaml
    """
    run("sh", "-c", stubs + script, cwd=tmp_path)
    assert (tmp_path / "member.yaml").exists() == bootstraps


@pytest.mark.parametrize("file", ["record", "succession"])
def test_the_pod_of_a_standby_keeps_its_first_settings(tmp_path, file):
    (tmp_path / "data" / "standby").mkdir(parents=True)
    (tmp_path / "data" / "standby" / file).touch()
    (tmp_path / "replicas").write_text("1")
    (tmp_path / "member.yaml").write_text("first")
    script = re.sub("/etc/quorate/chart|/var/lib/quorate", ".", (CHART / "files" / "prepare.sh").read_text())
    stubs = """quorate() { return 1; }; sleep() { exit 1; }
        INITIAL_MEMBERS=1 VOTERS=5 SCHEME=http PEER_DOMAIN=peers
        QUORATE_NAME=quorate-0 QUORATE_DATA_DIR=data QUORATE_CONFIG_FILE=member.yaml
    """
    run("sh", "-c", stubs + script, cwd=tmp_path)
    assert (tmp_path / "member.yaml").read_text() == "first"


@pytest.mark.full
def test_the_chart_passes_lint_and_renders_the_manifest():
    standby = "standby.of=s3://backups/shop,standby.name=west,standby.delay=1h,standby.identitySecret=key"
    rendered = helm("template", CHART, "--set", standby)
    assert all(f"QUORATE_STANDBY_{it}, value" in rendered for it in ("OF", "DELAY", "IDENTITY"))
    for values in ALL_APIS, "secure=false", standby:
        helm("lint", "--strict", CHART, "--set", values)
    rendered = run(MANIFEST.with_name("render.sh"), env=os.environ | {"HELM": helm_program(), "KUBECONFIG": os.devnull})
    assert rendered == MANIFEST.read_text(), "write the output of deploy/kubernetes/render.sh to quorate.yaml"
    for values, refusal in {
        "replica=5": "replica",
        "memory=2G": "memory",
        "replicas=1": "lower initialMembers",
        "initialMembers=1": "raise initialMembers",
        "replicas=6": "need shards",
        "dns=true": "needs consul",
        "shortNames=true": "needs secure=false",
        "archive.url=/tmp/backups": "archive.claim",
        "standby.of=/tmp/backups,standby.name=west": "archive.claim",
        "standby.of=s3://backups/shop": "needs standby.name",
    }.items():
        with pytest.raises(AssertionError, match=f"(?s)Error.*{refusal}"):
            helm("template", CHART, "--set", values)


@pytest.mark.full
def test_an_upgrade_renews_only_a_deleted_certificate_and_refuses_harmful_values(api):
    def secrets():
        listed = api.call("/api/v1/namespaces/upgrades/secrets?labelSelector=app.kubernetes.io/name")["items"]
        return {it["metadata"]["name"]: it["data"] for it in listed}

    api.add_namespace("upgrades")
    api.release(
        "upgrades",
        "replicas=5,archive.url=s3://backups/shop,archive.credentialsSecret=s3,storage.className=fast,nodeSelector.disk=ssd,"
        "tolerations[0].operator=Exists,image.pullSecrets[0].name=pull,networkPolicy.clients[0].podSelector.matchLabels.app=shop",
    )
    for values, refusal in ("replicas=3", "drain and remove"), ("secure=false", "cannot change"):
        with pytest.raises(AssertionError, match=refusal):
            api.release("upgrades", values)
    before = secrets()
    api.call("/api/v1/namespaces/upgrades/secrets/quorate-server", method="DELETE")
    api.release("upgrades", "replicas=3,shrinkTo=3")
    assert [name for name, data in secrets().items() if data != before[name]] == ["quorate-server"]


@pytest.mark.full
def test_three_pods_start_grow_to_five_and_are_updated_under_load(cluster, api, image):
    assert image.config["User"] == "65532:65532" and (image.root / "var/lib/quorate").stat().st_uid == 65532
    api.add_namespace("shop")
    api.release("shop", f"{ALL_APIS},settings.bcrypt-cost=4,settings.event-loops=1,archive.url=/archive/shop,archive.claim=backups")
    pods = StatefulSet(cluster, api, image, "shop")
    pods.start_missing()
    with pytest.raises(AssertionError, match="user name is empty|--user"):
        run(*client(pods, "quorate get greeting --timeout 60"))
    password = b64decode(pods.get("secrets/quorate-password")["data"]["password"]).decode()
    first = pods.pods[0]
    writer = first.spawn("writer", client(pods, WRITER, password))
    assert "status: " in run("ip", "netns", "exec", pods.outside, dig(), f"@{first.address}", "-p", 8600, "+tries=20", "web.service.consul")

    first.exec("quorate topic create orders --brokers localhost:9092")

    def written():
        return re.findall(r"^written (\d+)$", (cluster.directory / "writer.log").read_text(), re.MULTILINE)

    def await_writes():
        wanted = len(written()) + 3
        cluster.until("the client goes on", lambda: len(written()) >= wanted)

    await_writes()
    template = pods.spec()["template"]
    api.release("shop", "replicas=5")
    assert pods.spec()["template"] == template, "growing restarts no pod"
    pods.start_missing()
    cluster.until("all vote in their zones", lambda: [it.get("zone") for it in members(pods) if not it["is_learner"]] == [*"abcab"])
    before = members(pods)

    api.release("shop", "memory=1Gi")
    for ordinal in reversed(range(5)):
        pods.delete(ordinal)
        if ordinal in (0, 4):
            shutil.rmtree(pods.folder / f"data-quorate-{ordinal}")
        pods.start_missing()
        await_writes()
    (first.volumes["tmp"] / "stop").touch()
    cluster.until("the client has stopped", lambda: writer.poll() is not None)
    assert members(pods) == before
    for pod in pods.pods.values():
        memory, *keys = pod.exec("echo $QUORATE_MEMORY; quorate get load/ --prefix --keys-only --timeout 60").split()
        assert memory == "768MiB" and set(keys) >= {f"load/{number}" for number in written()}
    assert not any("no flag has the name" in log.read_text() for log in cluster.directory.glob("*.log"))
    restore = "quorate backup restore /archive/shop --dry-run || true"
    cluster.until("the archive has a point", lambda: "has all writes" in pods.pods[0].exec(restore))


@pytest.mark.full
def test_pods_take_over_as_a_standby_and_others_restore_an_earlier_point(cluster, api, image):
    def install(namespace, values):
        api.add_namespace(namespace)
        api.release(namespace, f"redis=true,settings.bcrypt-cost=4,settings.event-loops=1,archive.claim=backups,{values}")
        pods = StatefulSet(cluster, api, image, namespace)
        pods.start_missing()
        return pods

    def await_output(pods, line, text):
        cluster.until(f"{line} prints {text}", lambda: all(text in it.exec(f"{line} || true") for it in pods.pods.values()))

    lone = "replicas=1,initialMembers=1,voters=1"
    east = install("east", f"{lone},archive.url=/archive/shop,settings.backup-interval=1s")
    password = b64decode(east.get("secrets/quorate-password")["data"]["password"]).decode()
    east.pods[0].exec("quorate put greeting first --timeout 60")
    west = install("west", "standby.of=/archive/shop,standby.name=west")
    await_output(west, "quorate get greeting --consistency s", "first")
    point = json.loads(west.pods[0].exec("quorate backup restore /archive/shop --dry-run --json"))["point"]
    east.pods[0].exec("quorate put greeting second --timeout 60")
    await_output(west, "quorate get greeting --consistency s", "second")

    restored = install("restored", f"{lone},standby.of=/archive/shop,standby.name=restored")
    restored.pods[0].exec(f"quorate standby promote /archive/shop --name restored --detach --point {point}")
    assert "first" in run(*client(restored, "quorate get greeting --timeout 60", password))

    west.delete(2)
    west.start_missing()
    west.pods[0].exec("quorate standby promote /archive/shop --name west --yes")
    await_output(west, "quorate get greeting", "second")
    await_output(east, "quorate status", "fenced")
    run(*client(west, "quorate put greeting third --timeout 60", password))
    west.delete(1)
    shutil.rmtree(west.folder / "data-quorate-1")
    api.release("west", "replicas=4")
    west.start_missing()
    await_output(west, "quorate get greeting --consistency s", "third")
    assert len(members(west)) == 4


@pytest.mark.full
def test_a_pod_beyond_the_voters_is_a_data_node(cluster, api, image):
    api.add_namespace("open")
    api.release("open", "secure=false,redis=true,initialMembers=1,voters=1,replicas=2")
    pods = StatefulSet(cluster, api, image, "open")
    pods.start_missing()
    assert [it.get("is_data_node", False) for it in members(pods)].count(True) == 1


@pytest.mark.full
def test_the_plain_manifest_runs_with_only_ipv6_and_survives_a_stop_of_all_pods(cluster, api, image):
    if not Path("/proc/net/if_inet6").exists():
        pytest.skip("there is no IPv6")
    api.add_namespace("plain")
    path = f"{image.root}/usr/local/bin:{os.environ['PATH']}"
    run(MANIFEST.with_name("certificates.sh"), "plain", cwd=cluster.directory, env={"PATH": path})
    for folder in cluster.directory.glob("secrets/*"):
        files = {file.name: file.read_text() for file in folder.iterdir()}
        api.call("/api/v1/namespaces/plain/secrets", {"metadata": {"name": f"quorate-{folder.name}"}, "stringData": files})
    for document in MANIFEST.read_text().split("\n---\n")[1:]:
        version, kind = re.search(r"apiVersion: (.*)\nkind: (.*)", document).groups()
        group, plural = "api" if version == "v1" else "apis", re.sub("y$", "ie", kind.lower()) + "s"
        api.call(f"/{group}/{version}/namespaces/plain/{plural}?fieldValidation=Strict", document)
    pods = StatefulSet(cluster, api, image, "plain", is_ipv6=True)
    pods.start_missing()
    for ordinal in range(3):
        pods.delete(ordinal)
    pods.start_missing()
    password = (cluster.directory / "secrets/password/password").read_text()
    assert "true" in run(*client(pods, "quorate auth status --timeout 60", password))
