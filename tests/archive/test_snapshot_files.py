"""The files that `quorate snapshot` writes and reads."""

import fcntl
import os
import subprocess

from restoring import at, run


def test_a_save_replaces_no_pipe_and_no_link_to_the_standard_output(cluster, tmp_path, monkeypatch):
    (node,) = cluster.start()
    monkeypatch.chdir(tmp_path)
    pipe, link = tmp_path / "pipe", tmp_path / "stdout"
    os.mkfifo(pipe)
    link.symlink_to("/proc/self/fd/1")
    for name in pipe, link, "-", tmp_path:
        assert "needs a regular file" in run(cluster, "snapshot", "save", name, *at(node), code=2).stderr
    with (tmp_path / "output").open("wb") as output:
        assert subprocess.run([cluster.binary, "snapshot", "save", link, *at(node)], stdout=output, check=False).returncode == 2
    assert pipe.is_fifo() and link.is_symlink()


def test_a_backup_in_a_pipe_is_not_called_damaged(cluster):
    done = subprocess.run([cluster.binary, "snapshot", "status", "/dev/stdin"], input=b"x" * 100, capture_output=True, check=False)
    assert done.returncode == 1 and b"it is a pipe" in done.stderr


def test_a_save_leaves_the_file_of_a_running_save_alone(cluster, tmp_path):
    (node,) = cluster.start()
    backup, part = tmp_path / "backup", tmp_path / "backup.part"
    backup.write_text("of yesterday")
    part.write_text("unfinished")
    with part.open("r+b") as running:
        fcntl.flock(running, fcntl.LOCK_EX)
        assert "another save" in run(cluster, "snapshot", "save", backup, *at(node), code=1).stderr
        assert (backup.read_text(), part.read_text()) == ("of yesterday", "unfinished")
    # A save that was killed holds no lock.
    run(cluster, "snapshot", "save", backup, *at(node))
    assert "whole" in run(cluster, "snapshot", "status", backup).stdout and not part.exists()
