"""The lab in a real Chromium."""

import pytest


@pytest.mark.full
@pytest.mark.parametrize("flags", [["--sample"], []], ids=["sample", "all"])
def test_lab_served_and_exported(script, flags):
    script("lab_page.py", *flags)
