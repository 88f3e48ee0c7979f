"""Random commands that are sent together: as a pipeline, in a transaction, or by a script that may not declare its keys."""

from __future__ import annotations

import json
from dataclasses import dataclass

from families import bitmap, sort
from grammar import SHARED, Grammar, Words
from servers import STRING_BYTES_MAX
from wire import Connection, Reply

# These need further requests to be compared.
ALONE = {"WALK", "HWALK", "SWALK", "ZWALK", "SPOP"}
SCRIPT = "local r = {} for i, words in ipairs(cjson.decode(ARGV[1])) do r[i] = redis.pcall(unpack(words)) end return r"
# Each value names the next key, so the script finds its keys only while it runs.
CHASE = "local at = ARGV[1] for _ = 1, 4 do at = redis.call('incrby', 'hop:' .. at, at + 1) % 11 end return at"


@dataclass
class Batch:
    """`requests` execute `commands`. If the two differ, the last reply holds the replies of the commands."""

    commands: list[Words]
    requests: list[Words]

    def send(self, connection: Connection) -> list[tuple[Words, Reply]]:
        """Each request and each executed command, with its reply."""
        replies = connection.pipeline(self.requests)
        if self.commands != self.requests and isinstance(replies[-1], list):
            return [*zip(self.requests, replies[:-1], strict=False), *zip(self.commands, replies[-1], strict=False)]
        return list(zip(self.requests, replies, strict=True))


def in_transaction(commands: list[Words]) -> list[Words]:
    return [["MULTI"], *commands, ["EXEC"]]


def in_script(commands: list[Words], declared: Words) -> Words:
    return ["EVAL", SCRIPT, str(len(declared)), *declared, json.dumps(commands)]


def draw_batch(grammar: Grammar) -> Batch:
    random = grammar.random
    commands = [draw_command(grammar) for _ in range(random.randint(2, 6))]
    keys = random.sample(SHARED, random.randrange(4))
    form = random.choice(["pipeline", "transaction", "script"])
    if form == "script":
        return Batch(commands, [in_script(commands, keys)])
    if random.random() < 0.2:
        commands.insert(random.randrange(len(commands)), ["EVAL", CHASE, "0", str(random.randrange(11))])
    if form == "pipeline":
        return Batch(commands, commands)
    between = grammar.database() if random.random() < 0.3 else ["SET", grammar.key(), grammar.value()]
    watch = [["WATCH", *keys], between] if keys else []
    return Batch(commands, [*watch, *in_transaction(commands)])


def draw_command(grammar: Grammar) -> Words:
    """A command within the limits: beyond them, Quorate aborts the whole transaction on purpose."""
    random = grammar.random
    rules = [grammar.several, grammar.two_keys, grammar.all_keys, grammar.collections.several_sorted, *[grammar.draw] * 10]
    while True:
        words = random.choice([sort.draw, bitmap.draw])(random) if random.random() < 0.15 else random.choice(rules)()
        if words[0] not in ALONE and str(STRING_BYTES_MAX) not in words:
            return words
