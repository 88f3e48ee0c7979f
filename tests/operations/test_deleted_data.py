"""A node whose files are deleted while it runs must not go on acknowledging writes."""

import shutil
from pathlib import Path

import pytest
from nodes import WITHIN_S


@pytest.mark.parametrize("keeps_folder", [False, True], ids=["folder", "contents"])
def test_a_node_ends_when_its_data_is_deleted(cluster, keeps_folder):
    (node,) = cluster.start(1)
    assert node.command("put", "a", "1") is not None
    data_dir = Path(node.flags["--data-dir"])
    gone = data_dir.rename(cluster.directory / "gone")
    if keeps_folder:
        data_dir.mkdir()
    shutil.rmtree(gone)
    assert node.process.wait(WITHIN_S) == 1
    assert "was deleted or moved" in node.log.read_text()
