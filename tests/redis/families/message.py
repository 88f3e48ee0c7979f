"""Commands on channels that have one reply. Those that subscribe are compared by `messages.py`."""

from __future__ import annotations

from random import Random

CASES = """
PUBLISH news hello
SPUBLISH news hello
PUBLISH news
PUBSUB CHANNELS
PUBSUB CHANNELS a b
PUBSUB SHARDCHANNELS *
PUBSUB NUMSUB
PUBSUB NUMSUB a b
PUBSUB SHARDNUMSUB a b
PUBSUB NUMPAT
PUBSUB NUMPAT a
PUBSUB nosuch
UNSUBSCRIBE
PUNSUBSCRIBE a
SUNSUBSCRIBE

MULTI
PUBLISH news hello
SET a 1
PUBLISH other hello
EXEC
MULTI
PUBLISH news hello
EXEC

CONFIG GET notify-keyspace-events
CONFIG SET notify-keyspace-events AKEn
CONFIG GET notify-key*
CONFIG SET notify-keyspace-events n$Kdx
CONFIG SET notify-keyspace-events Ex?
CONFIG SET notify-keyspace-events
CONFIG GET notify-keyspace-events
CONFIG SET notify-keyspace-events ""

CLIENT GETREDIR
CLIENT GETREDIR a
CLIENT TRACKINGINFO
CLIENT TRACKING
CLIENT TRACKING maybe
CLIENT TRACKING on what
CLIENT TRACKING on PREFIX
CLIENT TRACKING on PREFIX a
CLIENT TRACKING on REDIRECT 999999
CLIENT TRACKING on REDIRECT x
CLIENT TRACKING on BCAST OPTIN
CLIENT TRACKING on OPTIN OPTOUT
CLIENT TRACKING on BCAST PREFIX ab PREFIX a
CLIENT CACHING yes
CLIENT TRACKING on OPTIN NOLOOP
CLIENT CACHING no
CLIENT CACHING what
CLIENT CACHING yes
CLIENT TRACKINGINFO
PING
CLIENT TRACKINGINFO
CLIENT TRACKING on OPTOUT
CLIENT TRACKING on BCAST
CLIENT GETREDIR
CLIENT TRACKING off
CLIENT TRACKING on BCAST PREFIX b PREFIX a
CLIENT TRACKING on BCAST PREFIX bc
CLIENT TRACKING on BCAST PREFIX c
CLIENT TRACKINGINFO
CLIENT TRACKING off
"""


def draw(random: Random) -> list[str]:
    channel = random.choice(["news", "", "{a}b"])
    return random.choice(
        [
            ["PUBLISH", channel, "hello"],
            ["SPUBLISH", channel, ""],
            ["PUBSUB", random.choice(["CHANNELS", "NUMSUB", "SHARDCHANNELS", "SHARDNUMSUB", "NUMPAT"]), channel],
        ]
    )
