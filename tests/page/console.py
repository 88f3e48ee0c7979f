#!/usr/bin/env python3
"""Opens the console of a cluster in a real headless Chromium, kills the leader, and switches users on. Then does
what an operator would with a cluster whose etcd keyspace is in shards.

    tests/page/console.py target/release/quorate

Needs what `lab_page.py` needs.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "redis"))

from lab_page import chromium, driver
from servers import quorate, running

NODES = 3
WITHIN_S = 200
SHARDS = 4
SHARDS_WITHIN_S = 60
KEYS = 40
# Keys to split before, in their order, and how the page must show them.
SPLITS = {
    b"k<script>alert(\"1\")</script>'\n\x1b\xff\\" + "\u202eé".encode(): (
        r"""k<script>alert("1")</script>'\n\u001b\xff\\\u202eé"""
    ),
    b"l" * 60_000: "l" * 64 + "…",
}

# Opens the page, logs in if a user is given, and prints what it shows once the expected shards all have a leader.
READ_PAGE = """
const { address, ids, user, picture } = JSON.parse(process.argv[1]);
(async () => {
  const args = ["--disable-gpu", "--disable-background-networking", "--disable-component-update"];
  const browser = await require("playwright-core").chromium.launch({ executablePath: process.env.CHROMIUM, args });
  try {
    const page = await browser.newPage();
    const errors = [];
    page.on("pageerror", (error) => errors.push(error.message));
    page.on("dialog", (dialog) => errors.push("a script of a user ran") && dialog.dismiss());
    await page.goto(address);
    if (user) {
      await page.fill("[name=name]", user);
      await page.fill("[name=password]", "secret");
      await page.click("#login button");
    }
    const shown = await page.waitForFunction((ids) => {
      const all = (selector) => [...document.querySelectorAll(selector)];
      const rows = all("#range-rows tr").map((row) => [...row.cells].map((cell) => cell.textContent));
      return String(rows.map((row) => row[0])) === String(ids) && rows.every((row) => row[2] !== "none") && {
        rows,
        widths: all("#strip rect").map((segment) => segment.getBoundingClientRect().width),
        fills: all("#strip rect").map((segment) => getComputedStyle(segment).fill),
        colours: Object.fromEntries(all("#members li").map((card) =>
          [card.querySelector("h3 span").textContent, getComputedStyle(card).borderLeftColor])),
        verdict: document.querySelector("#verdict").textContent,
        markup: all("main script, #range-rows code *").length,
        arcs: all("#ring path").length,
      };
    }, ids).then((handle) => handle.jsonValue());
    const cut = [];
    for (const width of [1440, 1024, 390]) {
      await page.setViewportSize({ width, height: 900 });
      const isWide = (selector) => page.$eval(selector, (box) => box.scrollWidth > box.clientWidth);
      if (await isWide("html") || await isWide("#ranges")) cut.push(width);
      if (picture) await page.screenshot({ path: `${picture}-${width}.png`, fullPage: true });
    }
    console.log(JSON.stringify({ ...shown, cut, errors }));
  } finally {
    await browser.close();
  }
})();
"""


def holds(what: str, claim: bool, seen: object) -> None:
    if not claim:
        sys.exit(f"FAILED  {what}: {seen}")
    print(f"ok      {what}", flush=True)


def call(port: int, method: str, **fields: bytes) -> dict:
    """Calls the JSON API."""
    body = json.dumps({name: base64.b64encode(value).decode() for name, value in fields.items()}).encode()
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/v3/{method}", body, timeout=SHARDS_WITHIN_S) as answer:
        return json.load(answer)


def await_shards(port: int, count: int, replicas: int = NODES) -> list[int]:
    """The ids of the shards in key order, once there are so many and each can be split."""
    deadline = time.monotonic() + SHARDS_WITHIN_S
    while True:
        ranges = call(port, "shards/ranges").get("ranges", [])
        ready = [it for it in ranges if it.get("leader") and not it.get("is_beginning") and len(it["members"]) == replicas]
        if len(ranges) == len(ready) == count:
            return [shard["id"] for shard in ranges]
        if time.monotonic() > deadline:
            sys.exit(f"FAILED  no {count} settled shards within {SHARDS_WITHIN_S} s: {ranges}")
        time.sleep(0.1)


