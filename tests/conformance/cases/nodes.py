"""Nodes that are started with the flags, variables and files that people have for etcd."""

import socket
import time

from catalogue import case
from programs import LISTED_WITHIN_S, Node


def tried(s, what, words=None, variables=(), changed=None, file=None):
    """Starts a node with the usual flags and some changes, and notes what it is then. A file takes the place of all flags."""
    with Node(s) as node:
        usual = node.usual() | {key: value.format(client=node.client, peer=node.peer) for key, value in (changed or {}).items()}
        line = [f"--{key}={value}" for key, value in usual.items()] + list(words or [])
        if file is not None:
            path = node.directory / "etcd.yaml"
            lines = "".join(f"{key}: {value}\n" for key, value in usual.items())
            path.write_text(file.format(usual=lines, client=node.client, peer=node.peer))
            line = [f"--config-file={path}"]
        serves = node.start(line, variables)
        s.note(f"{what}: {'serves as ' + node.member() if serves else 'does not start'}")


@case
def flags_as_go_reads_them(s):
    for words in (
        ["-snapshot-count", "0x100"], ["--name=first", "-name", "last"], ["--auto-tls=f"], ["--pre-vote=T"],
        ["--quota-backend-bytes=-1"], ["--quota-backend-bytes", "8_589_934_592"], ["--heartbeat-interval=50"],
        ["--election-timeout=3000"], ["--cert-file="], ["--max-txn-ops=200", "--max-request-bytes=2000000"],
        ["--auto-compaction-mode=revision", "--auto-compaction-retention=1000"], ["--auto-compaction-retention=1h30m"],
        ["--log-level=warn", "--logger=zap", "--log-outputs=stderr"], ["--enable-pprof"],
        ["--experimental-initial-corrupt-check", "--experimental-corrupt-check-time=5m"],
        ["--experimental-watch-progress-notify-interval=5s"],
        # What is wrong.
        ["--heartbeat-interval=x"], ["--snapshot-count=1.5"], ["--no-such-flag"], ["--pre-vote=maybe"], ["word"],
        ["--heartbeat-interval=2000"], ["--election-timeout=60000"],
    ):
        tried(s, " ".join(words), words)


@case
def lists_and_addresses(s):
    for changed in (
        {"listen-client-urls": "http://{client},", "advertise-client-urls": " http://{client}"},
        {"advertise-client-urls": "http://0.0.0.0:2379"},
        {"advertise-client-urls": "http://{client}/"},
        {"initial-cluster": "n1=http://{peer},"},
        # What is wrong.
        {"listen-client-urls": "{client}"},
        {"initial-cluster": "n2=http://{peer}"},
        {"initial-advertise-peer-urls": "http://127.0.0.1:1"},
        {"initial-cluster-state": "other"},
    ):
        tried(s, " ".join(f"{key}={value}" for key, value in changed.items()), changed=changed)


@case
def variables(s):
    for name, value in (
        ("ETCD_SNAPSHOT_COUNT", "5000"), ("ETCD_PRE_VOTE", "1"), ("ETCD_CERT_FILE", ""),
        ("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "1h"), ("ETCD_NO_SUCH_FLAG", "1"), ("ETCD_HEARTBEAT_INTERVAL", "x"),
    ):
        tried(s, f"{name}={value}", variables={name: value}.items())


@case
def yaml_files(s):
    for what, file in (
        ("as it is", "{usual}"),
        ("a byte order mark, and a document's beginning", "\ufeff---\n{usual}"),
        ("times in nanoseconds", "{usual}grpc-keepalive-timeout: 40000000000\n"),
        ("empty sections and values", "{usual}client-transport-security:\npeer-transport-security:\nwal-dir:\n"),
        ("words for switches", "{usual}pre-vote: yes\nclient-transport-security:\n  auto-tls: no\n"),
        ("a key that is there twice", "name: first\n{usual}"),
        ("a list of outputs", "{usual}log-outputs: [stderr]\nlogger: zap\n"),
        ("keys that are gone or unknown", "{usual}log-package-levels: etcdmain=DEBUG\ncolour: red\n"),
        ("a number in quotes", "{usual}auto-compaction-retention: \"1\"\n"),
        # What is wrong.
        ("a list that does not end", "{usual}log-outputs: [\n"),
        ("a word for a number", "{usual}heartbeat-interval: soon\n"),
    ):
        tried(s, what, file=file)


@case
def started_again_with_other_initial_flags(s):
    with Node(s) as node:
        s.note(f"serves: {node.start()}")
        node.ask("kv/put", key="YQ==", value="MQ==")
        before = node.ask("cluster/member/list")
        usual = node.usual()
        for changed in (
            {"initial-cluster-token": "other"}, {"initial-cluster-state": "existing"},
            {"initial-cluster": f"n1=http://{node.peer},n2=http://127.0.0.1:1"}, {"initial-cluster": "n9=http://127.0.0.1:1"},
            {"name": "other"},
        ):
            node.stop()
            serves = node.start([f"--{key}={value}" for key, value in (usual | changed).items()])
            s.note(f"{list(changed)}: {'serves as ' + node.member(changed.get('name')) if serves else 'does not start'}")
            if serves:
                after = node.ask("cluster/member/list")
                is_same = before["members"][0]["ID"] == after["members"][0]["ID"]
                s.note(f"the same member: {is_same}; its data: {node.ask('kv/range', key='YQ==')['kvs'][0]['value']}")


@case
def lines_of_the_log_that_harnesses_wait_for(s):
    with Node(s) as node:
        s.note(f"serves: {node.start()}")
        deadline = time.monotonic() + LISTED_WITHIN_S
        for words in ("ready to serve client requests", "serving client traffic insecurely"):
            while words not in node.log() and time.monotonic() < deadline:
                time.sleep(0.02)
            s.note(f"{words}: {words in node.log()}")


@case
def the_service_manager_is_told(s):
    with Node(s) as node, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        path = node.directory / "notify"
        manager.bind(str(path))
        manager.settimeout(20)
        s.note(f"serves: {node.start(variables={'NOTIFY_SOCKET': str(path)}.items())}")
        s.note(f"said: {'READY=1' in manager.recv(1000).decode().splitlines()}")
