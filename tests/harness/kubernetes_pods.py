"""Builds the image, and runs the pods of a StatefulSet from its files. It needs root.

This stands in for the controller, the scheduler and the kubelet. Each pod has a network namespace on a bridge without a way out.
Each container has its own mounts and process ids, a read-only root, and the pod's user. A hosts file has the Services' DNS names.
There are no cgroups, seccomp filters or network policies.
"""

from __future__ import annotations

import itertools
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import time
from base64 import b64decode
from contextlib import suppress
from pathlib import Path
from typing import Any

from clusters import Cluster
from kubernetes_api import ApiServer, run
from local_cluster import ROOT
from nodes import WITHIN_S
from servers import install_from_debian

DOCKER = ROOT / "deploy" / "docker"
ZONE = "topology.kubernetes.io/zone"


def buildah_program() -> str | None:
    if not shutil.which("buildah"):
        install_from_debian("buildah")
    return shutil.which("buildah")


def build_context(binary: str, folder: Path) -> Path:
    """Makes the folder that replaces the Dockerfile's stage `build`."""
    context = folder / "context"
    context.mkdir()
    run(DOCKER / "rootfs.sh", binary, context / "rootfs")
    return context


class Image:
    """The files and the configuration of the image that the Dockerfile makes of a binary."""

    def __init__(self, binary: str, folder: Path) -> None:
        context = build_context(binary, folder)
        buildah = [buildah_program(), "--root", folder / "store", "--runroot", folder / "run", "--storage-driver", "vfs"]
        run(*buildah, "build", "--pull-never", "--build-context", f"build={context}", "-t", "quorate", DOCKER)
        self.config = json.loads(run(*buildah, "inspect", "--type", "image", "quorate"))["OCIv1"]["config"]
        self.root = Path(run(*buildah, "mount", run(*buildah, "from", "--pull-never", "quorate").strip()).strip())
        (self.root / "etc" / "hosts").touch()


class StatefulSet:
    """The pods of the StatefulSet `quorate`, in three zones."""

    def __init__(self, cluster: Cluster, api: ApiServer, image: Image, namespace: str, is_ipv6: bool = False) -> None:
        self.cluster, self.api, self.image, self.namespace, self.is_ipv6 = cluster, api, image, namespace, is_ipv6
        self.pods: dict[int, Pod] = {}
        # It has the claims of the pods. The namespaces of a test share all other claims.
        self.folder = cluster.directory / f"namespace-{namespace}"
        self.folder.mkdir()
        self.numbers, self.hosts = itertools.count(1), self.folder / "hosts"
        self.hosts.touch(0o644)
        self.bridge = self._add_network("bridge")
        run("ip", "-n", self.bridge, "-batch", "-", input="link add name bridge0 up type bridge\n")
        self.outside, _ = self.attach()

    def get(self, path: str, group: str = "api/v1") -> Any:
        return self.api.call(f"/{group}/namespaces/{self.namespace}/{path}")

    def spec(self) -> Any:
        return self.get("statefulsets/quorate", "apis/apps/v1")["spec"]

    def attach(self) -> tuple[str, str]:
        """A new network namespace on the bridge, and its address."""
        number = next(self.numbers)
        network, address = self._add_network(str(number)), f"fd00::{number}" if self.is_ipv6 else f"10.244.0.{number}"
        link = f"link add name veth{number} up master bridge0 type veth peer name eth0 netns {network}"
        run("ip", "-n", self.bridge, *link.split())
        added = f"{address}/64 nodad" if self.is_ipv6 else f"{address}/24"
        run("ip", "-n", network, "-batch", "-", input=f"address add {added} dev eth0\nlink set eth0 up\nlink set lo up\n")
        return network, address

    def start_missing(self) -> None:
        """Starts the missing pods together, each with a new address, and waits until they are ready."""
        spec = self.spec()
        new = {ordinal: Pod(self, spec, ordinal) for ordinal in range(spec["replicas"]) if ordinal not in self.pods}
        self.pods |= new
        self.publish()
        deadline = time.monotonic() + WITHIN_S
        while waiting := [pod.name for pod in new.values() if not pod.advance()]:
            assert time.monotonic() < deadline, f"{waiting} are not ready"
            time.sleep(0.3)
        self.publish()

    def delete(self, ordinal: int) -> None:
        pod = self.pods.pop(ordinal)
        self.publish(pod)
        assert pod.process
        os.killpg(pod.process.pid, signal.SIGTERM)
        assert pod.process.wait(WITHIN_S) == 0

    def publish(self, *stopping: Pod) -> None:
        """Writes the names of the pods that the Services select."""
        lines = ["127.0.0.1 localhost"]
        for service, pod in itertools.product(self.get("services")["items"], [*self.pods.values(), *stopping]):
            name, spec = service["metadata"]["name"], service["spec"]
            is_listed = spec.get("publishNotReadyAddresses") or (pod.is_ready and pod not in stopping)
            if is_listed and spec["selector"].items() <= pod.labels.items():
                host = f"{pod.name}.{name}" if name == pod.subdomain else name
                # The short name stands in for the search domain of the pods' namespace.
                lines.append(f"{pod.address} {host}.{self.namespace}.svc.cluster.local {host}")
        # The containers have mounted this file, and must never find it empty.
        with self.hosts.open("r+") as file:
            file.write("\n".join(lines).ljust(4000, "\n"))

    def _add_network(self, suffix: str) -> str:
        name = f"quorate-{os.getpid()}-{self.namespace}-{suffix}"
        run("ip", "netns", "add", name)
        self.cluster.cleanup.callback(run, "ip", "netns", "delete", name)
        return name


