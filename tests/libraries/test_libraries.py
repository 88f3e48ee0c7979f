"""The libraries for Python and TypeScript, installed outside the checkout. The three programs in `programs/` do the same."""

import itertools
import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import closing, suppress
from pathlib import Path

import pytest
from clients import PACKAGE
from local_cluster import free_base_port, node_modules_with, python_with
from nodes import WITHIN_S, ask
from tracked_orders import fields
from wire import Connection, Status

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
KINDS = ["threads", "asyncio", "node"]
# A busy host may stall for a few seconds, and two thirds of a lease must outlast that.
LEASE_S = 18


class Program:
    def __init__(self, cluster, home, *arguments):
        self.cluster, number = cluster, next(home.numbers)
        self.output, self.errors = home.path / f"{number}.out", home.path / f"{number}.err"
        interpreter = {".mjs": ["node"], ".py": [python_with("redis-py", PACKAGE)], "": []}[Path(arguments[0]).suffix]
        with self.output.open("w") as output, self.errors.open("w") as errors:
            environment = os.environ | {"PYTHONPATH": str(home.path / "site"), "TMPDIR": str(cluster.directory)}
            self.process = subprocess.Popen([*interpreter, *arguments], cwd=home.path, env=environment, stdout=output, stderr=errors)
        cluster.cleanup.enter_context(self.process)
        cluster.cleanup.callback(self.process.kill)

    def lines(self):
        return self.output.read_text().split("\n")[:-1]

    def await_line(self, line):
        def has_said():
            assert self.process.poll() is None or line in self.lines(), self.errors.read_text()
            return line in self.lines()

        self.cluster.until(f"a program says '{line}'", has_said)

    def finish(self):
        assert self.process.wait(2 * WITHIN_S) == 0, self.errors.read_text()
        return self.lines()


class Home:
    """An application's folder, in which pip and npm have installed the libraries."""

    def __init__(self, path, for_pip, for_npm):
        self.path, self.numbers = path, itertools.count()
        pip = [Path(sys.base_prefix) / "bin/python3", "-m", "pip", "--disable-pip-version-check", "install", "--quiet"]
        subprocess.run([*pip, "--no-deps", "--target", path / "site", for_pip], check=True)
        subprocess.run(["npm", "install", "--silent", "--no-audit", "--legacy-peer-deps", "--prefix", path, for_npm], check=True)
        (path / "node_modules/ioredis").symlink_to(node_modules_with("ioredis", "ioredis@6.2.0") / "ioredis")
        shutil.copytree(HERE / "programs", path, dirs_exist_ok=True)

    def start(self, cluster, kind, role, lease_s=LEASE_S, login=""):
        urls = [f"redis://{login}127.0.0.1:{node.redis_port}" for node in cluster.nodes]
        return Program(cluster, self, f"with_{kind}.{'mjs' if kind == 'node' else 'py'}", role, str(lease_s), *urls)

    def start_text(self, cluster, suffix, text):
        name = f"recipe{next(self.numbers)}.{suffix}"
        (self.path / name).write_text(text.replace("6379", str(cluster.nodes[0].redis_port)))
        return Program(cluster, self, name)


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    return Home(tmp_path_factory.mktemp("application"), ROOT / "sdk/python", ROOT)


@pytest.fixture
def node(cluster):
    return cluster.start(1, ["--redis", "--redis-shards=1"])[0]


def task(node, queue, name):
    return fields(ask(node, "TASK.INFO", queue, name))


def counts(node, queue):
    reply = ask(node, "TASK.INFO", queue)
    return {state: count for state, count in fields(reply).items() if count} if isinstance(reply, list) else {}


def catches_sigterm(pid):
    """A worker gives its handlers up at the first signal, so that a second one ends it."""
    (line,) = (line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("SigCgt"))
    return int(line.split()[1], 16) >> (signal.SIGTERM - 1) & 1


