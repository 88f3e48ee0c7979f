"""Each file of this folder without a suffix is a case: see README.md."""

import os
from pathlib import Path

import pytest
from libraries import install_libraries
from servers import exporter_program

CASES = sorted(path.name for path in Path(__file__).parent.iterdir() if path.is_file() and not path.suffix)
# Other tests of the main tier cover what the other cases do.
MAIN = {"client-that-asks-a-sentinel", "flags-of-a-compose-file", "login-for-each-request"}


@pytest.mark.parametrize("name", [it if it in MAIN else pytest.param(it, marks=pytest.mark.full) for it in CASES])
def test_case(script, name):
    environment = install_libraries()
    path = [environment["PATH"], *([str(exporter_program().parent)] if name.startswith("exporter") else [])]
    script(name, PATH=os.pathsep.join(path), NODE_PATH=environment["NODE_PATH"])
