"""Installs Patroni and PostgreSQL, and runs them on 127.0.0.1.

If PostgreSQL is missing and this is root, Debian's packages are installed, whose own server is not used. PostgreSQL does not run as
root. Then it, and Patroni, run as the user `postgres` with Debian's Python, since that user may be unable to read the cache, target/
or the Python that runs this. For the same reason, Patroni is installed from PyPI into the test's directory.
"""

import http.client
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path

PACKAGES = ("patroni[etcd3,consul]==4.1.5", "py-consul==1.8.0", "psycopg[binary]==3.3.10")
DEBIAN_PACKAGES = ("postgresql", "python3")
DEBIAN_PYTHON = "/usr/bin/python3"
NO_POSTGRES = "there is no PostgreSQL; install the package postgresql"
USER = "postgres"
PASSWORD = "secret"
ANSWERS_WITHIN_S = 5


def find_postgres():
    """The directory of `postgres` and its tools; None if PostgreSQL is missing. As root, it installs Debian's packages."""
    def newest():
        found = Path("/usr/lib/postgresql").glob("*/bin/postgres")
        return max(found, key=lambda binary: float(binary.parts[-3]), default=shutil.which("postgres"))

    if not newest() and os.geteuid() == 0 and shutil.which("apt-get"):
        quietly("apt-get", "update", "-qq")
        quietly("apt-get", "install", "-y", "-qq", "--no-install-recommends", *DEBIAN_PACKAGES)
    return Path(found).resolve().parent if (found := newest()) else None


def postgres_binaries():
    return find_postgres() or sys.exit(NO_POSTGRES)


def quietly(*words):
    subprocess.run(words, env=os.environ | {"DEBIAN_FRONTEND": "noninteractive"}, check=True, stdin=subprocess.DEVNULL,
                   stdout=subprocess.DEVNULL)


class Host:
    """What all members share: the programs, and the user that they run as."""

    def __init__(self, home):
        self.home, self.postgres = home, postgres_binaries()
        self.python, self.user = sys.executable, {}
        if os.geteuid() == 0:
            home.chmod(0o755)
            self.python = DEBIAN_PYTHON
            self.user = {"user": USER, "group": pwd.getpwnam(USER).pw_gid, "extra_groups": []}
        packages = str(home / "packages")
        # pytest's virtual environment has no pip.
        pip = [Path(sys.base_prefix) / "bin" / "python3", "-m", "pip", "--python", self.python, "--disable-pip-version-check"]
        quietly(*pip, "install", "--quiet", "--root-user-action=ignore", "--target", packages, *PACKAGES)
        self.environment = os.environ | {"PYTHONPATH": packages, "PYTHONDONTWRITEBYTECODE": "1", "HOME": str(home)}

    def psql(self, statement, members, kind="any"):
        """Runs a statement at the first of these members that is of this kind, and returns the finished process."""
        at = ",".join(f"127.0.0.1:{member.port}" for member in members)
        where = f"postgresql://postgres@{at}/postgres?connect_timeout=2&target_session_attrs={kind}"
        words = [str(self.postgres / "psql"), "--no-psqlrc", "-qAt", "-v", "ON_ERROR_STOP=1", "-c", statement, where]
        return subprocess.run(words, env=os.environ | {"PGPASSWORD": PASSWORD}, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, check=False)

    def directory(self, name):
        path = self.home / name
        path.mkdir(mode=0o700)
        if self.user:
            shutil.chown(path, USER, self.user["group"])
        return path

    def start(self, words, directory, log):
        """Runs it in a session of its own, so that it can be killed with what it has started."""
        with open(log, "ab") as output:
            return subprocess.Popen([str(word) for word in words], cwd=directory, env=self.environment, **self.user,
                                    stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)


class Member:
    """A Patroni and its PostgreSQL. PostgreSQL listens on `port`, and Patroni's REST API on the next one."""

    def __init__(self, host, name, port, store, shared_settings, advertised_api=None):
        """`store` is the store's section of patroni.yml. `shared_settings` are those that Patroni keeps in the store."""
        self.host, self.name, self.port, self.process = host, name, port, None
        self.directory, self.log = host.directory(name), host.home / f"{name}.log"
        self.data = self.directory / "data"
        self.api = f"127.0.0.1:{port + 1}"
        settings = self.settings(shared_settings, advertised_api or self.api)
        (self.directory / "patroni.yml").write_text(json.dumps(settings | store))

    def settings(self, shared_settings, advertised_api):
        address = f"127.0.0.1:{self.port}"
        return {
            "scope": "quorate",
            "name": self.name,
            "restapi": {"listen": self.api, "connect_address": advertised_api},
            "bootstrap": {"dcs": shared_settings, "initdb": [{"encoding": "UTF8"}, "no-locale"]},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self.data),
                "bin_dir": str(self.host.postgres),
                "pgpass": str(self.directory / "pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres", "password": PASSWORD},
                    "replication": {"username": "replicator", "password": PASSWORD},
                },
                "pg_hba": [f"host {which} all 127.0.0.1/32 scram-sha-256" for which in ("all", "replication")],
                "parameters": {"unix_socket_directories": str(self.directory)},
            },
        }

    def start(self):
        words = [self.host.python, "-m", "patroni", "patroni.yml"]
        self.process = self.host.start(words, self.directory, self.log)

    def role(self):
        """The role of PostgreSQL: primary, replica, or sync_standby, which may take over; None if it has none yet."""
        try:
            with urllib.request.urlopen(f"http://{self.api}/health", timeout=ANSWERS_WITHIN_S) as answer:
                status = json.load(answer)
        except (OSError, http.client.HTTPException, ValueError):
            return None
        if status["role"] == "replica" and status.get("replication_state") != "streaming":
            return None
        return "sync_standby" if status.get("sync_standby") else status["role"]

    def kill(self):
        """kill -9 of both at the same time."""
        postmaster = int((self.data / "postmaster.pid").read_text().split()[0])
        os.killpg(self.process.pid, signal.SIGKILL)
        os.kill(postmaster, signal.SIGKILL)
        self.process.wait()
        self.process = None

    def stop(self):
        """Ends both; the data is not needed any more."""
        if not self.process:
            return
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
        if (self.data / "postmaster.pid").exists():
            words = [self.host.postgres / "pg_ctl", "stop", "--mode=immediate", "--timeout=10", "-D", self.data]
            self.host.start(words, self.directory, self.log).wait()
