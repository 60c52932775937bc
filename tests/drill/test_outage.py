"""The checks during the outage of a zone detect each failure. The server is OpenSSH's."""

import asyncio

import pytest

from raftmft.drill.outage import Outage
from raftmft.drill.traffic import Traffic

pytestmark = pytest.mark.slow


@pytest.fixture
def traffic(tmp_path):
    """Has uploaded a file of each size. Its second address fails for files of several chunks."""
    server = ["/usr/lib/openssh/sftp-server", "-d", str(tmp_path)]
    traffic = Traffic([server, ["prlimit", f"--fsize={1 << 20}", "--core=0", *server]], ".")
    asyncio.run(traffic.upload_each_size(0, "before"))
    return traffic


def test_a_member_that_takes_only_small_files_fails(traffic):
    outage = Outage("east")
    (failure,) = asyncio.run(outage.check(traffic, {"b1": 0, "b2": 1}, 60))
    assert failure.startswith("an upload through b2 failed while zone east was down")
    assert (outage.uploaded_through, outage.files_read) == (["b1"], 3)


def test_missing_and_changed_files_are_found(traffic, tmp_path):
    _, gone, changed = traffic.record.stored
    (tmp_path / gone).unlink()
    (tmp_path / changed).write_bytes(b"0")
    outage = Outage("east")
    (failure,) = asyncio.run(outage.check(traffic, {"b1": 0}, 60))
    assert "2 acknowledged files could not be read" in failure
    assert (outage.unreadable, outage.files_read) == ([gone, changed], 1)


def test_nothing_counts_after_the_zone_may_have_returned(traffic):
    outage = Outage("east")
    failures = asyncio.run(outage.check(traffic, {"b1": 0}, 0))
    assert ["did not finish" in failure for failure in failures] == [True, True]
    assert outage == Outage("east")
