"""The console and the lab in a real Chromium."""

from local_cluster import free_base_port


def test_console(script):
    script("console.py", "--port", str(free_base_port(3)))


def test_lab_served_and_exported(script):
    script("lab_page.py")
