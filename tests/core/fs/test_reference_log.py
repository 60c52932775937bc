"""The bound on the size of the reference log."""

from contextlib import closing

import pytest

from raftmft.core.fs import reference_log
from raftmft.core.fs.tables import IDS_BYTES, REFERENCE_LOG_BYTES
from raftmft.core.levels import RELEASE_0_4, RELEASE_0_5
from tests.support.core.machine_world import World

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("level", "chunks", "is_trimmed"), [(RELEASE_0_4, 60, False), (RELEASE_0_5, 1, False), (RELEASE_0_5, 60, True)]
)
def test_the_log_is_bounded_by_bytes_from_level_14(tmp_path, level, chunks, is_trimmed):
    world = World(tmp_path / "state.db")
    world.rise(level)
    with closing(world.machine) as machine:
        db = machine._db
        start = reference_log.head(machine._db)
        db.execute(
            "WITH RECURSIVE n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n WHERE i < 8000) "
            "INSERT INTO reference_log (ids) SELECT zeroblob(?) FROM n",
            (32 * chunks,),
        )
        first, size = db.execute(f"SELECT min(seq), {IDS_BYTES} FROM reference_log").fetchone()
        assert (first > 0) == is_trimmed
        if is_trimmed:
            assert REFERENCE_LOG_BYTES <= reference_log.bytes_after(db, start) <= size < 1.1 * REFERENCE_LOG_BYTES
