"""System clocks that a test sets, through libfaketime."""

from pathlib import Path


class Clocks:
    """The system clocks of the nodes, by index."""

    def __init__(self, directory):
        self.directory = directory
        self.library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
        assert self.library, "these tests need libfaketime: apt-get install libfaketime"

    def environment(self, index):
        self.set(index, 0)
        return {
            "LD_PRELOAD": str(self.library),
            "FAKETIME_TIMESTAMP_FILE": str(self.directory / f"clock{index}"),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }

    def set(self, index, ahead_s):
        (self.directory / "next").write_text(f"{ahead_s:+}")
        (self.directory / "next").rename(self.directory / f"clock{index}")
