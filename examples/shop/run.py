#!/usr/bin/env python3
"""Runs the shop on 127.0.0.1: five secure nodes of Quorate, Traefik, Prometheus and the services. Ctrl-C stops all of them."""

import argparse
import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parents[1] / "tools"))
from local_cluster import ROOT, TARGET, prometheus_program, python_with, traefik_program
from rights import GRANTS

SERVICES = ("orders", "stock", "payment", "saga", "subscribers")
HOST = "127.0.0.1"
READY_WITHIN_S = 180
STOP_WITHIN_S = 10
TRAEFIK_FLAGS = ("--global.checkNewVersion=false", "--global.sendAnonymousUsage=false", "--log.noColor=true")
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# A password or a token in the shell would take precedence over a program's certificate.
LOGINS = ("QUORATE_USER", "QUORATE_PASSWORD", "ETCDCTL_", "CONSUL_", "REDISCLI_AUTH")
INHERITED = {name: value for name, value in os.environ.items() if not name.startswith(LOGINS)}


class Ports:
    """Seventy ports from the page's on. A node's Redis port is 2 above its client port, and its Kafka port 6."""

    def __init__(self, first: int) -> None:
        self.page, self.redis, self.registry, self.prometheus = range(first, first + 4)
        self.services = range(first + 10, first + 20)
        self.nodes = range(first + 20, first + 70, 10)

    def of_nodes(self, offset: int) -> list[str]:
        return [f"{HOST}:{port + offset}" for port in self.nodes]

    def check(self) -> None:
        for port in range(self.page, self.nodes.stop):
            try:
                socket.create_server((HOST, port)).close()
            except (OSError, OverflowError) as error:
                sys.exit(f"Port {port} cannot be used ({error}). Choose 70 other ports with --port.")


class Processes:
    """Programs that run until `stop`. Each has NAME.log and NAME.pid in the directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.certs = directory / "quorate" / "certs"
        self.running: dict[str, tuple[subprocess.Popen[bytes], Sequence[str], dict[str, str]]] = {}
        self.is_stopping = False

    def start(self, name: str, command: Sequence[str], variables: dict[str, str]) -> None:
        with (self.directory / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=INHERITED | variables)
        self.running[name] = process, command, variables
        (self.directory / f"{name}.pid").write_text(str(process.pid))

    def ended(self) -> list[str]:
        """Pauses, and then names the programs that have ended. Exits if a signal has asked for that."""
        time.sleep(0.2)
        names = [name for name, (process, _, _) in self.running.items() if process.poll() is not None]
        if self.is_stopping:
            sys.exit(0)
        return names

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + READY_WITHIN_S
        while not condition():
            for name in self.ended():
                sys.exit(f"{name} has ended:\n{(self.directory / f'{name}.log').read_text(errors='replace')[-2000:]}")
            if time.monotonic() > deadline:
                sys.exit(f"Waited {READY_WITHIN_S} s for {what}. See the logs in {self.directory}.")

    def supervise(self) -> None:
        while True:
            for name in self.ended():
                print(f"{name} has ended, and starts again.", flush=True)
                self.start(name, *self.running[name][1:])

    def stop(self) -> None:
        for name, (process, _, _) in reversed(self.running.items()):
            process.terminate()
            try:
                process.wait(STOP_WITHIN_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
            (self.directory / f"{name}.pid").unlink(missing_ok=True)


def install() -> tuple[str, str, str]:
    """Python with the clients, Traefik and Prometheus. The first call installs them in the user's cache."""
    python = python_with("shop", *(HERE / "requirements.txt").read_text().split())
    return str(python), traefik_program(), prometheus_program()


def start_quorate(processes: Processes, binary: str, ports: Ports, otlp: str | None) -> None:
    flags = [f"--dir={processes.directory / 'quorate'}", f"--base-port={ports.nodes[0]}", "--redis-port-offset=2"]
    flags += ["--secure", "--consul", "--dns-port-offset=8", "--kafka", "--kafka-port-offset=6"]
    tracing = {"QUORATE_ENABLE_DISTRIBUTED_TRACING": "true", "QUORATE_DISTRIBUTED_TRACING_SERVICE_NAME": "quorate"}
    processes.start("quorate", [binary, "up", *flags], tracing | {"QUORATE_DISTRIBUTED_TRACING_ADDRESS": otlp} if otlp else {})
    processes.wait_until("the nodes", lambda: all(answers(port, "/readyz", processes.certs) for port in ports.nodes))


