"""`quorate config check`, and the tables of settings beside the lists of a real Redis, Valkey and etcd."""

import json
import re
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from local_cluster import ROOT, etcd_binaries, free_base_port
from restoring import run
from servers import redis_8, running, valkey
from wire import Connection

# CONFIG GET tells none of these.
REDIS_DIRECTIVES = {"include", "loadmodule", "rename-command", "sentinel", "user"}
# Earlier versions had these, except the last, which only earlier releases of Quorate took.
REDIS_GONE = """events-per-io-thread gopher-enabled io-threads-do-reads list-max-ziplist-entries list-max-ziplist-value
    lua-replicate-commands tcp-keepalive-probes"""
# etcd 3.5.1 has none of these. Some are from before it, and the others from later versions up to 3.7. Only Quorate took the last.
ETCD_OTHER_VERSIONS = """compact-hash-check-enabled compact-hash-check-time compaction-sleep-interval debug discovery-cacert
    discovery-cert discovery-dial-timeout discovery-endpoints discovery-insecure-skip-tls-verify discovery-insecure-transport
    discovery-keepalive-time discovery-keepalive-timeout discovery-key discovery-password discovery-request-timeout discovery-token
    discovery-user distributed-tracing-sampling-rate downgrade-check-time experimental-enable-lease-checkpoint-persist
    experimental-set-member-localaddr experimental-stop-grpc-service-on-defrag feature-gates listen-client-http-urls log-format
    log-package-levels max-concurrent-streams max-learners memory-mlock snapshot-catchup-entries tls-max-version tls-min-version
    warning-unary-request-duration disable-log-sampling"""


def names_in(table):
    lines = (ROOT / "crates" / table).read_text().splitlines()
    names = [word.partition("=")[0] for line in lines if line.startswith(" ") for word in line.split()]
    assert len(names) == len(set(names))
    return set(names)


def check(cluster, *words, code=0):
    told = json.loads(run(cluster, "config", "check", "--json", *words, code=code).stdout)
    assert told["is_accepted"] == (code == 0)
    return told


def verdicts(told):
    return {it["name"]: (it["line"], it["verdict"]) for it in told["settings"]}


def write(cluster, name, text):
    (cluster.directory / name).write_text(text)
    return cluster.directory / name


def test_the_table_has_each_setting_of_redis_and_valkey_and_no_other(cluster):
    ours, theirs = names_in("redis/api/src/settings/redis.txt"), set()
    for server in valkey, redis_8:
        port, directory = free_base_port(1), cluster.directory / server.__name__
        directory.mkdir()
        with running(server(port, directory), port, directory / "log"), closing(Connection(port)) as peer:
            # A hidden setting is told only by its name.
            theirs |= {name.decode() for name in peer.ask("CONFIG", "GET", "*", *ours)[::2]}
    assert theirs - ours == set()
    assert ours - theirs == REDIS_DIRECTIVES | set(REDIS_GONE.split())