def read_page(port: int, ids: list[int], user: str, environment: dict[str, str]) -> dict:
    """What the page shows to a user. Without a name, users must be switched off."""
    picture = environment["PICTURES"] and f"{environment['PICTURES']}/console-ranges-{user or 'open'}"
    task = json.dumps({"address": f"http://127.0.0.1:{port}/", "ids": ids, "user": user, "picture": picture})
    words = ["node", "-e", READ_PAGE, task]
    page = json.loads(subprocess.run(words, env=environment, timeout=WITHIN_S, check=True, stdout=subprocess.PIPE).stdout)
    holds("the page lists the shards in key order, without an error", not page["errors"], page["errors"])
    holds("at three widths nothing is cut off", not page["cut"], page["cut"])
    return page


def check_shards(page: dict) -> None:
    rows, widths = page["rows"], page["widths"]
    _, starts, leaders, replicas, keys, _, _ = zip(*rows, strict=True)
    holds("the first shard has no first key", starts[0] == "(the first)", starts)
    holds("keys are escaped and shortened", set(SPLITS.values()) <= set(starts), starts)
    holds("keys stay text", page["markup"] == 0, page["markup"])
    holds("replicas have their members' names", set(replicas) == {"n1 n2 n3"}, replicas)
    counts = [int(number) for number in keys]
    holds("all keys are counted", sum(counts) == KEYS, counts)
    colours = [page["colours"][leader] for leader in leaders]
    holds("each segment has the colour of its leader", page["fills"] == colours, page["fills"])
    holds("the fullest shard is the widest", widths[counts.index(max(counts))] > 2 * min(widths), widths)
    holds("an empty shard can be seen", 0 in counts and min(widths) >= 5, widths)
    holds("the hash keyspace is shown too", page["arcs"] > 0, page["arcs"])


def sharded_cluster(program: str, port: int, directory: Path, environment: dict[str, str]) -> None:
    """Splits shards before awkward keys. Reads the page without users, and as a user who may not see those keys."""
    command = [program, "up", "--nodes", str(NODES), "--shards", str(SHARDS), "--base-port", str(port)]
    redis = {"QUORATE_REDIS": "true", "QUORATE_REDIS_PORT_OFFSET": "2"}

    def run(*words: str | bytes) -> None:
        words = (program, *words, "--endpoints", f"127.0.0.1:{port}")
        subprocess.run(words, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, timeout=WITHIN_S)

    with running([*command, "--dir", str(directory / "sharded")], port + 2, directory / "sharded.log", redis):
        ids = await_shards(port, SHARDS)
        for number in range(KEYS):
            call(port, "kv/put", key=f"k{number}".encode(), value=b"value")
        for key in SPLITS:
            run("shards", "split", "--before", key)
            ids = await_shards(port, len(ids) + 1)
        check_shards(read_page(port, ids, "", environment))

        run("shards", "placement", "--replicas", "1")
        await_shards(port, len(ids), replicas=1)
        verdict = read_page(port, ids, "", environment)["verdict"]
        holds("with one replica of each shard, no member may fail", "None of them may fail" in verdict, verdict)

        run("user", "add", "root:secret")
        run("user", "grant-role", "root", "root")
        run("user", "add", "guest:secret")
        run("auth", "enable")
        starts = {row[1] for row in read_page(port, ids, "guest", environment)["rows"]}
        holds("a user without the role root is told why there are no keys", starts == {"(for root only)"}, starts)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    parser.add_argument("--port", type=int, default=23_400, help="the first of thirty ports")
    parser.add_argument("--pictures", metavar="DIRECTORY", default="", help="leave screenshots there")
    options = parser.parse_args()
    program = str(Path(options.program).resolve())
    environment = os.environ | {"CHROMIUM": chromium(), "NODE_PATH": str(driver()), "PICTURES": options.pictures}
    with tempfile.TemporaryDirectory() as name, quorate(program, options.port, Path(name), NODES):
        script = Path(__file__).with_suffix(".cjs")
        words = ["node", str(script), program, str(options.port), f"{name}/quorate"]
        if code := subprocess.run(words, env=environment, timeout=WITHIN_S, check=False).returncode:
            sys.exit(code)
    with tempfile.TemporaryDirectory() as name:
        sharded_cluster(program, options.port, Path(name), environment)


if __name__ == "__main__":
    main()