def set_up(processes: Processes, binary: str, ports: Ports) -> None:
    """Creates the topic, the carts and the users, as root. Each start repeats these steps."""
    authority, cert, key = login_files(processes.certs, "root")
    root = {"QUORATE_CACERT": authority, "QUORATE_CERT": cert, "QUORATE_KEY": key}
    root["QUORATE_ENDPOINTS"] = ",".join(f"https://{node}" for node in ports.of_nodes(0))

    def quorate(*words: str) -> bool:
        with (processes.directory / "setup.log").open("ab") as log:
            return subprocess.call([binary, *words], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=INHERITED | root) == 0

    def add_user(user: str) -> bool:
        exists = quorate("user", "add", user, "--no-password") or quorate("user", "get", user)
        has_rights = exists and all(quorate("grant", user, *flags.split()) for flags in GRANTS[user])
        return has_rights and quorate("cert", "client", user, "--replace", f"--dir={processes.certs}")

    # With the default of three replicas, the topic would survive the loss of only one node.
    create = ["topic", "create", "orders", "--replicas=5", "--if-not-exists", f"--brokers={','.join(ports.of_nodes(6))}"]
    processes.wait_until("the topic", partial(quorate, *create))
    # Every node has every cart, and one is enough to read or change it.
    declare = ["eventual", "declare", "cart:", "-n5", "-r1", "-w1", f"--redis={','.join(ports.of_nodes(2))}"]
    processes.wait_until("the carts", partial(quorate, *declare))
    for user in GRANTS:
        processes.wait_until(f"the user {user}", partial(add_user, user))


def login_files(certs: Path, user: str) -> list[str]:
    """The cluster's authority, and the certificate and key with which a user logs in on every API."""
    return [str(certs / name) for name in ("ca.pem", f"client-{user}.pem", f"client-{user}.key")]


def start_balancer(processes: Processes, traefik: Sequence[str], ports: Ports) -> None:
    """redis-py and Consul's clients take one address. This Traefik spreads their connections over the nodes that are up."""
    flags, routers, services = [], {}, {}
    for name, port, offset in [("redis", ports.redis, 2), ("registry", ports.registry, 0)]:
        flags.append(f"--entryPoints.{name}.address={HOST}:{port}")
        routers[name] = {"entryPoints": [name], "rule": "HostSNI(`*`)", "service": name}
        servers = [{"address": node} for node in ports.of_nodes(offset)]
        services[name] = {"loadBalancer": {"servers": servers, "healthCheck": {"interval": "1s"}}}
    routes = processes.directory / "balancer.yml"
    routes.write_text(json.dumps({"tcp": {"routers": routers, "services": services}}, indent=2))
    processes.start("balancer", [*traefik, *flags, f"--providers.file.filename={routes}"], {})
    processes.wait_until("the balancer", lambda: answers(ports.registry, "/v1/status/leader", processes.certs))


def start_gateway(processes: Processes, traefik: Sequence[str], ports: Ports) -> None:
    """This Traefik sends the customers' requests to the healthy instances whose tags in the registry ask for them."""
    catalog = [f"endpoint.address={HOST}:{ports.registry}", "exposedByDefault=false", "watch=true", "endpoint.scheme=https"]
    catalog += [f"endpoint.tls.{name}={file}" for name, file in zip(("ca", "cert", "key"), login_files(processes.certs, "gateway"))]
    flags = [f"--entryPoints.web.address={HOST}:{ports.page}", *(f"--providers.consulCatalog.{option}" for option in catalog)]
    processes.start("gateway", [*traefik, *flags], {})


