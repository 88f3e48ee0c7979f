"""Each file of this folder without a suffix is a case: see README.md."""

from pathlib import Path

import pytest


@pytest.mark.parametrize("name", sorted(path.name for path in Path(__file__).parent.iterdir() if path.is_file() and not path.suffix))
def test_case(script, name):
    script(name)
