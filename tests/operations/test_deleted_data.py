"""A node whose files are deleted while it runs must not go on acknowledging writes."""

import time
from pathlib import Path

from nodes import WITHIN_S


def test_a_node_ends_when_its_data_is_deleted(cluster):
    (node,) = cluster.start(1)
    assert node.command("put", "a", "1") is not None
    # The other files stay. A new node still creates some, and a failure of that would end it for another reason.
    identity, deadline = Path(node.flags["--data-dir"], "IDENTITY"), time.monotonic() + WITHIN_S
    while node.process.poll() is None and time.monotonic() < deadline:
        # A new node may write this file once more.
        identity.unlink(missing_ok=True)
        time.sleep(0.1)
    assert node.process.poll() == 1 and "was deleted or moved" in node.log.read_text()