def start_prometheus(processes: Processes, program: str, ports: Ports) -> None:
    files = dict(zip(("ca_file", "cert_file", "key_file"), login_files(processes.certs, "prometheus")))
    tls = {"scheme": "https", "tls_config": files}
    discovery = {"server": f"{HOST}:{ports.registry}", "refresh_interval": "1s", **tls}
    no_members = {"source_labels": ["__meta_consul_service"], "regex": "consul", "action": "drop"}
    jobs = [
        {"job_name": "shop", "consul_sd_configs": [discovery], "relabel_configs": [no_members]},
        {"job_name": "quorate", "static_configs": [{"targets": ports.of_nodes(0)}], **tls},
    ]
    config = processes.directory / "prometheus.yml"
    config.write_text(json.dumps({"global": {"scrape_interval": "2s"}, "scrape_configs": jobs}, indent=2))
    flags = [f"--config.file={config}", f"--storage.tsdb.path={processes.directory / 'prometheus'}"]
    processes.start("prometheus", [program, *flags, f"--web.listen-address={HOST}:{ports.prometheus}"], {})


def start_services(processes: Processes, python: str, ports: Ports, instances: int, otlp: str | None) -> None:
    shared = {"SHOP_REDIS_HOST": HOST, "SHOP_REDIS_PORT": str(ports.redis), "SHOP_KAFKA": ",".join(ports.of_nodes(6))}
    shared["PYTHONPATH"] = str(ROOT / "sdk" / "python")
    shared |= {"CONSUL_HTTP_ADDR": f"https://{HOST}:{ports.registry}"} | (
        {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{otlp}"} if otlp else {}
    )
    wanted = [(service, number) for number in range(1, instances + 1) for service in SERVICES]
    for (service, number), port in zip(wanted, ports.services):
        variables = shared | {"SHOP_SERVICE": service, "SHOP_PORT": str(port)}
        variables.update(zip(("SHOP_CACERT", "SHOP_CERT", "SHOP_KEY"), login_files(processes.certs, service)))
        processes.start(f"{service}-{number}", [python, "-B", str(HERE / f"{service}.py")], variables)


def answers(port: int, path: str, certs: Path | None = None) -> bool:
    try:
        tls = ssl.create_default_context(cafile=certs / "ca.pem") if certs else None
        with urllib.request.urlopen(f"{'https' if tls else 'http'}://{HOST}:{port}{path}", timeout=5, context=tls):
            return True
    except OSError:
        return False


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--quorate", default=shutil.which("quorate") or str(TARGET / "release" / "quorate"), help="the binary")
    parser.add_argument("--dir", type=Path, default="shop-data", help="where data and logs are kept")
    parser.add_argument("--port", type=int, default=8100, help="the page's port, and the first of 70")
    parser.add_argument("--instances", type=int, choices=(1, 2), default=2, help="how many of each service run")
    parser.add_argument("--otlp", metavar="HOST:PORT", help="an OpenTelemetry collector that takes traces over gRPC")
    args = parser.parse_args()
    if not shutil.which(args.quorate):
        parser.error(f"{args.quorate} cannot be run. Build it with `cargo build --release`, or name it with --quorate.")
    ports, processes = Ports(args.port), Processes(args.dir.resolve())
    if (args.dir / "quorate" / "n1").exists() and not processes.certs.exists():
        sys.exit(f"{args.dir} holds a shop without TLS and logins. Move or remove it for an empty shop, or give another --dir.")
    ports.check()
    print("Starting. The first start also installs the clients, Traefik and Prometheus.", flush=True)
    python, traefik, prometheus = install()
    args.dir.mkdir(parents=True, exist_ok=True)
    for number in STOP_SIGNALS:
        signal.signal(number, lambda *_: setattr(processes, "is_stopping", True))
    try:
        start_quorate(processes, args.quorate, ports, args.otlp)
        set_up(processes, args.quorate, ports)
        start_balancer(processes, [traefik, *TRAEFIK_FLAGS], ports)
        start_gateway(processes, [traefik, *TRAEFIK_FLAGS], ports)
        start_services(processes, python, ports, args.instances, args.otlp)
        start_prometheus(processes, prometheus, ports)
        processes.wait_until("the page", lambda: answers(ports.page, "/"))
        print(f"The shop    http://{HOST}:{ports.page}/\nPrometheus  http://{HOST}:{ports.prometheus}/")
        print(f"Quorate     https://{HOST}:{ports.nodes[0]}/ as root, with the password in {args.dir}/quorate/root.password")
        print(f"Data, logs and process ids are in {args.dir}. Ctrl-C stops everything.", flush=True)
        processes.supervise()
    finally:
        processes.stop()


if __name__ == "__main__":
    main()
