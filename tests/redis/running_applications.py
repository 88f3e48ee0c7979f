"""Runs the programs in `applications/`, which use their libraries with default settings.

An application has a producer, and most have a worker. The producer reads batches of job numbers as lines of JSON. It submits
each batch, checks the results, and prints `done`. At the end of its input, it checks the library's own counts.
Each run of a job appends the job's number to the file `$LEDGER`.

With the argument `retried`, a producer submits jobs that carry the file `$BODY`, and does not wait for their results. It delays
the last job of a batch by `$DELAY_S`, which is also each job's back-off. Such a job runs `attempt.sh`, which fails once.
At the end of its input, the producer waits until the library holds no more jobs.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from typing import TypeVar

from clusters import Cluster
from libraries import install_channels, install_libraries

FOLDER = Path(__file__).with_name("applications")
# The commands of the producer and of the worker. Worker pools have a fixed size, since the default follows the number of cores.
COMMANDS = {
    "celery": ["python celery_app.py", "python -m celery -A celery_app worker --concurrency 2"],
    "rq": ["python rq_app.py", "python rq_app.py worker --with-scheduler --url {url}"],
    "dramatiq": ["python dramatiq_app.py", "python -m dramatiq dramatiq_app --processes 2"],
    "bullmq": ["node bullmq_app.cjs", "node bullmq_app.cjs worker"],
    "sidekiq": ["ruby sidekiq_app.rb", "sidekiq -r ./sidekiq_app.rb"],
    "laravel": ["php laravel_app.php", "php laravel_app.php worker"],
    "django": ["python django_app.py"],
    "channels": ["{channels_python} channels_app.py", "{channels_python} channels_app.py runworker jobs"],
}
JOBS_PER_BATCH = 4
BATCHES_PER_PHASE = 3
PAUSE_S = 0.1
# A library may log a whole job.
LINE_CHARACTERS_MAX = 500


class Application:
    """The processes of one application, and a thread that keeps its producer busy."""

    # Workers log an error and go on, so their exit codes are not enough.
    ERROR = re.compile(r"Error:|\bERROR\b|CRITICAL|CROSSSLOT|EXECABORT|CLUSTERDOWN")
    PRODUCER_ARGUMENTS: Sequence[str] = ()

    def __init__(
        self, cluster: Cluster, name: str, port: int, variables: Mapping[str, str], batches_max: int | None = None
    ) -> None:
        self.cluster, self.name, self.is_stopping = cluster, name, Event()
        self.batches, self.batches_max = 0, batches_max
        # A batch is submitted once all earlier jobs have run. Batches below this number do not wait for that.
        self.eager_batches = 0
        self.ledger, self.log = cluster.directory / f"{name}.ledger", cluster.directory / f"{name}.log"
        self.ledger.touch()
        self.checked_log_bytes = 0
        self.errors: list[str] = []
        url = f"redis://127.0.0.1:{port}/0"
        own = {"REDIS_PORT": str(port), "REDIS_URL": url, "LEDGER": str(self.ledger), "PYTHONDONTWRITEBYTECODE": "1"}
        self.environment = {**install_libraries(), **own, **variables}
        values = {"url": url, "channels_python": install_channels()}
        producer, *workers = ([word.format(**values) for word in command.split()] for command in COMMANDS[name])
        self.worker_commands = workers
        self.workers = [self.launch(command) for command in workers]
        self.producer = self.launch([*producer, *self.PRODUCER_ARGUMENTS], subprocess.PIPE)
        cluster.cleanup.callback(self.is_stopping.set)
        Thread(target=self.feed, daemon=True).start()

    def launch(self, command: Sequence[str], pipe: int | None = None) -> subprocess.Popen[bytes]:
        with self.log.open("ab") as log:
            process = subprocess.Popen(
                command,
                cwd=FOLDER,
                env=self.environment,
                start_new_session=True,
                stdin=pipe or subprocess.DEVNULL,
                stdout=pipe or log,
                stderr=log,
            )
        self.cluster.cleanup.callback(kill_with_children, process)
        return process

    def replace_workers(self) -> None:
        """Kills the workers with SIGKILL, and starts new ones."""
        for worker in self.workers:
            kill_with_children(worker)
        self.workers = [self.launch(command) for command in self.worker_commands]

    def feed(self) -> None:
        assert self.producer.stdin and self.producer.stdout
        with suppress(BrokenPipeError), self.producer.stdin as requests, self.producer.stdout as answers:
            while not self.is_stopping.wait(PAUSE_S):
                first = self.batches * JOBS_PER_BATCH
                is_due = self.batches < self.eager_batches or len(set(self.executed())) == first
                if not is_due or self.batches == self.batches_max:
                    continue
                requests.write(f"{json.dumps(list(range(first, first + JOBS_PER_BATCH)))}\n".encode())
                requests.flush()
                if b"done\n" not in answers:
                    return
                self.batches += 1

    def submitted(self) -> list[int]:
        return list(range(self.batches * JOBS_PER_BATCH))

    def executed(self) -> list[int]:
        """The number of each job, once for each of its runs."""
        return sorted(map(int, self.ledger.read_text().split()))

    def is_error(self, line: str) -> bool:
        return bool(self.ERROR.search(line))

    def failure(self) -> str | None:
        with self.log.open("rb") as log:
            log.seek(self.checked_log_bytes)
            lines = [line for line in log.readlines() if line.endswith(b"\n")]
        self.checked_log_bytes += sum(map(len, lines))
        texts = (line.decode(errors="replace").strip() for line in lines)
        self.errors += [text[:LINE_CHARACTERS_MAX] for text in texts if self.is_error(text)]
        if self.errors:
            return self.errors[-1]
        has_exited = self.producer.poll() or any(worker.poll() is not None for worker in self.workers)
        return "a process has exited" if has_exited else None


class RetryingApplication(Application):
    """An application whose jobs fail once. They leave marks in the folder `$MARKS`, which `attempt.sh` describes."""

    # The libraries log the planned failures as errors. This finds only a damaged job and the server's error replies.
    ERROR = re.compile(
        r"is damaged|(Response|Command|Reply|TryAgain|ClusterDown|ExecAbort|OutOfMemory)Error|RedisException"
        r"|\b(ERR|BUSY|TRYAGAIN|OOM|CROSSSLOT|EXECABORT|CLUSTERDOWN) "
    )
    PRODUCER_ARGUMENTS = ("retried",)

    def __init__(
        self, cluster: Cluster, name: str, port: int, variables: Mapping[str, str], batches_max: int | None = None
    ) -> None:
        self.marks = cluster.directory / f"{name}.marks"
        self.marks.mkdir()
        # RQ runs a job in a process group of its own, which would outlive a failed test.
        cluster.cleanup.callback(self.release)
        super().__init__(cluster, name, port, {**variables, "MARKS": str(self.marks)}, batches_max)

    def is_error(self, line: str) -> bool:
        # On a slow host, Dramatiq's own script keeps its other calls out while it runs KEYS, also on Valkey.
        is_behind_own_script = self.name == "dramatiq" and re.search("BUSY |TryAgainError", line)
        return super().is_error(line) and not is_behind_own_script

    def marked(self, mark: str) -> set[int]:
        return {int(path.stem) for path in self.marks.glob(f"*.{mark}")}

    def hold(self, number: int) -> None:
        """Keeps a job running, from its start until `release`."""
        (self.marks / f"{number}.held").touch()

    def release(self) -> None:
        for path in self.marks.glob("*.held"):
            path.unlink()

    def timeouts(self) -> int:
        """How often a client has given up waiting for a reply. The polls of Dramatiq and Sidekiq do not count."""
        path = self.marks / "timeouts"
        return len(path.read_text().splitlines()) if path.exists() else 0


AnyApplication = TypeVar("AnyApplication", bound=Application)


def kill_with_children(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def await_all(
    cluster: Cluster, applications: Sequence[AnyApplication], what: str, condition: Callable[[AnyApplication], bool]
) -> None:
    """Waits until each application has met a condition. Fails as soon as one of them does."""
    waiting = list(applications)

    def is_first_ready() -> bool:
        failures = [f"{it.name}: {it.failure()}" for it in applications if it.failure()]
        assert not failures, "\n".join([f"not every application {what}", *failures])
        return condition(waiting[0])

    while waiting:
        cluster.until(f"{waiting[0].name} {what}", is_first_ready)
        waiting.pop(0)


def await_progress(cluster: Cluster, applications: Sequence[Application], when: str) -> None:
    goals = {it: it.batches + BATCHES_PER_PHASE for it in applications}
    await_all(cluster, applications, f"works {when}", lambda it: it.batches >= goals[it])


def finish(cluster: Cluster, applications: Sequence[Application]) -> None:
    """Ends the input of the producers, and waits for their last checks."""
    for it in applications:
        it.is_stopping.set()
    await_all(cluster, applications, "finishes", lambda it: it.producer.poll() == 0)