def test_each_outcome_of_a_handler_is_recorded(cluster, home, node):
    for kind in KINDS:
        home.start(cluster, kind, "jobs")
        for payload in "ü %s\n", "flaky", "final", "long", "number":
            ask(node, "TASK.ADD", kind, payload, payload, "BACKOFF", 0)
        ask(node, "TASK.ADD", kind, "bytes", b"\xff")
        ask(node, "TASK.ADD", kind, "saga", "", "TRIES", 1, "STEPS", "unknown")
        ask(node, "TASK.ADD", kind, "no delay", "no delay", "TRIES", 1)
    for kind in KINDS:
        cluster.until("all tasks end", lambda kind=kind: counts(node, kind) == {"done": 3, "dead": 4, "stuck": 1})
        assert task(node, kind, "ü %s\n")["result"] == "ü %s\n".encode()
        assert task(node, kind, "bytes")["result"] == ("\ufffd".encode() if kind == "node" else b"\xff")
        assert [task(node, kind, name)["try"] for name in ("flaky", "final", "long", "number")] == [2, 1, 1, 1]
        assert task(node, kind, "final")["reason"] == b"never"
        assert all(task(node, kind, name)["reason"].startswith(b"the result was refused") for name in ("long", "number"))
    ask(node, "TASK.ADD", "threads", "child", "child")
    cluster.until("a job ends its child, and exits", lambda: task(node, "threads", "child")["reason"] == b"the child has ended")


ODD_ERRORS = {
    "py": """
import sys
class Empty(Exception):
    __len__ = lambda self: 0
class Unprintable(Exception):
    __str__ = lambda self: None
def handle(job):
    errors = {"exit": SystemExit("exit"), "base": BaseException("base"), "empty": Empty("empty"), "Unprintable": Unprintable()}
    raise errors.get(job.id, Exception("long" * 2**20))
""",
    "mjs": """
const errors = {
  list: Object.assign(new Error(), { message: ['list', 'of messages'] }),
  bare: Object.assign(Object.create(null), { code: 'bare' }),
  object: { code: 'object', status: 'declined' },
  long: new Error('long'.repeat(2 ** 20)),
};
const handle = job => Promise.reject(errors[job.id]);
""",
}
WORKERS = {
    "threads": "from quorate import Quorate\nQuorate('redis://127.0.0.1:6379').queue('q').work(handle)",
    "asyncio": """import asyncio, quorate.asyncio
async def run(job):
    return handle(job)
asyncio.run(quorate.asyncio.Quorate('redis://127.0.0.1:6379').queue('q').work(run))""",
    "node": """import { Redis } from 'ioredis';
import { Quorate } from 'quorate';
await new Quorate(new Redis('redis://127.0.0.1:6379', { lazyConnect: true })).queue('q').work(handle);""",
}


@pytest.mark.parametrize("kind", KINDS)
def test_any_error_of_a_handler_fails_only_its_try(cluster, home, node, kind):
    suffix, names = ("mjs", ["list", "bare", "object", "long"]) if kind == "node" else ("py", ["exit", "base", "empty", "Unprintable", "long"])
    # A long reason must be cut before it is sent.
    assert ask(node, "CONFIG", "SET", "proto-max-bulk-len", "1mb") == Status("OK")
    worker = home.start_text(cluster, suffix, ODD_ERRORS[suffix] + WORKERS[kind])
    for name in names:
        ask(node, "TASK.ADD", "q", name, "", "TRIES", 1)
        cluster.until("the try ends", lambda name=name: task(node, "q", name)["state"] == b"dead" or worker.process.poll() is not None)
        assert name.encode() in (task(node, "q", name)["reason"] or b""), worker.errors.read_text()[-2000:]


