"""Each file of this folder without a suffix is a case: see README.md."""

from pathlib import Path

import pytest

NAMES = sorted(path.name for path in Path(__file__).parent.iterdir() if path.is_file() and not path.suffix)
FULL = {
    "answer-before-the-request-ends",
    "any-address-takes-ipv6",
    "calls-that-require-a-leader",
    "connection-idle-for-a-minute",
    "flags-of-kubeadm",
    "members-from-dns",
}


@pytest.mark.parametrize("name", [pytest.param(name, marks=[pytest.mark.full] if name in FULL else []) for name in NAMES])
def test_case(script, name):
    script(name)
