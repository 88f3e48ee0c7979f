"""Faults of real disks."""


def test_full_disks_lose_no_write(script):
    script("full_disk.py")
