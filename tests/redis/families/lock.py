"""Writes that depend on the value of a string. Valkey has no commands for locks, leases and rate limits: see locks.py."""

from __future__ import annotations

from random import Random

from grammar import SHARED

CASES = """
SET lock me NX PX 100000
SET lock me IFEQ other PX 200000
PTTL lock
SET lock me IFEQ me PX 200000
PTTL lock
SET lock new IFEQ me KEEPTTL GET
PTTL lock
SET lock new IFEQ
SET lock new IFEQ new IFEQ new
DELIFEQ lock me
DELIFEQ lock new
SET lock new IFEQ new
EXISTS lock

SETBIT bitmap 800000 1
SET bitmap new IFEQ other
SET bitmap new IFEQ other GET
DELIFEQ bitmap other
"""

VALUES = ["", "0", "1"]
OPTIONS = [["GET"], ["GET"], ["KEEPTTL"], ["EX", "10000"], ["PXAT", "1"], ["EX", "0"], ["NX"], ["XX"]]


def draw(random: Random) -> list[str]:
    key, value, expected = random.choice(SHARED), random.choice(VALUES), random.choice(VALUES)
    options = [["IFEQ", expected], *random.choices(OPTIONS, k=random.randrange(3))]
    random.shuffle(options)
    conditional = ["SET", key, value, *(word for option in options for word in option)]
    return random.choice([conditional, conditional, ["DELIFEQ", key, expected], ["SET", key, value], ["GET", key]])
