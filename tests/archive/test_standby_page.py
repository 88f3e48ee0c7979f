"""The commands of docs/operate/standby.md print what the page shows."""

import re
import shlex

import pytest
from local_cluster import ROOT
from nodes import WITHIN_S
from restore_points import archive_to_folder
from restoring import at, b64, etcd, redis, run
from standbys import Standby, await_fence, start_standby

PAGE = (ROOT / "docs/operate/standby.md").read_text()
URL = "s3://backups/shop"


def shapes(text):
    """The lines without their ids, times, numbers and the widths of their columns."""
    lines = re.sub(r"[\d.]+", "N", re.sub(r"\b[0-9a-f]{12,16}\b", "ID", text)).replace("entries", "entry").splitlines()
    return [" ".join(line.split()) for line in lines]


@pytest.mark.full
def test_a_switch_and_a_promotion_print_what_the_page_shows(cluster):
    examples = re.findall(r"^\$ quorate (.*)\n((?:[^$`].*\n)*)", PAGE, re.MULTILINE)
    east = cluster.start(3, ["--redis"])
    cluster.await_level()
    archive = archive_to_folder(cluster, interval="1s")
    west = start_standby(cluster, archive, 3, ["--redis"])
    west.catch_up()

    def check(beginning, *flags, code=0, name="west"):
        """Runs the first unchecked example with this beginning. Its `...` stands for any lines."""
        command, shown = example = next(it for it in examples if it[0].startswith(beginning))
        examples.remove(example)
        words = shlex.split(re.sub(r" --endpoints \S+", "", command).replace(URL, str(archive)))
        done = run(cluster, *words, *flags, code=code)
        printed = (done.stdout + done.stderr).replace(str(archive), URL).replace(name, "west")
        print(f"$ quorate {command}\n{printed}")
        if "...\n" in shown:
            assert set(shapes(shown.replace("...\n", ""))) <= set(shapes(printed))
        else:
            assert shapes(shown) == shapes(printed)

    check("status", *at(west.nodes[0]))
    check("standby status")
    check("standby switch", f"--wait={WITHIN_S}s", *at(east[0]))
    west.take_over()
    former = Standby(cluster, archive, east, "former-1")
    former.catch_up()

    old = west.nodes[0]
    run(cluster, "backup", "set", "--interval=1h", *at(old))
    former.until("it knows the interval", lambda _: all(it.metric("quorate_standby_interval_seconds") == 3600 for it in east))
    etcd(cluster, old, "kv/put", key=b64("k"))
    redis(cluster, old).ask("SET", "k", "v")
    check("standby promote", name=former.name)
    former.take_over()
    await_fence(west.nodes)
    cluster.until("it names the lost writes", lambda: "the new cluster lacks" in (old.command("status") or ""))
    check("put", *at(old), code=1)
    check("status", *at(old), name=former.name)
    assert not examples