@pytest.mark.full
@pytest.mark.parametrize("kind", KINDS)
def test_a_worker_waits_while_a_node_takes_no_further_client(cluster, home, kind):
    port, go = free_base_port(1), cluster.directory / "go"
    server = cluster.prepare_program("redis", [cluster.link("redis-server"), "--bind", "127.0.0.1", "--port", str(port), "--maxclients", "2"])
    server.working_directory = cluster.directory
    server.start()
    server.await_output("Ready to accept connections")
    client, others = cluster.cleanup.enter_context(closing(Connection(port))), []

    def takes_last_place():
        others.append(cluster.cleanup.enter_context(closing(Connection(port))))
        with suppress(OSError):
            return others[-1].ask("PING") == Status("PONG")

    def rejections():
        return int(client.ask("INFO", "stats").split(b"rejected_connections:")[1].split()[0])

    script = home.path / f"full_{kind}.{'mjs' if kind == 'node' else 'py'}"
    handler = f"def handle(job):\n    print('began', flush=True)\n    return open('{go}').read()\n"
    if kind == "node":
        handler = f"import fs from 'node:fs';\nconst handle = () => (console.log('began'), fs.promises.readFile('{go}', 'utf8'));\n"
    script.write_text(handler + WORKERS[kind].replace("6379", str(port)))
    os.mkfifo(go)
    assert client.ask("TASK.ADD", "q", "paid", "") == 1
    worker = Program(cluster, home, script.name)
    worker.await_line("began")
    assert client.ask("CLIENT", "KILL", "TYPE", "normal") == 1
    cluster.until("another client has the worker's place", takes_last_place)
    before = rejections()
    go.write_text("result")
    cluster.until("the worker tries again", lambda: rejections() >= before + 3 or worker.process.poll() is not None)
    others[-1].close()
    assert worker.process.poll() is None, worker.errors.read_text()
    cluster.until("the result is recorded", lambda: fields(client.ask("TASK.INFO", "q", "paid"))["result"] == b"result")


def test_a_stopped_worker_gives_back_what_its_last_claim_brings(cluster, home, node):
    for kind in KINDS:
        worker = home.start(cluster, kind, "jobs")
        ask(node, "TASK.ADD", kind, "held", "hold")
        worker.await_line("began held 1")
        worker.process.terminate()
        cluster.until("the signal is delivered", lambda worker=worker: not catches_sigterm(worker.process.pid))
        ask(node, "TASK.ADD", kind, "late", "")
        ask(node, "SET", f"{kind}:go", "")
        assert worker.finish() == ["began held 1", "held held"]
        assert (task(node, kind, "late")["state"], task(node, kind, "late")["try"]) == (b"waiting", 0)


@pytest.mark.full
def test_an_aggregate_is_longer_than_one_reply(cluster, home, node):
    for number in range(150):
        ask(node, "EVENT.APPEND", "bank", "ann", "ANY", number, "opened", "0".ljust(1 << 20))
    for kind in KINDS:
        home.start(cluster, kind, "share").finish()
    assert ask(node, "EVENT.VERSION", "bank", "ann") == 181


def test_waits_step_queues_and_later_tries_reach_the_cluster(cluster, home, node):
    workers = {kind: [home.start(cluster, kind, role) for role in ("flow", "jobs")] for kind in KINDS}
    for kind in KINDS:
        for payload in "retry", "release":
            ask(node, "TASK.ADD", kind, payload, payload, "BACKOFF", 0)
    cluster.until("the sagas end", lambda: counts(node, "flows") == {"done": 3})
    for kind, (saga_worker, _) in workers.items():
        assert [line.split()[1] for line in saga_worker.lines()] == [kind]
        assert task(node, "flows", kind)["results"] == [b"nap", b"", b"past", b"", b"skipped", b"", b"go", b"data", b"pay", b"payd"]
        for payload, tries in ("retry", 1), ("release", 0):
            cluster.until("a try ends", lambda kind=kind, payload=payload: task(node, kind, payload)["history"])
            later = task(node, kind, payload)
            assert (later["state"], later["try"]) == (b"waiting", tries) and later["until"] >= later["due"] + 3_600_000


def test_a_slow_job_runs_once_a_cancelled_one_stops_and_a_signal_lets_jobs_end(cluster, home, node):
    workers = {kind: home.start(cluster, kind, "jobs") for kind in KINDS}
    for kind, worker in workers.items():
        for name in "slow", "cancelled", "third":
            ask(node, "TASK.ADD", kind, name, "hold")
        worker.await_line("began slow 1")
        worker.await_line("began cancelled 1")
        assert counts(node, kind) == {"running": 2, "waiting": 1}
    first_leases_end = time.monotonic() + LEASE_S
    for kind in KINDS:
        ask(node, "TASK.CANCEL", kind, "cancelled")
    for kind, worker in workers.items():
        worker.await_line("lost cancelled")
        worker.await_line("began third 1")
        ask(node, "TASK.ADD", kind, "late", "")
        worker.process.terminate()
    time.sleep(max(2, first_leases_end + 1 - time.monotonic()))
    for kind, worker in workers.items():
        assert worker.process.poll() is None
        ask(node, "SET", f"{kind}:go", "")
        assert {"held slow", "held third"} <= set(worker.finish())
        assert counts(node, kind) == {"done": 2, "cancelled": 1, "waiting": 1}
        assert task(node, kind, "slow")["try"] == 1


