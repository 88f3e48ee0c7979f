"""SORT, SORT_RO and LCS."""

from __future__ import annotations

from random import Random

from grammar import SHARED
from wire import Error, Reply

CASES = """
# Users by their age, with their names.
SADD {u}ids 1 2 3 4
MSET {u}age:1 30 {u}age:2 20 {u}age:3 25 {u}name:1 Cy {u}name:2 Bo {u}name:3 Al
HSET {u}user:1 town Oslo
HSET {u}user:3 town Bern
SORT {u}ids BY {u}age:* GET # GET {u}name:* GET {u}user:*->town GET nothing GET {u}user:*->
SORT {u}ids BY {u}name:* ALPHA DESC
SORT {u}ids BY {u}name:*
SORT {u}ids BY nosort DESC STORE {u}list
LRANGE {u}list 0 -1
SORT {u}ids GET {u}name:* STORE {u}ids
LRANGE {u}ids 0 -1
SORT {u}none STORE {u}ids
EXISTS {u}ids
SORT_RO {u}list STORE {u}ids
SORT {u}list BY age:*
SORT {u}list GET *{u}
COMMAND GETKEYS SORT a ALPHA STORE b

# A rank with its score, and pages without values.
ZADD board 1.5 ann 2 bob 3 cy
ZRANK board ann WITHSCORE
ZREVRANK board ann withscore
ZRANK board dan WITHSCORE
ZRANK none ann WITHSCORE
ZRANK board ann WITHSCORES
ZRANK board ann WITHSCORE WITHSCORE
ZWALK board NOSCORES COUNT 1
ZWALK board NOVALUES
HSET user name ann town Oslo
ZRANK user name WITHSCORE
HWALK user NOVALUES
HWALK user MATCH t* NOVALUES
HWALK user NOSCORES
HWALK none NOVALUES

# Common subsequences. The last pair is beyond the limit of both servers.
MSET {s}a ohmytext {s}b mynewtext
LCS {s}a {s}b
LCS {s}a {s}b IDX MINMATCHLEN 4 WITHMATCHLEN
LCS {s}a {s}none IDX
SETRANGE {s}a 2046 x
SETRANGE {s}b 2046 x
LCS {s}a {s}b LEN
APPEND {s}a y
LCS {s}a {s}b LEN
SETRANGE {s}a 11584 x
SETRANGE {s}b 11584 x
LCS {s}a {s}b LEN
"""

ORDERED = ["k:sort-list", "k:sort-ranked"]
TEXTS = ["k:text1", "k:text2"]
SORTED = "k:sorted"
PATTERNS = ["k:weight:*", "k:record:*->field"]


def draw(random: Random) -> list[str]:
    choose = random.choice
    element, number = str(random.randrange(12)), choose(["1", "2", "-3.5", "1e1", "10", "inf"])
    key = choose([*ORDERED, *ORDERED, choose(SHARED)])
    limit = ["LIMIT", choose(["0", "1", "3", "-1", "100", "x"]), choose(["0", "2", "5", "-1", "9223372036854775807"])]
    # Valkey has no order for equal texts of BY, or for a set that is not sorted.
    how = choose([[], ["ALPHA"], ["BY", choose(PATTERNS)], ["BY", "nosort"] if key in ORDERED else []])
    gets = [word for _ in range(random.randrange(3)) for word in ("GET", choose(["#", *PATTERNS]))]
    options = [*how, *choose([[], limit]), *gets, *choose([[], ["ASC"], ["DESC"]])]
    told = random.sample([["LEN"], ["IDX"], ["IDX"], ["WITHMATCHLEN"], ["MINMATCHLEN", choose("023x")]], random.randrange(4))
    commands = [
        choose([["RPUSH", ORDERED[0], element], ["LTRIM", ORDERED[0], "-9", "-1"], ["ZADD", ORDERED[1], number, element]]),
        choose([["SET", f"k:weight:{element}", number], ["HSET", f"k:record:{element}", "field", number]]),
        ["SORT", key, *options],
        ["SORT_RO", key, *options],
        choose([["SORT", key, *options, "STORE", SORTED], ["LRANGE", SORTED, "0", "-1"]]),
        ["SET", choose(TEXTS), "".join(random.choices("abc", k=random.randrange(20)))],
        ["LCS", TEXTS[0], choose([TEXTS[1], TEXTS[1], choose(SHARED)]), *(word for words in told for word in words)],
    ]
    return choose(commands)


def reason(words: list[str], valkey: Reply, quorate: Reply) -> str | None:
    if not isinstance(quorate, Error):
        return None
    if words[0] == "LCS" and isinstance(valkey, Error) and "must contain string values" in valkey.text:
        return "LCS judges its options before it looks for its keys"
    return None
