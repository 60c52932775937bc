"""Parsing of paths. test_openssh_requests.py shows where ".." and a trailing slash lead."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.core.names import check_path
from raftmft.files.paths import BadPath, parse_path, path_bytes


@pytest.mark.parametrize(
    ("raw", "names", "is_directory"),
    [
        (b"", (), True),
        (b".", (), True),
        (b"/", (), True),
        (b"..", (), False),
        (b"/../../..", (), False),
        (b"a/../../b", (b"a", b"..", b"..", b"b"), False),
        (b"/a//b/./c/", (b"a", b"b", b"c"), True),
        (b"a/.", (b"a",), True),
        (b"...", (b"...",), False),
        (b"\xff\xfe", (b"\xff\xfe",), False),
        (b"~", (b"~",), False),
        (b"a\\b", (b"a\\b",), False),
    ],
)
def test_paths_are_parsed_into_names(raw: bytes, names: tuple[bytes, ...], is_directory: bool) -> None:
    assert parse_path(raw) == (names, is_directory)


@given(st.text(alphabet="a./", max_size=30))
def test_a_parsed_path_without_dot_dot_is_valid_for_the_state_machine(text: str) -> None:
    path = parse_path(text.encode().replace(b"..", b"a")).names
    check_path(path)
    assert parse_path(path_bytes(path)).names == path


@pytest.mark.parametrize("raw", [b"a\0b", b"n" * 256, b"ok/" + b"n" * 300 + b"/..", b"/".join([b"d" * 200] * 21)])
def test_invalid_paths_are_refused(raw: bytes) -> None:
    with pytest.raises(BadPath):
        parse_path(raw)


def test_a_name_of_255_bytes_is_fine() -> None:
    assert parse_path(b"n" * 255).names == (b"n" * 255,)