class Pod:
    def __init__(self, owner: StatefulSet, spec: Any, ordinal: int) -> None:
        self.owner, self.name, self.subdomain = owner, f"quorate-{ordinal}", spec["serviceName"]
        self.network, self.address = owner.attach()
        self.process: subprocess.Popen[bytes] | None = None
        self.is_ready = False
        # The API server admits the pod, and copies the zone from its machine.
        machine = f"{owner.namespace}-{self.network}"
        owner.api.call("/api/v1/nodes", {"metadata": {"name": machine, "labels": {ZONE: "abc"[ordinal % 3]}}})
        template, claim = spec["template"], {"name": "data", "persistentVolumeClaim": {"claimName": f"data-{self.name}"}}
        wanted = {
            "metadata": template["metadata"] | {"name": self.name},
            "spec": template["spec"] | {"nodeName": machine, "volumes": [*template["spec"].get("volumes", []), claim]},
        }

        def admit() -> Any:
            return owner.api.call(f"/api/v1/namespaces/{owner.namespace}/pods?dryRun=All", wanted)

        owner.cluster.until("the pod has its zone", lambda: ZONE in admit()["metadata"]["labels"])
        admitted = admit()
        self.labels, self.spec = admitted["metadata"]["labels"], admitted["spec"]
        (self.main,) = self.spec["containers"]
        self.pending = [*self.spec.get("initContainers", []), self.main]
        self.volumes = {volume["name"]: self._fill(volume) for volume in self.spec["volumes"]}

    def advance(self) -> bool:
        """Starts the next container if it is due. Returns whether the pod has become ready."""
        code = self.process.poll() if self.process else 0
        if code is not None:
            assert code == 0 and self.pending, f"a container of {self.name} has ended with {code}"
            container = self.pending.pop(0)
            self.process = self.spawn(f"{self.owner.namespace}-{self.name}", self.command(container["command"], container))
        elif not self.pending and not self.is_ready:
            self.is_ready = all(self._passes(it) for it in ("readinessProbe", "startupProbe", "livenessProbe") if it in self.main)
        return self.is_ready

    def exec(self, line: str) -> str:
        """Runs a shell command as `kubectl exec` does."""
        return run(*self.command(["sh", "-ec", line], self.main))

    def spawn(self, log_name: str, command: list[str]) -> subprocess.Popen[bytes]:
        with (self.owner.cluster.directory / f"{log_name}.log").open("a") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

        def kill() -> None:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()

        self.owner.cluster.cleanup.callback(kill)
        return process

    def command(self, words: list[str], container: Any, network: str | None = None) -> list[str]:
        """The command that runs these words with a container's files and variables."""
        root, user = self.owner.image.root, self.spec["securityContext"] | container["securityContext"]
        steps: list[list[Any]] = [["mount", "-o", "bind,ro", root, root], ["mount", "--bind", self.owner.hosts, root / "etc/hosts"]]
        mounts = [(self.volumes[it["name"]], it["mountPath"], it.get("readOnly")) for it in container["volumeMounts"]]
        for source, path, is_read_only in [*mounts, ("/dev", "/dev", True), ("/proc", "/proc", False)]:
            (root / path[1:]).mkdir(parents=True, exist_ok=True)
            steps.append(["mount", "-o", "bind,ro" if is_read_only else "bind", source, root / path[1:]])
        chroot = [shutil.which("chroot"), f"--userspec={user['runAsUser']}:{user['runAsGroup']}", f"--groups={user['fsGroup']}"]
        steps.append(["exec", "env", "-i", *self.owner.image.config["Env"], *self._variables(container), *chroot, root, *words])
        script = "\n".join(shlex.join(map(str, step)) for step in steps)
        return ["ip", "netns", "exec", network or self.network, "unshare", "--pid", "--fork", "--mount-proc", "sh", "-ec", script]

    def _variables(self, container: Any) -> list[str]:
        fields = {"metadata.name": self.name, "metadata.namespace": self.owner.namespace}
        fields |= {f"metadata.labels['{name}']": value for name, value in self.labels.items()}
        values: dict[str, str] = {}
        for it in container.get("env", []):
            text = fields[it["valueFrom"]["fieldRef"]["fieldPath"]] if "valueFrom" in it else it["value"]
            values[it["name"]] = re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], text)
        return [f"{name}={value}" for name, value in values.items()]

    def _fill(self, volume: Any) -> Path:
        name = volume.get("persistentVolumeClaim", {}).get("claimName", f"{self.network}-{volume['name']}")
        folder, files = (self.owner.folder if volume["name"] == "data" else self.owner.cluster.directory) / name, {}
        # An existing volume keeps its owner, as on storage without support for `fsGroup`.
        if not folder.exists():
            folder.mkdir()
            os.chown(folder, 0, self.spec["securityContext"]["fsGroup"])
            folder.chmod(0o2770)
        if source := volume.get("secret"):
            files = {key: b64decode(text) for key, text in self.owner.get(f"secrets/{source['secretName']}")["data"].items()}
        elif source := volume.get("configMap"):
            files = {key: text.encode() for key, text in self.owner.get(f"configmaps/{source['name']}")["data"].items()}
        for key, content in files.items():
            (folder / key).write_bytes(content)
            (folder / key).chmod(source["defaultMode"])
        return folder

    def _passes(self, probe: str) -> bool:
        request, host = self.main[probe]["httpGet"], f"[{self.address}]" if self.owner.is_ipv6 else self.address
        port = next(it["containerPort"] for it in self.main["ports"] if it["name"] == request["port"])
        curl = ["curl", "-fg", "--noproxy", "*", "--max-time", "10", f"http://{host}:{port}{request['path']}"]
        with suppress(AssertionError):
            run("ip", "netns", "exec", self.owner.outside, *curl)
            return True
        return False
