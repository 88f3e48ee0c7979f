"""Splits and moves the shards of a cluster's etcd keyspace while a script uses it.

With `RESHARD=N` in the environment, every `QuorateCluster` of `compared_clusters` begins with N shards and is treated so.
"""

from __future__ import annotations

import base64
import json
import random
import threading
import time
import urllib.error
import urllib.request
from typing import Any

Json = dict[str, Any]

# Proxies that the environment names are not for 127.0.0.1.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
BEGUN_WITHIN_S = 60
PAUSE_S = 0.7
# The first changes follow each other more closely, for scripts that take only seconds.
FIRST_CHANGES, FIRST_PAUSE_S = 12, 0.15
# Shards are not merged, so the splits must end.
SPLITS_MAX = 32


class Refused(Exception):
    """A node has answered with an error."""


def ask(endpoint: str, path: str, token: str = "", timeout: float = 10, **request: object) -> Json:
    """One call of the JSON API."""
    head = {"Authorization": token} if token else {}
    call = urllib.request.Request(f"http://{endpoint}/v3/{path}", json.dumps(request).encode(), head)
    try:
        with OPENER.open(call, timeout=timeout) as answer:
            return dict(json.load(answer))
    except urllib.error.HTTPError as error:
        raise Refused(error.read().decode(errors="replace")) from None


def shards(endpoint: str, token: str = "") -> list[Json]:
    return list(ask(endpoint, "shards/ranges", token).get("ranges", []))


def is_at_rest(shard: Json) -> bool:
    return bool(shard.get("leader")) and not shard.get("is_beginning") and not shard.get("is_moving")


def wait_for_rest(endpoint: str, token: str = "", replicas: int | None = None) -> list[Json]:
    """The shards, once there are some and each has a leader, is in its place, and has so many replicas."""
    deadline = time.monotonic() + BEGUN_WITHIN_S
    while True:
        found = shards(endpoint, token)
        if found and all(is_at_rest(it) and replicas in (None, len(it["members"])) for it in found):
            return found
        if time.monotonic() > deadline:
            raise Refused(f"the shards have not come to rest within {BEGUN_WITHIN_S} s: {found}")
        time.sleep(0.1)


class Resharding(threading.Thread):
    """Splits the shard with the most keys, and moves a replica of it, in turns. What is refused is left out."""

    def __init__(self, endpoints: list[str], replicas: int) -> None:
        super().__init__(daemon=True)
        self.endpoints, self.splits, self.moves = endpoints, 0, 0
        self.is_over = threading.Event()
        self.members = [member["ID"] for member in ask(endpoints[0], "cluster/member/list")["members"]]
        wait_for_rest(endpoints[0])
        ask(endpoints[0], "shards/configure", replicas=replicas)
        wait_for_rest(endpoints[0], replicas=replicas)

    def run(self) -> None:
        chance = random.Random(1)
        while not self.is_over.wait(FIRST_PAUSE_S if self.splits + self.moves < FIRST_CHANGES else PAUSE_S):
            try:
                self.change(chance.choice(self.endpoints), chance)
            except (Refused, OSError):
                # The script may have stopped that node, or have enabled authentication.
                pass

    def change(self, endpoint: str, chance: random.Random) -> None:
        resting = [shard for shard in shards(endpoint) if is_at_rest(shard)]
        if not resting:
            return
        fullest = max(resting, key=lambda it: (int(it.get("keys", 0)), chance.random()))
        others = [member for member in self.members if member not in fullest["members"]]
        if self.splits < SPLITS_MAX and (not others or self.splits <= self.moves // 2):
            if int(fullest.get("keys", 0)) > 1:
                ask(endpoint, "shards/splitrange", id=fullest["id"])
            else:
                # Scripts have few keys at a time, and most of these are letters.
                letters = "".join(chance.choices("abcdefk", k=chance.choice([1, 1, 2])))
                ask(endpoint, "shards/splitrange", key=base64.b64encode(letters.encode()).decode())
            self.splits += 1
        elif others:
            ends = {"from": chance.choice(fullest["members"]), "to": chance.choice(others)}
            ask(endpoint, "shards/move", id=fullest["id"], **ends)
            self.moves += 1

    def stop(self) -> str:
        """Ends it, and says what it has done."""
        self.is_over.set()
        self.join()
        return f"{self.splits} splits and {self.moves} moves meanwhile"
