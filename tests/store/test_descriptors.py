"""The last open files are known by the number of the newest."""

from __future__ import annotations

import gc
import os
import resource
from collections.abc import Iterator

import pytest

from raftmft.store.descriptors import KEPT, are_few, share

pytestmark = pytest.mark.slow


@pytest.fixture
def few() -> Iterator[int]:
    """This process may have 256 open files beyond those that earlier tests left."""
    gc.collect()  # so that none of those is closed meanwhile
    limit = max(map(int, os.listdir("/proc/self/fd"))) + 256
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    yield limit
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_the_last_file_descriptors_are_reserved(few: int) -> None:
    opened = [os.open("/dev/null", os.O_RDONLY)]
    try:
        while not are_few(opened[-1]):
            opened.append(os.open("/dev/null", os.O_RDONLY))
        left = 1
        with pytest.raises(OSError, match="Too many open files"):
            while True:
                opened.append(os.open("/dev/null", os.O_RDONLY))
                left += 1
        assert KEPT - 3 <= left <= KEPT, "holes below are the only difference"
    finally:
        for each in opened:
            os.close(each)
    assert share(1000) == few // 8 and share(5) == 5
