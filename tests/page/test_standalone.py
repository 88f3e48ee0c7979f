"""The lab in a real Chromium."""

import pytest


@pytest.mark.full
def test_lab_served_and_exported(script):
    script("lab_page.py")