def test_a_job_stops_when_its_lease_cannot_be_renewed(cluster, home, node):
    workers = {kind: home.start(cluster, kind, "jobs") for kind in KINDS}
    for kind, worker in workers.items():
        ask(node, "TASK.ADD", kind, "gone", "idle")
        worker.await_line("began gone 1")
    node.kill()
    for worker in workers.values():
        worker.await_line("lost gone")
    node.start()
    for kind, worker in workers.items():
        cluster.until("a task is added", lambda kind=kind: ask(node, "TASK.ADD", kind, "after", "") in (0, 1))
        worker.await_line("began after 1")


@pytest.mark.parametrize("kind", KINDS)
def test_a_refusal_ends_a_worker(cluster, home, node, kind):
    ask(node, "SET", kind, "no queue")
    for login, message in [("", "WRONGTYPE"), ("nobody:wrong@", "invalid username-password pair")]:
        worker = home.start(cluster, kind, "jobs", login=login)
        assert worker.process.wait(WITHIN_S) == 1
        assert message in worker.errors.read_text()


@pytest.mark.parametrize("kind", KINDS)
def test_a_worker_without_the_right_to_renew_ends_and_costs_no_try(cluster, home, node, kind):
    ask(node, "TASK.ADD", kind, "spared", "", "TRIES", 1)
    ask(node, "ACL", "SETUSER", "ann", "on", ">secret", "~*", "+@all", "-task.extend")
    worker = home.start(cluster, kind, "jobs", lease_s=1, login="ann:secret@")
    assert worker.process.wait(WITHIN_S) == 1 and "no permissions" in worker.errors.read_text()
    cluster.until("the task waits again", lambda: counts(node, kind) == {"waiting": 1})


SWALLOWING_CLIENT = """
import asyncio, contextlib
from quorate.asyncio import Quorate
from redis.asyncio import Redis

async def main():
    asked, execute = asyncio.Event(), Redis.execute_command

    async def swallowing(*arguments, **options):
        if not asked.is_set():
            asked.set()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
        return await execute(*arguments, **options)

    Redis.execute_command = swallowing
    worker = asyncio.create_task(Quorate("redis://127.0.0.1:6379").queue("empty").work(print))
    await asked.wait()
    worker.cancel()
    await asyncio.wait([worker])
    print("cancelled", worker.cancelled())

asyncio.run(main())
"""


def test_a_worker_ends_although_its_client_swallows_the_cancellation(cluster, home, node):
    assert home.start_text(cluster, "py", SWALLOWING_CLIENT).finish() == ["cancelled True"]


