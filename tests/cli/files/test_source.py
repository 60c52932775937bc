"""How an import reads a tree that is still in use."""

import os
from contextlib import closing

import pytest

from raftmft.cli.files import source_ids
from raftmft.cli.files.source import ImportSource, Unreadable


@pytest.fixture
def source(tmp_path):
    (tmp_path / "tree/d").mkdir(parents=True)
    (tmp_path / "tree/d/x").write_bytes(b"old!")
    with closing(ImportSource(str(tmp_path / "tree"))) as opened:
        yield opened


def test_the_last_piece_is_withheld_if_the_file_was_rewritten_with_its_size_and_mtime(source, tmp_path):
    *_, found = source.walk()
    pieces = source.read(found, most_bytes=2)
    assert next(pieces) == b"ol"
    (tmp_path / "tree/d/x").write_bytes(b"new!")
    os.utime(tmp_path / "tree/d/x", ns=(0, found.status.st_mtime_ns))
    with pytest.raises(Unreadable, match="changed while it was read"):
        next(pieces)
    assert [*source.walk()][-1].stamp != found.stamp


def test_a_pattern_with_a_slash_matches_the_path_and_another_the_name(source, tmp_path):
    for pattern, expected in (("x", [b"", b"d"]), ("/x", [b"", b"d", b"d/x"]), ("d/*", [b"", b"d"]), ("/d/", [b""])):
        with closing(ImportSource(str(tmp_path / "tree"), [pattern])) as some:
            assert [found.path for found in some.walk()] == expected, pattern
            assert some.selects(b"d/gone/y", is_directory=False) == ("d" not in pattern)


def test_a_directory_that_becomes_a_link_is_not_followed(source, tmp_path):
    *_, found = source.walk()
    walk = source.walk()
    assert [next(walk).path, next(walk).path] == [b"", b"d"]
    (tmp_path / "other").mkdir()
    (tmp_path / "other/x").write_bytes(b"mine")
    (tmp_path / "tree/d").rename(tmp_path / "moved")
    (tmp_path / "tree/d").symlink_to(tmp_path / "other")
    assert b"d/x" not in [one.path for one in walk]
    with pytest.raises(Unreadable):
        next(source.read(found))


def test_an_exclusion_matches_case_commas_and_single_bytes(tmp_path):
    with closing(ImportSource(str(tmp_path), ["Old", "a,b", "!x", "caf??"])) as some:
        assert [
            name for name in ("Old", "old", "a,b", "a", "!x", "café") if some.selects(name.encode(), is_directory=False)
        ] == ["old", "a"]


def test_an_entry_is_missing_only_if_that_is_certain(source, tmp_path):
    (tmp_path / "tree/link").symlink_to("d")
    assert [source.type_at(path) for path in (b"d/y", b"d/x/y", b"link/x", b"n" * 300 + b"/x")] == [0, 0, 0, None]


def test_a_source_id_depends_on_the_host_directory_and_mounted_file_system(tmp_path, monkeypatch):
    monkeypatch.setattr(source_ids, "MOUNT_TABLE", table := tmp_path / "mounts")
    table.write_text("sda / ext4\nnas:/a /old/acme/on\\040nas nfs\n")
    ids = source_ids.SourceIds("/old/acme", b"")
    local = ids.of(b"in/x")
    mounted = ids.of(b"on nas/x")
    assert source_ids.SourceIds("/old/acme/in/", b"in").of(b"x") == local
    assert source_ids.SourceIds("/old/other", b"").of(b"in/x") != local
    table.write_text("sda / ext4\n")
    ids.read_mounts()
    assert ids.of(b"in/x") == local and ids.of(b"on nas/x") != mounted
    monkeypatch.setattr(source_ids.socket, "gethostname", lambda: "another")
    assert source_ids.SourceIds("/old/acme", b"").of(b"in/x") != local
