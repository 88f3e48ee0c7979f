"""The way from the Kubernetes manifest of 20f12496 to the chart, and from volumes of root to the pods' user."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from kubernetes_api import CHART, helm, kubectl_program, run
from kubernetes_pods import Image, StatefulSet
from local_cluster import ROOT

pytestmark = pytest.mark.full

# A client of the Service. It prints the numbers of the acknowledged writes.
WRITER = """while [ ! -e /var/lib/quorate/stop ]; do
  number=$((number + 1))
  if quorate put load/$number x --endpoints quorate:2379 >/dev/null; then echo written $number; fi
  sleep 0.2
done"""


class Operator:
    """Runs kubectl, Helm and adopt.sh in a new namespace, which has the earlier manifest with some replacements."""

    def __init__(self, cluster, api, namespace, replacements):
        self.cluster, self.api, self.namespace = cluster, api, namespace
        path = f"{Path(kubectl_program()).parent}:{os.environ['PATH']}"
        self.options = {"cwd": cluster.directory, "env": {"PATH": path, "KUBECONFIG": api.kubeconfig, "HOME": cluster.directory}}
        self.values = cluster.directory / "quorate-values.yaml"
        manifest = run("git", "show", "20f12496:deploy/kubernetes/quorate.yaml", cwd=ROOT)
        for old, new in replacements.items():
            assert old in manifest
            manifest = manifest.replace(old, new)
        api.add_namespace(namespace)
        self.kubectl("create", "serviceaccount", "default")
        self.kubectl("apply", "-f", "-", input=manifest)

    def kubectl(self, *words, **options):
        return run("kubectl", "--namespace", self.namespace, *words, **self.options, **options)

    def adopt(self):
        """The exit code and the output of the script. Meanwhile this acts as the garbage collector, which orphans the pods."""
        command = [ROOT / "deploy/kubernetes/adopt.sh", self.namespace]
        script = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **self.options)
        self.cluster.cleanup.enter_context(script)
        self.cluster.cleanup.callback(script.kill)

        def has_ended():
            for it in self.api.call(f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets")["items"]:
                if it["metadata"].get("finalizers") == ["orphan"]:
                    self.kubectl("patch", "statefulset/quorate", "--type=merge", '--patch={"metadata": {"finalizers": null}}')
                    self.has_orphaned = True
            return script.poll() is not None

        self.has_orphaned = False
        self.cluster.until("adopt.sh has ended", has_ended)
        return script.returncode, script.stdout.read()

    def install(self, *words):
        words = "install", "quorate", CHART, "--namespace", self.namespace, "--take-ownership", "--force-conflicts", *words
        helm(*words, kubeconfig=str(self.api.kubeconfig))


def test_the_chart_adopts_a_cluster_of_the_earlier_manifest_while_it_serves(cluster, api, image, release_below):
    folder = cluster.directory / "earlier"
    folder.mkdir()
    cluster.cleanup.callback(shutil.rmtree, folder)
    earlier = Image(release_below(15), folder)
    kafka = '{name: QUORATE_KAFKA, value: "true"}\n            - {name: QUORATE_EVENT_LOOPS, value: "1"}'
    operator = Operator(cluster, api, "earlier", {'{name: QUORATE_KAFKA, value: "false"}': kafka})
    pods = StatefulSet(cluster, api, earlier, "earlier")
    pods.start_missing()
    for pod in pods.pods.values():
        api.call("/api/v1/namespaces/earlier/pods", {"metadata": {"name": pod.name, "labels": pod.labels}, "spec": pod.spec})

    def quorate(line, ordinal=0):
        return pods.pods[ordinal].exec(f"quorate {line} --timeout 60")

    def identity():
        listed = json.loads(quorate("member list --write-out json"))
        return listed["header"]["cluster_id"], sorted((it["ID"], it["peerURLs"], it["clientURLs"]) for it in listed["members"])

    def written():
        return re.findall(r"^written (\d+)$", (cluster.directory / "writer.log").read_text(), re.MULTILINE)

    def await_writes():
        wanted = len(written()) + 3
        cluster.until("the client goes on", lambda: len(written()) >= wanted)

    revision = json.loads(quorate("put greeting first --write-out json"))["header"]["revision"]
    quorate("put greeting second")
    cluster.until("Kafka is served", lambda: "made" in quorate("topic create orders --brokers localhost:9092 && echo made || true"))
    before, first = identity(), pods.pods[0]
    writer = first.spawn("writer", first.command(["sh", "-c", WRITER], first.main | {"env": []}, pods.outside))
    await_writes()

    with pytest.raises(AssertionError, match="first run deploy/kubernetes/adopt.sh earlier"):
        operator.install()
    code, said = operator.adopt()
    assert code == 0 and operator.has_orphaned, said
    values = operator.values.read_text()
    assert operator.adopt()[0] == 0 and operator.values.read_text() == values
    with pytest.raises(AssertionError, match="--values quorate-values.yaml"):
        operator.install()
    operator.install("--values", operator.values)

    spec = pods.spec()
    variables = {it["name"]: it.get("value") for it in spec["template"]["spec"]["containers"][0]["env"]}
    for name in "AUTO_COMPACTION_RETENTION", "QUOTA_BACKEND_BYTES", "KAFKA_QUOTA_BYTES":
        assert variables[f"QUORATE_{name}"] == "0"
    (claim,) = spec["volumeClaimTemplates"]
    assert (claim["metadata"]["name"], claim["spec"]["resources"]["requests"]["storage"]) == ("data", "10Gi")
    for pod in pods.pods.values():
        pod.labels = pods.get(f"pods/{pod.name}")["metadata"]["labels"]
        assert spec["selector"]["matchLabels"].items() <= pod.labels.items(), "the new StatefulSet adopts the pod"
    pods.publish()
    await_writes()

    pods.image = image
    for ordinal in reversed(range(3)):
        pods.delete(ordinal)
        operator.kubectl("delete", "pod", f"quorate-{ordinal}", "--force")
        pods.start_missing()
        await_writes()
    assert not any("joining" in log.read_text() for log in cluster.directory.glob("earlier-quorate-*.log")), "each pod has found its data"
    pods.delete(1)
    shutil.rmtree(pods.folder / "data-quorate-1")
    pods.start_missing()
    (first.volumes["data"] / "stop").touch()
    cluster.until("the client has stopped", lambda: writer.poll() is not None)

    assert identity() == before
    for ordinal in range(3):
        assert set(quorate("get load/ --prefix --keys-only", ordinal).split()) >= {f"load/{number}" for number in written()}
        assert quorate(f"get greeting --rev {revision}", ordinal).split() == ["greeting", "first"]
    assert "orders" in quorate("topic list --brokers localhost:9092")
    with pytest.raises(AssertionError, match="shortNames cannot change"):
        api.release("earlier", "shortNames=false")
    code, said = operator.adopt()
    assert code == 1 and "not from an earlier manifest" in said


@pytest.mark.parametrize(
    ("namespace", "old", "new", "named"),
    [
        ("path", "value: /var/lib/quorate/data", "value: /var/lib/quorate/other", "QUORATE_DATA_DIR"),
        ("tls", "http://0.0.0.0:2380", "https://0.0.0.0:2380", "QUORATE_LISTEN_PEER_URLS"),
        ("peers", "quorate-2.quorate-peers:2380", "db.example:2380", "QUORATE_INITIAL_CLUSTER"),
        ("flags", "[quorate, serve]", "[quorate, serve, --redis]", "--redis"),
        ("variable", "QUORATE_CONSUL, value", "RUST_LOG, value", "RUST_LOG"),
    ],
)
def test_a_changed_manifest_that_the_chart_cannot_keep_is_left_alone(cluster, api, namespace, old, new, named):
    operator = Operator(cluster, api, namespace, {old: new})
    code, said = operator.adopt()
    assert code == 1 and named in said and "nothing was changed" in said
    assert operator.kubectl("get", "statefulset/quorate") and not operator.values.exists()


def test_a_pod_with_a_volume_of_root_names_the_value_that_gives_it_the_volume(cluster, api, image):
    api.add_namespace("owners", "baseline")
    api.release("owners", "secure=false,replicas=1,initialMembers=1")
    pods = StatefulSet(cluster, api, image, "owners")
    pods.start_missing()
    pods.pods[0].exec("quorate put greeting hello --timeout 60")
    pods.delete(0)
    run("chown", "-R", "0:0", pods.folder / "data-quorate-0")
    with pytest.raises(AssertionError, match="has ended with 1"):
        pods.start_missing()
    (values,) = re.findall(r"--set (\w+=true)", (cluster.directory / "owners-quorate-0.log").read_text())
    api.release("owners", values)
    pods.pods.clear()
    pods.start_missing()
    assert pods.pods[0].exec("quorate get greeting --timeout 60").split() == ["greeting", "hello"]
