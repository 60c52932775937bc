"""The status names the evidence if it matters for a disk that is short of space."""

import pytest

from raftmft.features.as2.problems import space_entries


@pytest.mark.parametrize(
    ("disk", "size_bytes", "is_named"),
    [("fine", 50, False), ("full", 1, False), ("filling", 2, True), ("full", 2, True)],
)
def test_the_status_warns_if_as2_evidence_uses_scarce_disk_space(disk, size_bytes, is_named):
    status = {"as2_evidence_bytes": size_bytes, "members": [{"disk": disk, "disk_size_bytes": 100}]}
    assert ("as2.keep_content_s" in str(list(space_entries(status)))) == is_named