def test_the_table_has_each_flag_of_etcd_and_no_other():
    def etcd(*words):
        done = subprocess.run([etcd_binaries() / "etcd", *words], capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    ours = {name for name in names_in("cli/src/serve/etcd.txt") if "." not in name}
    listed = set(re.findall(r"^  --([a-z0-9-]+)", etcd("--help"), re.MULTILINE))
    theirs = {name if name in ours else name.removeprefix("experimental-") for name in listed}
    assert len(theirs) > 80 and theirs - ours == set()
    # The help leaves some flags out. With the second flag, etcd stops before it starts a server.
    undefined = {name for name in ours - theirs if f"not defined: -{name}\n" in etcd(f"--{name}=0", "--no-such-flag")}
    assert undefined == set(ETCD_OTHER_VERSIONS.split())


def test_the_file_that_comes_with_redis_is_accepted(cluster):
    told = check(cluster, Path(redis_8(1, cluster.directory)[0]).parents[1] / "etc" / "redis.conf")
    assert told["kind"] == "redis" and len(told["settings"]) > 60


def test_all_faults_of_a_redis_conf_are_listed_with_their_lines_and_without_values(cluster):
    more = write(cluster, "more.conf", "\nlocale-collate secret\n")
    file = write(cluster, "a.conf", f"# Mine\nmaxmemory 1gb\nhz 20\nrequirepas secret\ninclude {more}\ndatabases 999\nport secret\n")
    told = check(cluster, file, "--", "--databases", 64, "--replicaof", "secret", 1, code=1)
    found = verdicts(told)
    assert [found[name] for name in ("maxmemory", "hz", "--databases")] == [(2, "honoured"), (3, "harmless"), (None, "honoured")]
    refused = [(it["file"], it["line"]) for it in told["settings"] if it["verdict"] == "refused"]
    assert refused == [(str(file), 4), (str(more), 2), (str(file), 7), (None, None)]
    assert "secret" not in json.dumps(told)
    assert f"refused   {more}, line 2: locale-collate: " in run(cluster, "config", "check", file, code=1).stdout
    for text, line in ("port 1\ntls-port 2\n", 2), ("user a on\n\nuser b +nothing >secret\n", 3), ("hz 1\nsave '\n", 2):
        error = check(cluster, write(cluster, "b.conf", text), code=1)["error"]
        assert f"b.conf, line {line}: " in error and "secret" not in error


def test_a_check_of_etcds_settings_reads_variables_only_on_request_and_touches_nothing(cluster, monkeypatch):
    text = f"name: n1\ndata-dir: {cluster.directory}/data\nsocket-options:\n  reuse-port: true\nfeature-gates: LeaseCheckpoint=true\n"
    text += "strict-reconfig-check: false\n"
    file = write(cluster, "config", text)
    monkeypatch.setenv("ETCD_PROXY", "on")
    monkeypatch.setenv("ETCD_DISCOVERY_CONFIG", "no setting")
    found = verdicts(check(cluster, file))
    assert [found["name"], found["socket-options.reuse-port"]] == [(1, "honoured"), (4, "harmless")]
    found = verdicts(check(cluster, file, "--variables", code=1))
    assert [name for name, (_, verdict) in found.items() if verdict == "refused"] == ["ETCD_PROXY"]
    file.write_text(text + "discovery-config:\n  client:\n    endpoints: [a]\n    password: secret\n")
    told = check(cluster, file, code=1)
    assert verdicts(told)["discovery-config.client.endpoints"] == (9, "refused") and "secret" not in json.dumps(told)
    file.write_text(text + "listen-peer-urls: nowhere\n")
    assert "config, line 7: --listen-peer-urls" in check(cluster, file, code=1)["error"]
    assert not (cluster.directory / "data").exists()


def test_an_unknown_key_of_yaml_is_refused_if_it_may_be_meant_as_a_setting(cluster):
    harmless = "colour: red\nlabels:\n  owner: ops\nx-tls: &tls\n  client-cert-auth: true\n"
    assert len(check(cluster, write(cluster, "etcd.yaml", harmless))["warnings"]) == 3
    for text, name, line in (
        ("client-transport-securty:\n  client-cert-auth: true", "client-transport-securty", 6),
        ("etcd:\n  member:\n    data_dir: /data", "etcd", 6),
        ("client-transport-security:\n  verify-clients: true", "client-transport-security.verify-clients", 7),
        ("peer-transport-security:\n  <<: *tls", "peer-transport-security.<<", 7),
        ("allowed-cn: peer", "allowed-cn", 6),
    ):
        found = verdicts(check(cluster, write(cluster, "etcd.yaml", harmless + text), code=1))
        assert {it: at for it, (at, verdict) in found.items() if verdict == "refused"} == {name: line}
    assert "did you mean" in check(cluster, write(cluster, "etcd.yaml", "client-cert-auht: true"), code=1)["error"]


def test_properties_are_checked_as_at_a_start(cluster, monkeypatch):
    monkeypatch.setenv("KAFKA_LISTENERS", "SSL://unusable")
    file = write(cluster, "broker.conf", "# Mine\nnum.partitions=3\n")
    assert [check(cluster, file)[it] for it in ("kind", "warnings")] == ["kafka", []]
    assert "KAFKA_LISTENERS" in json.dumps(check(cluster, file, "--variables", code=1))
    unused = write(cluster, "client.properties", "ssl.keystore.location=/nowhere\nssl.truststore.certificates=text\n")
    assert [it["verdict"] for it in check(cluster, unused)["settings"]] == ["harmless"] * 2
    file.write_text("\nnum.partitions=many\n")
    done = run(cluster, "config", "check", file, code=1)
    assert "broker.conf, line 2: num.partitions" in done.stdout + done.stderr


@pytest.mark.parametrize(("text", "said"), [("", "--kind"), ("ETCD_NAME=n1\n", "--variables"), (None, "No such file")])
def test_a_file_of_no_known_kind_is_a_usage_error(cluster, text, said):
    file = cluster.directory / "missing" if text is None else write(cluster, "etcd.conf", text)
    assert said in run(cluster, "config", "check", file, code=2).stderr
