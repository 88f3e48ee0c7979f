#!/usr/bin/env python3
"""Runs the shop on 127.0.0.1: five nodes of Quorate, Traefik, Prometheus and the services. Ctrl-C stops all of them."""

import argparse
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parents[1] / "tools"))
from local_cluster import TARGET, prometheus_program, python_with, traefik_program

SERVICES = ("orders", "stock", "payment", "saga", "subscribers")
HOST = "127.0.0.1"
READY_WITHIN_S = 180
STOP_WITHIN_S = 10
TRAEFIK_FLAGS = ("--global.checkNewVersion=false", "--global.sendAnonymousUsage=false", "--log.noColor=true")
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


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
        self.running: dict[str, tuple[subprocess.Popen[bytes], Sequence[str], dict[str, str]]] = {}
        self.is_stopping = False

    def start(self, name: str, command: Sequence[str], variables: dict[str, str]) -> None:
        with (self.directory / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=os.environ | variables)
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
    flags += ["--consul", "--dns-port-offset=8", "--kafka", "--kafka-port-offset=6"]
    tracing = {"QUORATE_ENABLE_DISTRIBUTED_TRACING": "true", "QUORATE_DISTRIBUTED_TRACING_SERVICE_NAME": "quorate"}
    processes.start("quorate", [binary, "up", *flags], tracing | {"QUORATE_DISTRIBUTED_TRACING_ADDRESS": otlp} if otlp else {})
    # With the default of three replicas, the topic would survive the loss of only one node.
    create = [binary, "topic", "create", "orders", "--replicas=5", "--if-not-exists", f"--brokers={','.join(ports.of_nodes(6))}"]
    processes.wait_until("the topic", lambda: subprocess.run(create, capture_output=True, check=False).returncode == 0)
    # Every node has every cart, and one is enough to read or change it.
    declare = [binary, "eventual", "declare", "cart:", "-n5", "-r1", "-w1", f"--redis={','.join(ports.of_nodes(2))}"]
    processes.wait_until("the carts", lambda: subprocess.run(declare, capture_output=True, check=False).returncode == 0)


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
    processes.wait_until("the balancer", lambda: answers(ports.registry, "/v1/status/leader"))


def start_gateway(processes: Processes, traefik: Sequence[str], ports: Ports) -> None:
    """This Traefik sends the customers' requests to the healthy instances whose tags in the registry ask for them."""
    catalog = [f"endpoint.address={HOST}:{ports.registry}", "exposedByDefault=false", "watch=true"]
    flags = [f"--entryPoints.web.address={HOST}:{ports.page}", *(f"--providers.consulCatalog.{option}" for option in catalog)]
    processes.start("gateway", [*traefik, *flags], {})


def start_prometheus(processes: Processes, program: str, ports: Ports) -> None:
    jobs = [
        {"job_name": "shop", "consul_sd_configs": [{"server": f"{HOST}:{ports.registry}", "refresh_interval": "1s"}]},
        {"job_name": "quorate", "static_configs": [{"targets": ports.of_nodes(0)}]},
    ]
    config = processes.directory / "prometheus.yml"
    config.write_text(json.dumps({"global": {"scrape_interval": "2s"}, "scrape_configs": jobs}, indent=2))
    flags = [f"--config.file={config}", f"--storage.tsdb.path={processes.directory / 'prometheus'}"]
    processes.start("prometheus", [program, *flags, f"--web.listen-address={HOST}:{ports.prometheus}"], {})


def start_services(processes: Processes, python: str, ports: Ports, instances: int, otlp: str | None) -> None:
    shared = {"SHOP_REDIS_HOST": HOST, "SHOP_REDIS_PORT": str(ports.redis), "SHOP_KAFKA": ",".join(ports.of_nodes(6))}
    shared |= {"CONSUL_HTTP_ADDR": f"{HOST}:{ports.registry}"} | (
        {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{otlp}"} if otlp else {}
    )
    wanted = [(service, number) for number in range(1, instances + 1) for service in SERVICES]
    for (service, number), port in zip(wanted, ports.services):
        variables = shared | {"SHOP_SERVICE": service, "SHOP_PORT": str(port)}
        processes.start(f"{service}-{number}", [python, "-B", str(HERE / f"{service}.py")], variables)


def answers(port: int, path: str) -> bool:
    try:
        with urllib.request.urlopen(f"http://{HOST}:{port}{path}", timeout=5):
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
    ports.check()
    print("Starting. The first start also installs the clients, Traefik and Prometheus.", flush=True)
    python, traefik, prometheus = install()
    args.dir.mkdir(parents=True, exist_ok=True)
    for number in STOP_SIGNALS:
        signal.signal(number, lambda *_: setattr(processes, "is_stopping", True))
    try:
        start_quorate(processes, args.quorate, ports, args.otlp)
        start_balancer(processes, [traefik, *TRAEFIK_FLAGS], ports)
        start_gateway(processes, [traefik, *TRAEFIK_FLAGS], ports)
        start_services(processes, python, ports, args.instances, args.otlp)
        start_prometheus(processes, prometheus, ports)
        processes.wait_until("the page", lambda: answers(ports.page, "/"))
        for name, port in {"The shop": ports.page, "Quorate": ports.nodes[0], "Prometheus": ports.prometheus}.items():
            print(f"{name:11} http://{HOST}:{port}/")
        print(f"Data, logs and process ids are in {args.dir}. Ctrl-C stops everything.", flush=True)
        processes.supervise()
    finally:
        processes.stop()


if __name__ == "__main__":
    main()
