"""The tables of docs/services/compatibility.md, which the tests hold to be true."""

from __future__ import annotations

import re

from consul_transcript import UNKNOWN_SESSION
from local_cluster import ROOT

PAGE = ROOT / "docs" / "services" / "compatibility.md"
PLACEHOLDER = re.compile(r"\b(KEY|NAME|ID|NODE|STATE|SESSION)\b")
EXAMPLES = {"KEY": "secret", "NAME": "secret", "ID": "secret", "NODE": "quorate", "STATE": "any", "SESSION": UNKNOWN_SESSION}


def section(heading: str) -> str:
    return PAGE.read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def calls(heading: str) -> list[tuple[str, str]]:
    """The method and path of each call that a section names."""
    found = re.findall(r"`(GET|PUT|POST|DELETE) ([^`]+)`", section(heading))
    assert found, heading
    return found


def example(path: str) -> str:
    return PLACEHOLDER.sub(lambda found: EXAMPLES[found[0]], path)


def pattern(method: str, path: str) -> re.Pattern[str]:
    """Matches the requests of a transcript that make this call."""
    return re.compile(f"{method} {PLACEHOLDER.sub('[^ ?]+', path)}([ ?]|$)")
