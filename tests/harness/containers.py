"""Runs the image with Docker Compose, Podman and runc. It needs root.

Podman runs in namespaces of its own, without a route to the host or a registry. It is rootless and asks for
no cgroups, so no container has a memory limit. crun refuses hosts with hybrid cgroups, even if told to use none.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any

from clusters import Cluster
from kubernetes_api import run
from kubernetes_pods import DOCKER, build_context
from local_cluster import conda_program
from nodes import WITHIN_S
from servers import install_from_debian

# The user and group `nobody`, which runs Podman.
USER_ID = 65534
PODMAN_SETTINGS = """
[containers]
default_ulimits = []
log_driver = "k8s-file"
seccomp_profile = "/mnt/podman-files/share/containers/seccomp.json"
[network]
network_backend = "netavark"
firewall_driver = "iptables"
network_config_dir = "/mnt/engine/networks"
default_rootless_network_cmd = "slirp4netns"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
runtime = "runc"
image_copy_tmp_dir = "/mnt/engine"
conmon_path = ["/mnt/podman-files/bin/conmon"]
helper_binaries_dir = ["/mnt/podman-files/bin", "/mnt/podman-files/lib/podman", "/mnt/podman-files/libexec/podman", "/mnt/dns-files/bin"]
"""
# The first process of the namespaces. It sets up what rootless Podman needs, and reaps the processes that Podman leaves behind.
INIT = """
for folder in /run /mnt /dev/net; do mount -t tmpfs -o mode=755 tmpfs $folder; done
{mounts}
install -d -o nobody -m 700 /run/user
echo nobody:1000000:65536 >/run/subordinate-ids
mount --bind /run/subordinate-ids /etc/subuid
mount --bind /run/subordinate-ids /etc/subgid
mknod -m 666 /dev/net/tun c 10 200
mount --make-rshared /
ip link set lo up
echo started
sleep infinity &
wait
"""


def podman_folders() -> dict[str, Path]:
    """The installations of Podman and of its name server."""
    # The runc of conda-forge executes a copy of itself, which does not find its libseccomp.
    if not all(map(shutil.which, ("iptables", "runc", "newuidmap"))):
        install_from_debian("iptables", "runc", "uidmap")
    podman = conda_program("podman", "podman", "5.8.2", searches_path=False)
    dns = conda_program("aardvark-dns", "aardvark-dns", "1.16.0", searches_path=False)
    return {"podman-files": Path(podman).parents[1], "dns-files": Path(dns).parents[1]}


def compose_program() -> str:
    return conda_program("docker-compose", "docker-compose", "5.5.1", searches_path=False)


class Engine:
    """Podman with Docker's API, and the images `quorate` and `quorate-kafka`. Its containers end with the cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.folder = cluster, cluster.directory / "engine"
        self.folder.mkdir()
        os.chown(self.folder, USER_ID, USER_ID)
        cluster.cleanup.callback(shutil.rmtree, self.folder)
        (self.folder / "containers.conf").write_text(PODMAN_SETTINGS)
        self.init_pid = self._create_namespaces()
        cluster.cleanup.callback(self._save_logs)
        build_context(cluster.binary, self.folder)
        build = ["build", "--pull=never", "--build-context", "build=/mnt/engine/context"]
        policy = ["--signature-policy", "/mnt/podman-files/etc/containers/policy.json"]
        self.podman(*build, *policy, "-t", "quorate", "/mnt/docker-files")
        self.podman(*build, *policy, "--target", "kafka", "-t", "quorate-kafka", "/mnt/docker-files")
        service = cluster.prepare_program("podman", self._podman("system", "service", "--time=0", "unix:///mnt/engine/api"))
        service.start()
        assert service.comes_up((self.folder / "api").exists)

    def podman(self, *words: object) -> str:
        return run(*self._podman(*words), timeout=WITHIN_S)

    def compose(self, files: list[Path], *words: object) -> str:
        """Runs Docker Compose without the developer's own engines and settings."""
        variables = {"DOCKER_HOST": "unix://api", "HOME": str(self.cluster.directory)}
        command = self.beside(compose_program(), *(f"--file={file}" for file in files), *words)
        return run(*command, env=variables, cwd=self.folder, stdin=subprocess.DEVNULL, timeout=WITHIN_S)

    def write_compose_file(self, name: str, content: Any) -> Path:
        file = self.cluster.directory / f"{name}.yaml"
        # JSON is YAML.
        file.write_text(json.dumps(content))
        return file

    def inspect(self, container: str) -> Any:
        return json.loads(self.podman("container", "inspect", container))[0]

    def await_health(self, containers: list[str]) -> None:
        self.cluster.until(f"{containers} are healthy", lambda: all(map(self.is_healthy, containers)))

    def is_healthy(self, container: str) -> bool:
        """Runs the container's health check. Podman's own timers for that need systemd."""
        return subprocess.run(self._podman("healthcheck", "run", container), capture_output=True, check=False).returncode == 0

    def ask(self, *words: object, expected: str = "", stdin: str = "") -> None:
        """Repeats a client of the published ports until it succeeds, and prints the expected line."""

        def succeeds() -> bool:
            # Only PATH is kept, so that no proxy or endpoint of the developer applies.
            options: dict[str, Any] = {"env": {"PATH": os.environ["PATH"]}, "input": stdin, "timeout": WITHIN_S}
            done = subprocess.run(self.beside(*words), capture_output=True, text=True, check=False, **options)
            if done.returncode == 0 and (not expected or expected in done.stdout.splitlines()):
                return True
            print(done)
            return False

        self.cluster.until(f"{words} succeeds", succeeds)

    def ask_inside(self, files: list[Path], service: str, *words: str) -> None:
        """Repeats `docker compose exec` until it succeeds."""

        def succeeds() -> bool:
            with suppress(AssertionError):
                self.compose(files, "exec", service, *words)
                return True
            return False

        self.cluster.until(f"{words} succeeds in {service}", succeeds)

    def beside(self, *words: object) -> list[str]:
        """The command that runs a program of the host in the network that has the published ports."""
        return ["nsenter", f"--target={self.init_pid}", "--net", *map(str, words)]

    def _save_logs(self) -> None:
        for name in self.podman("ps", "--all", "--format={{.Names}}").split():
            with (self.cluster.directory / f"{name}.log").open("w") as log:
                subprocess.run(self._podman("logs", name), stdout=log, stderr=log, check=False)

    def _podman(self, *words: object) -> list[str]:
        enter = f"nsenter --target={self.init_pid} --mount --net --pid --setuid={USER_ID} --setgid={USER_ID}"
        variables = """PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/mnt/engine XDG_RUNTIME_DIR=/run/user
            CONTAINERS_CONF=/mnt/engine/containers.conf PODMAN_IGNORE_CGROUPSV1_WARNING=1"""
        return [*f"{enter} env -i {variables} /mnt/podman-files/bin/podman".split(), *map(str, words)]

    def _create_namespaces(self) -> int:
        """Returns the id of their first process. When that process ends, the kernel ends all others and removes their mounts."""
        # Podman's user may not pass through the parents of these folders.
        folders = podman_folders() | {"engine": self.folder, "docker-files": DOCKER}
        mounts = [shlex.join(["mount", "--mkdir", "--bind", str(it), f"/mnt/{name}"]) for name, it in folders.items()]
        unshare = ["unshare", "--mount", "--net", "--pid", "--kill-child", "--mount-proc"]
        parent = self.cluster.prepare_program("namespaces", [*unshare, "sh", "-ec", INIT.format(mounts="\n".join(mounts))])
        parent.start()
        self.cluster.cleanup.callback(parent.kill)
        parent.await_output("started")
        return int(run("pgrep", "--parent", parent.process.pid))
