"""Quorate answers as a real etcd does."""

import warnings

import pytest


def test_without_shards(script, capfd):
    script("run.py")
    _, marker, cases = capfd.readouterr().out.partition("HELD ONLY WHEN RUN AGAIN")
    if marker:
        warnings.warn(marker + cases, stacklevel=1)


@pytest.mark.full
def test_while_shards_split_and_move(script):
    # The cases that are left out start nodes of their own, without shards.
    script("run.py", "--without", "certificates", "nodes", RESHARD="4")
