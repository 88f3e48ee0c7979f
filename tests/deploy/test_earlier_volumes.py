"""The image's user meets data that root has written. The nodes run in the image's files, without a container runtime."""

import os
import re
import subprocess
from contextlib import closing, suppress

import pytest
from clusters import node_ports
from kubernetes_api import run
from local_cluster import ROOT
from nodes import WITHIN_S
from wire import Connection

ROOT_USER, IMAGE_USER = "0:0", "65532:65532"
VOLUME = "/var/lib/quorate"


class Container:
    """One node at a time, with the Redis API."""

    def __init__(self, cluster, root):
        self.cluster, self.root, (self.port,) = cluster, root, node_ports(1)
        for volume in VOLUME, "/data", "/wal":
            (root / volume[1:]).mkdir(parents=True)
        (root / "usr/local/bin/redis-server").symlink_to("quorate")

    def command(self, user, line):
        mounts = 'mount --rbind /dev "$0/dev" && mount --rbind /proc "$0/proc" && exec chroot "$@"'
        script = f"umask 022; PATH=/usr/local/bin:/bin; {line}"
        return ["unshare", "--mount", "sh", "-c", mounts, self.root, f"--userspec={user}", self.root, "/bin/sh", "-c", script]

    def ask(self, user, line, *words):
        """Starts a node, sends it a command, and kills it."""
        replies = []

        def has_replied():
            assert node.process.poll() is None
            with suppress(OSError), closing(Connection(self.port + 2, WITHIN_S)) as connection:
                replies.append(connection.ask(*words) if isinstance(connection.ask("DBSIZE"), int) else None)
            return any(replies)

        node = self.cluster.prepare_program("node", self.command(user, f"exec {line}"))
        node.start()
        self.cluster.until("the node replies", has_replied)
        node.kill()
        return replies[-1]

    def advice(self, line):
        """The command that the image's user is told to run."""
        before = self.files()
        done = self.cluster.prepare_program("node", self.command(IMAGE_USER, f"exec {line}")).try_start()
        assert done.returncode == 1 and self.files() == before, done.stderr
        return "".join(re.findall(r"start the node again: (.*)", done.stdout + done.stderr)[-1:])

    def files(self):
        return {path: path.lstat().st_mtime_ns for path in self.root.rglob("*")}

    def serve(self, data_dir=VOLUME):
        urls = f"--listen-client-urls http://127.0.0.1:{self.port} --listen-peer-urls http://127.0.0.1:{self.port + 1}"
        return f"quorate serve --data-dir {data_dir} {urls} --redis --redis-shards 1 --redis-port-offset 2"


@pytest.fixture
def container(cluster):
    if os.geteuid() or subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
        pytest.skip("running as the image's user needs root")
    root = cluster.directory / "rootfs"
    run(ROOT / "deploy/docker/rootfs.sh", cluster.binary, root)
    for name in "dev", "proc":
        (root / name).mkdir()
    return Container(cluster, root)


@pytest.mark.full
@pytest.mark.parametrize("kind", ["volume", "wal-dir", "redis-server"])
def test_a_node_names_the_command_that_gives_it_the_data_of_root(container, kind):
    line, expected = {
        "volume": (container.serve(), f"chown -R {IMAGE_USER} {VOLUME}"),
        "wal-dir": (f"{container.serve()} --wal-dir /wal", rf"chown -R {IMAGE_USER} {VOLUME}( /wal/\w+)+ && chown {IMAGE_USER} /wal"),
        "redis-server": (
            f"redis-server --dir /data --bind 127.0.0.1 --port {container.port + 2}",
            f"chown -R {IMAGE_USER} /data/redis.quorate && chown {IMAGE_USER} /data /data/quorate.sock",
        ),
    }[kind]
    container.ask(ROOT_USER, line, "SET", "greeting", "hello")
    advice = container.advice(line)
    assert re.fullmatch(expected, advice)
    run(*container.command(ROOT_USER, advice))
    assert container.ask(IMAGE_USER, line, "GET", "greeting") == b"hello"


@pytest.mark.full
def test_only_the_files_that_a_node_must_write_are_refused(container):
    line, volume = container.serve(), container.root / VOLUME[1:]
    assert container.advice(container.serve("/usr")) == "", "a wrong path is not given away"
    container.ask(ROOT_USER, line, "SET", "greeting", "hello")
    # Kubernetes does this for `fsGroup`.
    run("chgrp", "-R", "65532", volume)
    run("chmod", "-R", "g+rwX", volume)
    (volume / "lost+found").mkdir(0o700)
    (volume / "allow-backup").touch(0o644)
    assert container.ask(IMAGE_USER, line, "GET", "greeting") == b"hello"
    # A return to the earlier image leaves single files of root.
    file = next(path for path in (volume / "engine").rglob("*") if path.is_file())
    os.chown(file, 0, 0)
    assert container.advice(line) == f"chown -R {IMAGE_USER} {VOLUME}"