@pytest.mark.full
def test_orders_end_done_or_undone_while_workers_and_nodes_are_killed(cluster, home):
    nodes, workers = cluster.start(3, ["--redis", "--redis-shards=2"]), []
    producers = {kind: home.start(cluster, kind, "order") for kind in KINDS}
    orders = {f"{kind}-{payload}": payload for kind in KINDS for payload in ("rich", "poor")}
    cluster.until("the producers have added their orders", lambda: counts(nodes[0], "orders") == {"waiting": 6})

    def keep_busy(worker, node):
        """Adds 25 orders, and returns when the worker is in the middle of them."""
        names = [str(len(orders) + number) for number in range(25)]
        for name in names:
            orders[name] = "poor" if int(name) % 3 == 0 else "rich"
            add = ("TASK.ADD", "orders", name, orders[name], "TRIES", 1000, "BACKOFF", 1, "STEPS", "reserve", "pack", "charge")
            cluster.until("an order is added", lambda add=add: ask(node, *add) in (0, 1))
        cluster.until("the worker goes on", lambda: any(line.split()[1] == names[12] for line in worker.lines()))

    for node, other, kind in zip(nodes, nodes[1:] + nodes, KINDS):
        doomed = home.start(cluster, kind, "sagas", lease_s=6)
        keep_busy(doomed, other)
        node.kill()
        keep_busy(doomed, other)
        doomed.process.kill()
        workers.append(doomed)
        node.start()
        cluster.await_ready(node)
    workers += [home.start(cluster, kind, "sagas") for kind in KINDS]
    cluster.until("all orders end", lambda: counts(nodes[0], "orders") == {"done": 103, "undone": 53})

    keys = {}
    for _, order, step, action, key, reserved in (line.split() for worker in workers for line in worker.lines()):
        assert keys.setdefault((order, step, action), key) == key, "all tries have one key, in all languages"
        assert reserved == "reserved" or step == "reserve"
    done, undone = [(step, "do") for step in ("reserve", "pack", "charge")], [("charge", "undo"), ("reserve", "undo")]
    assert set(keys) == {(order, *it) for order, payload in orders.items() for it in done + undone * (payload == "poor")}
    assert len(set(keys.values())) == len(keys)
    for kind, producer in producers.items():
        added, *outcomes = producer.finish()
        assert added.lower().endswith(" false") and outcomes == ["charged", "undone no money"]
        cluster.until("the transaction's other write is read", lambda kind=kind: ask(nodes[0], "GET", f"placed:{kind}") == b"yes")


def build_with_cargo(folder):
    """The Rust example, as a package of its own outside the checkout. The lock file spares the download."""
    (folder / "src").mkdir(parents=True)
    shutil.copy(ROOT / "crates/client/examples/orders.rs", folder / "src/main.rs")
    shutil.copy(ROOT / "Cargo.lock", folder)
    client = f'quorate-client.path = "{ROOT / "crates/client"}"\ntokio = {{ version = "1", features = ["macros"] }}'
    package = '[package]\nname = "orders"\nedition = "2024"\n[profile.dev]\ndebug = false\nincremental = false'
    (folder / "Cargo.toml").write_text(f"{package}\n[dependencies]\n{client}\n")
    subprocess.run(["cargo", "build", "--offline", "--target-dir", "target"], cwd=folder, check=True)
    return str(folder / "target/debug/orders")


@pytest.mark.parametrize("has_rust", [False, pytest.param(True, marks=pytest.mark.full)], ids=["scripts", "with-rust"])
def test_an_order_reserves_waits_for_its_approval_and_charges_through_kills(cluster, home, has_rust):
    programs = ["orders_threads.py", "orders_asyncio.py", "orders_node.mjs"]
    rust = (ROOT / "crates/client/examples/orders.rs").read_text().split("#[tokio::main")[1].split("///")[0]
    for text in [rust, *((home.path / name).read_text() for name in programs)]:
        assert len(list(filter(str.strip, text.splitlines()))) <= 15
    programs += [build_with_cargo(home.path / "rust")] if has_rust else []
    nodes, effects = cluster.start(3, ["--redis", "--redis-shards=2"]), cluster.directory / "effects"
    effects.mkdir()
    orders, approvals = [], {}

    def send(node, *words):
        """Repeats a command until it has an outcome."""
        replies = []
        cluster.until("a command has an outcome", lambda: replies.append(ask(node, *words)) or isinstance(replies[-1], int | Status) or "TOOLATE" in str(replies[-1]))
        return replies[-1]

    def start(program, names):
        urls = [f"{'redis://' * bool(Path(program).suffix)}127.0.0.1:{node.redis_port}" for node in nodes]
        return Program(cluster, home, program, " ".join(names), *urls)

    def approve(node, names):
        for name, approver in zip(names, itertools.cycle(["ann", "ann", "nobody", None])):
            if approver and isinstance(send(node, "TASK.SIGNAL", "orders", name, "approval", approver), int):
                approvals[name] = approver

    for program, node, other in zip(programs, nodes + nodes, nodes[1:] + nodes):
        names = [str(len(orders) + number) for number in range(40)]
        orders += names
        send(other, "TASK.PAUSE", "orders")
        doomed = start(program, names)
        cluster.until("the orders are added", lambda last=names[-1], other=other: isinstance(ask(other, "TASK.INFO", "orders", last), list))
        approve(other, names[:20])
        before = len(os.listdir(effects))
        send(other, "TASK.RESUME", "orders")
        cluster.until("the worker is busy", lambda before=before: len(os.listdir(effects)) > before + 8)
        node.kill()
        approve(other, names[20:])
        cluster.until("the worker goes on", lambda last=names[-1]: any(it.read_text().startswith(f"{last} ") for it in effects.iterdir()))
        doomed.process.kill()
        node.start()
        cluster.await_ready(node)
    for program in programs:
        start(program, orders[:1])
    done = sum(approver == "ann" for approver in approvals.values())
    cluster.until("all orders end", lambda: counts(nodes[0], "orders") == {"done": done, "undone": len(orders) - done})

    wanted = []
    for order in orders:
        approver = approvals.get(order, "-")
        steps = {"ann": ["charge do"], "nobody": ["charge do", "charge undo", "reserve undo"], "-": ["reserve undo"]}[approver]
        wanted += [f"{order} reserve do -", *(f"{order} {step} {approver}" for step in steps)]
    assert sorted(effect.read_text() for effect in effects.iterdir()) == sorted(wanted)
    print(f"{len(orders)} orders: {done} done, {len(orders) - done} undone; {len(wanted)} effects, each under one key")


