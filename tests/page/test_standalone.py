"""The lab in a real Chromium."""


def test_lab_served_and_exported(script):
    script("lab_page.py")
