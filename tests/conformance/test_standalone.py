"""Quorate answers as a real etcd does. Only the `full` tier runs one; the others compare with its recorded answers."""

import pytest


@pytest.mark.parametrize("flags", [pytest.param([], id="recorded"), pytest.param(["--live"], id="live", marks=pytest.mark.full)])
def test_without_shards(script, flags):
    script("run.py", *flags)


@pytest.mark.full
def test_while_shards_split_and_move(script):
    # The cases that are left out start nodes of their own, without shards.
    script("run.py", "--without", "certificates", "nodes", RESHARD="4")
