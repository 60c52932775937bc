"""Tables fit, lose nothing, and break no word."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.cells import cell_len

from raftmft.cli.common.tables import table_lines, wrapped

pytestmark = pytest.mark.slow

WORD = st.text("abc/+:日", min_size=1, max_size=30) | st.just("f" * 64) | st.integers(0, 1 << 64)


@given(st.lists(st.lists(WORD, min_size=6, max_size=6), max_size=4))
def test_a_table_fits_80_columns_without_truncating_cells(rows) -> None:
    lines = table_lines(("name", "fingerprint", "a", "b", "c", "valid until"), rows, 80)
    assert max(map(cell_len, lines)) <= 80
    assert {str(cell) for row in rows for cell in row} <= set(" ".join(lines).split())


def test_wide_cells_move_below_their_row_unless_the_output_is_piped() -> None:
    table = ("name", "digest", "size"), [("a", "f" * 20, 5), ("b\x1b", None, 1000)]
    assert table_lines(*table, 26) == [
        "name     size",
        "a           5",
        "    digest:",
        "    " + "f" * 20,
        "b\\u001b  1000",
    ]
    assert len(table_lines(*table, None)) == 3


def test_a_number_stays_with_its_unit() -> None:
    assert wrapped("room for 1.5 GiB of files", 13) == ["room for", "1.5 GiB of", "files"]
    assert wrapped("SHA256:ab0 SHA256:cd", 13) == ["SHA256:ab0", "SHA256:cd"]
