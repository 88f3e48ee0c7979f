"""The pytest plugin that gives tests the binaries of releases, and fails a test of an upgrade that skips."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Generator

import pytest
from releases import LAST, BuildError, Release, binary_of, newest_below

FIXTURES = {"last_release", "release_below"}
BLAMES_A_RELEASE = re.compile(r"EARLIER_QUORATE|\breleases?\b", re.IGNORECASE)


@pytest.fixture(scope="session")
def last_release() -> str:
    """The binary of the last release, or the one that `EARLIER_QUORATE` names."""
    given = os.environ.get("EARLIER_QUORATE")
    if given and not (os.path.isfile(given) and os.access(given, os.X_OK)):
        pytest.fail(f"EARLIER_QUORATE names {given}, which is not a program", pytrace=False)
    return os.path.abspath(given) if given else built(LAST)


@pytest.fixture
def release_below(request: pytest.FixtureRequest) -> Callable[[int], str]:
    """`release_below(level)` is the binary of the newest release that does not know this feature level."""

    def binary(level: int) -> str:
        release = newest_below(level)
        if release == LAST:
            return str(request.getfixturevalue("last_release"))
        if not request.node.get_closest_marker("full"):
            pytest.fail(f"mark this test `full`: it needs {release.name}, and the first tier builds only the last release", pytrace=False)
        return built(release)

    return binary


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Function, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Turns a skip into a failure if it blames a release, or comes from the body of a test that has asked for a release.

    A mark or a fixture may still skip such a test for what the machine lacks.
    """
    report = yield
    if call.excinfo and isinstance(skip := call.excinfo.value, pytest.skip.Exception):
        # Only the request knows the fixtures that a test has asked for while it ran.
        names = getattr(item.funcargs.get("request"), "fixturenames", item.fixturenames)
        has_release = call.when == "call" and not FIXTURES.isdisjoint(names)
        if has_release or BLAMES_A_RELEASE.search(str(skip)):
            report.outcome, report.longrepr = "failed", f"a test of an upgrade may not skip: {skip}"
    return report


def built(release: Release) -> str:
    try:
        return str(binary_of(release))
    except BuildError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None
