#!/usr/bin/env python3
"""Opens the page of `quorate lab serve`, and the site of `quorate lab export`, in a real headless Chromium, and does what a reader would.

    tests/page/lab_page.py target/release/quorate

Needs Node.js with npm, and Chromium: Debian's package is installed if there is none and this is root. The driver,
playwright-core, is installed in the cache.
"""

import argparse
import functools
import http.server
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools"))
from local_cluster import node_modules_with, stop_when_terminated

DRIVER = "playwright-core@1.65.1"
PAGE_WITHIN_S = 1500
OPENS_WITHIN_S = 30


def chromium():
    """The browser, installed if need be."""
    for name in ("chromium", "chromium-browser", "google-chrome"):
        if found := shutil.which(name):
            return found
    if os.geteuid() == 0 and shutil.which("apt-get"):
        quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL}
        environment = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
        subprocess.run(["apt-get", "update", "-qq"], env=environment, check=True, **quiet)
        subprocess.run(["apt-get", "install", "-y", "-qq", "--no-install-recommends", "chromium"], env=environment, check=True, **quiet)
        if found := shutil.which("chromium"):
            return found
    sys.exit("lab_page.py: there is no Chromium; install the package chromium")


def driver():
    """The directory of the package that drives it."""
    return node_modules_with("page-driver", DRIVER)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", help="the binary `quorate`")
    parser.add_argument("--pictures", metavar="DIRECTORY", help="leave screenshots there")
    parser.add_argument("--sample", action="store_true", help="look at each protocol in one size of window, instead of all")
    args = parser.parse_args()
    stop_when_terminated()
    environment = os.environ | {"CHROMIUM": chromium(), "NODE_PATH": str(driver()), "PICTURES": args.pictures or ""}
    environment["ONE_SIZE_EACH"] = "1" if args.sample else ""
    return served(args.binary, environment) or exported(args.binary, environment)


def read(address, environment, *kind):
    """Has the browser do what a reader would. Returns the exit code."""
    script = Path(__file__).with_suffix(".cjs")
    return subprocess.run(["node", str(script), address, *kind], env=environment, timeout=PAGE_WITHIN_S, check=False).returncode


def served(binary, environment):
    """The page of a running lab."""
    words = [binary, "lab", "serve", "--listen", "127.0.0.1:0"]
    lab = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
    try:
        said = lab.stdout.readline()
        at = re.search(r"http://\S+", said)
        if not at:
            sys.exit(f"lab_page.py: the lab did not say where it is: {said!r}")
        return read(at[0], environment)
    finally:
        lab.terminate()
        lab.wait(OPENS_WITHIN_S)


def exported(binary, environment):
    """The same as plain files, below a path of a plain file server."""
    with tempfile.TemporaryDirectory() as root:
        subprocess.run([binary, "lab", "export", f"{root}/course"], check=True, stdin=subprocess.DEVNULL)
        handler = functools.partial(QuietHandler, directory=root)
        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                return read(f"http://127.0.0.1:{server.server_port}/course/", environment, "recorded")
            finally:
                server.shutdown()


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    """Serves files, and says nothing of it."""

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    sys.exit(main())
