"""Ordinary archives are read as their senders meant them. Any other archive is refused with one line."""

import io
import random
import zipfile

import pytest

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.features.rules.actions.zip_reader import BadArchive, ZipReader
from tests.support.rules.archives import Item, archive, unicode_path, unpacked


@pytest.mark.parametrize(
    ("items", "encoding", "paths"),
    [
        ([], "cp437", []),
        ([b"a\\b\\M\x81ller.csv", b"empty\\"], "cp437", ["a", "a/b", "empty", "a/b/Müller.csv"]),
        (["Отчёт".encode("cp866")], "cp866", ["Отчёт"]),
        (["表.csv".encode("cp932")], "cp932", ["表.csv"]),  # its second byte is a backslash
        (["学".encode("gbk"), "文件".encode("gbk")], "gbk", ["学", "文件"]),  # the first is also valid UTF-8
        (["é.csv".encode(), b"__MACOSX/", "__MACOSX/._é.csv".encode(), b".DS_Store"], "cp437", ["é.csv"]),
        ([Item("é".encode(), flags=0x800), b"\x81"], "cp437", ["é", "ü"]),
        (
            [Item(b"?", extra=unicode_path(b"?", "€")), Item(b"new", extra=unicode_path(b"old", "€"))],
            "cp437",
            ["€", "new"],
        ),
        ([b"/", b"./", b"./d//a", b"d/", b"d/", Item(b"e", b"", mode=0o40755)], "cp437", ["d", "e", "d/a"]),
        ([Item(b"-", mode=0o10600)], "cp437", ["-"]),
    ],
)  # Info-ZIP has read a pipe
async def test_entry_names_are_decoded_into_paths(items, encoding, paths):
    assert list(await unpacked(archive(*items), encoding)) == paths


@pytest.mark.parametrize("is_seekable", [True, False], ids=["sizes in headers", "data descriptors"])
@pytest.mark.parametrize("zip64_limit", [zipfile.ZIP64_LIMIT, 100])
async def test_archives_created_by_zipfile_are_read(monkeypatch, is_seekable, zip64_limit):
    monkeypatch.setattr(zipfile, "ZIP64_LIMIT", zip64_limit)
    files = {"zeros": bytes(2 * CHUNK_SIZE), "stored": random.randbytes(CHUNK_SIZE + 1), "d/é": b"x", "empty": b""}
    output = io.BytesIO() if is_seekable else type("Pipe", (io.BytesIO,), {"tell": lambda self: open("")})()
    with zipfile.ZipFile(output, "w", zipfile.ZIP_DEFLATED) as packed:
        for name, data in files.items():
            packed.writestr(name, data, zipfile.ZIP_STORED if name == "stored" else None)
    assert (b"PK\7\x08" in output.getvalue()[:9000]) != is_seekable
    assert await unpacked(output.getvalue()) == {"d": None, **files}


async def test_a_comment_and_padding_are_ignored():
    assert await unpacked(archive(b"a", comment=b"PK\5\6" + b"x" * 30) + bytes(500)) == {"a": b"data"}


async def test_an_archive_whose_offsets_have_overflowed_is_not_reported_as_damaged():
    async def chunks(_skip):
        yield bytes(CHUNK_SIZE)
        yield archive(b"a")

    with pytest.raises(BadArchive, match="does not use Zip64"):
        await ZipReader(chunks, (1 << 32) + len(archive(b"a"))).entries(10)


_INNER = archive(b"inner")
_QUOTING = archive(Item(b"a", _INNER, method=0), Item(b"inner", offset=31))
_REFUSED = {
    "outside the target": [
        archive(name)
        for name in (
            b"../x",
            b"a/../../x",
            b"..\\x",
            b"/a",
            b"\\\\host\\a",
            b"C:\\a",
            b"./c:a",
            b"../",
            Item(b"a", extra=unicode_path(b"a", "../x")),
        )
    ],
    "symbolic link": [archive(Item(b"a", b"/etc", mode=0o120777))],
    "same name": [archive(b"a", b"./a"), archive(b"a/b", b"a\\b"), archive(b"a/", b"a")],
    "both a file and a directory": [archive(b"a", b"a/b/c"), archive(b"a", b"a/")],
    "no file name": [archive(b""), archive(Item(b"a/"))],
    "too long or contains a null": [archive(b"x" * 256), archive(b"a.exe\0.csv")],
    "over 1024 bytes": [archive(b"x/" * 600)],
    "more than 10 files": [archive(*[b"d/"] * 11), archive(b"d/" * 10 + b"a")],
    "wrong checksum": [archive(b"a", Item(b"b", crc=1))],
    "wrong size": [archive(Item(b"a", size=5))],
    "larger than its header": [archive(Item(b"a", bytes(3 * CHUNK_SIZE), size=10))],
    "overlaps": [archive(b"a", Item(b"b", offset=0)), _QUOTING],
    "header of b is wrong": [archive(b"b").replace(b"b", b"a", 1)],
    "cannot be decompressed": [archive(b"a")[:31] + b"\xff" + archive(b"a")[32:]],
    "truncated": [archive(b"a")[:-1], archive(b"a")[:20], archive(Item(b"in.zip", _INNER, method=0))[:-30]],
    "another archive is appended": [archive(b"a") + archive(b"b")],
    "not a zip": [b"", b"a,b\n" * 50],
    "encrypted": [archive(Item(b"a", flags=1)), archive(Item(b"a", flags=1, method=99))],
    "bzip2": [archive(Item(b"a", method=12))],
}


@pytest.mark.parametrize("cause", _REFUSED)
async def test_a_bad_archive_is_refused_permanently(cause):
    for data in _REFUSED[cause]:
        with pytest.raises(BadArchive, match=cause) as refusal:
            await unpacked(data)
        assert refusal.value.final and str(refusal.value).isprintable()