def test_writers_share_an_aggregate_and_a_lock(cluster, home, node):
    for writer in [home.start(cluster, kind, "share") for kind in 2 * KINDS]:
        writer.finish()
    assert [event[3] for event in ask(node, "EVENT.READ", "bank", "ann", 1)] == [b"from %d" % it for it in range(61)]
    assert [event[5] for event in ask(node, "EVENT.READ", "bank", "ann", 1, "WITHMETADATA") if event[5]] == [b"why"]
    tokens = [int(it) for it in ask(node, "GET", "tokens").split()]
    assert len(tokens) == 60 and tokens == sorted(set(tokens))
    assert ask(node, "LOCK.INFO", "counting") is None


def test_the_recipes_of_the_manual_run(cluster, home, node):
    page = (ROOT / "docs/services/libraries.md").read_text()
    worker, producer, saga, aggregate, lock = (it.split("```")[0] for it in page.split("```python\n")[1:])
    typescript = page.split("```typescript\n")[1].split("```")[0]
    connected = "import uuid; from quorate import Quorate; db = Quorate('redis://127.0.0.1:6379'); request_id = uuid.uuid4().hex\n"
    for suffix, text in [
        ("py", "send_mail = lambda address, idempotency_key: 'sent'\n" + worker),
        ("mjs", "const sendMail = () => 'sent';\n" + typescript),
    ]:
        ask(node, "DEL", "mail")
        ask(node, "TASK.ADD", "mail", "bad", "ann")
        running = home.start_text(cluster, suffix, text)
        assert home.start_text(cluster, "py", "from quorate import Quorate\n" + producer).finish() == ["sent"]
        cluster.until("the mails are sent", lambda: counts(node, "mail") == {"done": 2, "dead": 1})
        running.process.terminate()
        running.finish()
    home.start_text(cluster, "py", connected + "reserve = release = charge = refund = lambda job: None\n" + saga)
    cluster.until("the order is approved", lambda: ask(node, "TASK.SIGNAL", "orders", "order-7", "approval", "ann") == 1)
    for writer in [home.start_text(cluster, "py", connected + "write_report = dict\n" + aggregate + lock) for _ in range(2)]:
        writer.finish()
    assert ask(node, "EVENT.VERSION", "bank", "ann") == 4
    cluster.until("the saga is done", lambda: counts(node, "orders") == {"done": 1})


@pytest.mark.full
def test_the_libraries_install_from_a_git_url(cluster, node, tmp_path_factory):
    url = f"git+{ROOT.as_uri()}"
    home = Home(tmp_path_factory.mktemp("application"), f"{url}#subdirectory=sdk/python", url)
    for writer in [home.start(cluster, kind, "share") for kind in KINDS]:
        writer.finish()
    assert ask(node, "EVENT.VERSION", "bank", "ann") == 31
