"""etcd's transcripts, kept in `recorded/` so that a comparison needs no etcd. There is a file for each file of cases."""

from pathlib import Path

FOLDER = Path(__file__).resolve().parent / "recorded"
HEADING = "=== "


def read():
    """The lines of each recorded case, by its name."""
    recorded = {}
    for file in sorted(FOLDER.glob("*.txt")):
        for line in file.read_text(encoding="utf-8").removesuffix("\n").split("\n"):
            if line.startswith(HEADING):
                lines = recorded[line.removeprefix(HEADING)] = []
            else:
                lines.append(line)
    return recorded


def write(recorded, names):
    """Writes the recorded cases among these names, in their order."""
    files = {}
    for name in filter(recorded.__contains__, names):
        files.setdefault(name.partition(".")[0], []).extend([HEADING + name, *recorded[name]])
    FOLDER.mkdir(exist_ok=True)
    for old in FOLDER.glob("*.txt"):
        old.unlink()
    for stem, lines in files.items():
        (FOLDER / f"{stem}.txt").write_text("\n".join(lines) + "\n", encoding="utf-8")
