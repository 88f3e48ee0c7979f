"""Stock programs that use etcd, and that only the `full` tier runs. Each is installed in the cache once."""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path

from local_cluster import CACHE, ROOT, conda_program, maven_jars

INTEROP = ROOT / "tests" / "interop"


@cache
def jetcd_class_path() -> str:
    jars = maven_jars("etcd-java", INTEROP / "java-clients" / "pom.xml")
    classes, javac = jars.with_name("classes"), shutil.which("javac") or sys.exit("javac is missing; see CONTRIBUTING.md")
    subprocess.run([javac, "-proc:none", "-cp", f"{jars}/*", "-d", classes, INTEROP / "java-clients" / "Recipes.java"], check=True)
    return f"{classes}:{jars}/*"


def coredns_program() -> str:
    """It has etcd's Go client 3.5.0, which sends its list of endpoints as the `:authority`."""
    return conda_program("coredns", "coredns", "1.8.4", searches_path=False)


def debian_etcdctl() -> Path:
    """etcdctl 3.4 on Debian 12. The package is only unpacked, so that it does not get onto PATH."""
    home = CACHE / "etcdctl-debian"
    program = home / "usr" / "bin" / "etcdctl"
    if not program.exists():
        with tempfile.TemporaryDirectory() as temporary:
            subprocess.run(["apt-get", "-qq", "download", "etcd-client"], cwd=temporary, stdin=subprocess.DEVNULL, check=True)
            subprocess.run(["dpkg-deb", "--extract", *Path(temporary).glob("*.deb"), home], check=True)
    return program
