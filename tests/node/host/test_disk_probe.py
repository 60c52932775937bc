"""The probe of an idle disk."""

from __future__ import annotations

import errno
import os
from contextlib import closing
from pathlib import Path

import pytest

from raftmft.node.host.disk_probe import DiskProbe
from tests.support.cluster.harness import wait_for


@pytest.mark.parametrize(("code", "is_pending"), [(errno.EIO, True), (errno.ENOSPC, False)])
def test_only_a_failure_of_the_disk_counts_as_an_unfinished_sync(tmp_path: Path, code: int, is_pending: bool) -> None:
    def fail(_: int) -> None:
        raise OSError(code, os.strerror(code))

    with closing(DiskProbe(tmp_path)) as probe:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(os, "fdatasync", fail)
            probe.begin()
            wait_for("the probe", lambda: probe.last_sync[1] and bool(probe.pending_s) == is_pending)
        wait_for("the recovery", lambda: probe.begin() or not probe.pending_s)
        assert not list(tmp_path.iterdir())
