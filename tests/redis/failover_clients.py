"""Installs Jedis, Lettuce, Redisson and go-redis in the cache, each in a program that has only default settings.

A program takes a mode (plain, cluster or sentinel) and ports. For each line of its input, it writes that line to 32 keys and reads
them. It repeats a command that fails, with the same client object, and then prints the number of errors.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

from local_cluster import go_programs, maven_jars

HERE = Path(__file__).resolve().parent
# These programs run briefly and beside others, so the optimising compiler would only take processor time.
JAVA_OPTIONS = ("-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")


@cache
def java_class_path() -> str:
    jars = maven_jars("redis-java", HERE / "java-clients" / "pom.xml")
    classes, javac = jars.with_name("classes"), shutil.which("javac") or sys.exit("javac is missing; see CONTRIBUTING.md")
    subprocess.run([javac, "-proc:none", "-cp", f"{jars}/*", "-d", classes, HERE / "java-clients" / "Failover.java"], check=True)
    return f"{classes}:{jars}/*"


@cache
def go_program() -> Path:
    return go_programs("redis-go", HERE / "go-clients") / "failover"


def command(client: str) -> list[str]:
    """The start of a client's command line."""
    if client == "go-redis":
        return [str(go_program())]
    return ["java", *JAVA_OPTIONS, "-cp", java_class_path(), "Failover", client]
