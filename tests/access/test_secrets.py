"""Passwords stay out of `ps` and of errors, and may come from files of any editor."""

import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from local_cluster import free_base_port
from nodes import WITHIN_S, PatientConnection

SECRET = "sample/pass@word"
FROM_WINDOWS = f"\ufeff{SECRET}\r\n".encode()


def run(binary, line, given=b""):
    return subprocess.run([binary, *line.split()], input=given, capture_output=True, timeout=WITHIN_S, check=False)


@pytest.mark.parametrize("line", ["task list mail --redis", "get key --endpoints", "get key --rev", "status"])
def test_an_error_hides_the_password_of_a_url(binary, line):
    done = run(binary, f"{line} redis://default:{SECRET}@127.0.0.1:{free_base_port(1)}")
    assert done.returncode == 2 and b"***" in done.stderr and b"sample" not in done.stdout + done.stderr


def test_a_password_file_may_have_a_byte_order_mark(cluster):
    [node] = cluster.start(1, ["--bcrypt-cost", "4"])
    at, file = f"--endpoints=127.0.0.1:{node.port} --timeout={WITHIN_S}", cluster.directory / "password"
    assert run(cluster.binary, f"user add root --interactive=false {at}", FROM_WINDOWS).returncode == 0
    assert node.command("auth", "enable") and node.command("put", "a", "1", f"--user=root:{SECRET}")
    child = run(cluster.binary, f"lock --user=root:{SECRET} {at} name env")
    assert b"QUORATE_LOCK_KEY" in child.stdout and SECRET.encode() not in child.stdout
    for content, code in [(FROM_WINDOWS, 0), (b"wrong", 1), (b"\n", 2), (b"a\nb\n", 2), (SECRET.encode("utf-16"), 2)]:
        file.write_bytes(content)
        assert run(cluster.binary, f"get a --user=root --password-file={file} {at}").returncode == code, content


@pytest.mark.parametrize(
    ("flags", "variables"),
    [(["--requirepass", SECRET], {}), ([], {"QUORATE_REQUIREPASS": SECRET}), ([], {"QUORATE_REQUIREPASS_FILE": "password"})],
)
def test_the_redis_password_is_not_in_the_list_of_processes(cluster, flags, variables):
    port = free_base_port(1)
    (cluster.directory / "password").write_bytes(FROM_WINDOWS)
    server = cluster.prepare_program("redis", ["redis-server", *flags, "--bind", "127.0.0.1", "--port", str(port)], variables)
    server.executable, server.working_directory = cluster.binary, cluster.directory
    server.start()
    server.await_output("Ready to accept")
    process, log = server.process, server.log
    shown = Path(f"/proc/{process.pid}/cmdline").read_text()
    assert str(port) in shown and SECRET not in shown + log.read_text()
    assert shown.startswith("redis-server\0")
    assert Path(f"/proc/{process.pid}/comm").read_text().strip() == Path(cluster.binary).name[:15]
    with closing(PatientConnection(port)) as client:
        assert client.ask("DBSIZE").text.startswith("NOAUTH")
        client.ask("AUTH", SECRET)
        assert client.ask("DBSIZE") == 0
