"""The etcd API over shards."""

import pytest


def test_leases_permissions_and_busy_keys(script):
    script("leases.py")


def test_old_data_switches_to_shards(script):
    script("old_data.py")


@pytest.mark.full
def test_lists_and_watches_during_splits(script):
    script("informers.py")


@pytest.mark.full
def test_quota_compaction_and_crashes(script):
    script("upkeep.py")
