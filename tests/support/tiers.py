"""The three tiers of the test suite, and what a test does differently in a soak. See CONTRIBUTING.md.

quick   ./scripts/test         tests that are not marked `slow`; in END_TO_END_FOLDERS, only those marked `promise`
all     ./scripts/test --all   all tests but those marked `soak`; --remaining omits the quick ones
soak    ./scripts/soak full    all tests, at their full size
        ./scripts/soak timing  tests marked `timed`, one at a time, with production timings and limits on elapsed time
"""

from __future__ import annotations

import functools
import os
import re
import subprocess
from collections.abc import Collection
from pathlib import Path

SOAK_VARIABLE = "RAFTMFT_SOAK"
IN_SOAK = bool(os.environ.get(SOAK_VARIABLE))
IS_TIMED = os.environ.get(SOAK_VARIABLE) == "timing"
USES_GATEWAY = os.environ.get(SOAK_VARIABLE) == "gateway"

# The two parts of the suite.
QUICK = "quick"
REMAINING = "remaining"

END_TO_END_FOLDERS = ("tests/e2e", "tests/panel")
SERVER_FOLDERS = ("/usr/sbin/", "/usr/lib/openssh/")

test_is_marked_timed = True
"""False during a test that lacks the mark (tests/conftest.py)."""


def _is_end_to_end(file: Path, checkout: Path) -> bool:
    return str(file).startswith(tuple(f"{checkout}/{folder}/" for folder in END_TO_END_FOLDERS))


def part_of(marks: Collection[str], file: Path, checkout: Path) -> str:
    """Returns the part of the suite to which a test with these marks belongs."""
    is_quick = "slow" not in marks and ("promise" in marks or not _is_end_to_end(file, checkout))
    return QUICK if is_quick else REMAINING


@functools.cache
def parts_in(file: Path, checkout: Path) -> set[str]:
    """Returns the parts that may have tests in a file. It only reads the text, because importing takes much longer,
    and may need libraries that the quick tier does not install.
    """
    text = file.read_text(encoding="utf-8")
    if re.search(r"^pytestmark = \[?\s*pytest\.mark\.slow\b", text, re.MULTILINE):
        return {REMAINING}
    if _is_end_to_end(file, checkout):
        return {QUICK, REMAINING} if "mark.promise(" in text else {REMAINING}
    return {QUICK, REMAINING} if "mark.slow" in text else {QUICK}


def files_of(part: str | None, checkout: Path) -> list[Path]:
    """Returns the test files that a part imports, or all of them for None."""
    return [
        file for file in sorted(checkout.glob("tests/**/test_*.py")) if part is None or part in parts_in(file, checkout)
    ]


def scaled[T](suite: T, soak: T) -> T:
    """A number of rounds, a size or a list of cases: the first value in the suite, the second in a soak."""
    return soak if IN_SOAK else suite


def assert_within(took_s: float, limit_s: float, what: str) -> None:
    """An upper limit on elapsed time. Only the timing soak enforces it, since only there the machine is idle."""
    assert test_is_marked_timed, "mark this test `timed`, or the timing soak will not run it"
    assert not IS_TIMED or took_s <= limit_s, f"{what}: {took_s:.3f} s, but the limit is {limit_s} s"


def forbid_servers() -> None:
    """Fails any test that starts one of the system's servers. Tests find those without PATH, so CI cannot hide them."""
    start = subprocess.Popen.__init__

    def start_unless_server(self, args, *more, **options):
        for word in map(str, args if isinstance(args, list | tuple) else [args]):
            assert not word.startswith(SERVER_FOLDERS), f"mark this test `slow`, because it needs {word}"
        start(self, args, *more, **options)

    subprocess.Popen.__init__ = start_unless_server
