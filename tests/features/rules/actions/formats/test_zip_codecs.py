"""Archives that 7-Zip has written with Deflate64 or AES are read with bounded memory, and are authenticated."""

import random
import tracemalloc

import inflate64
import pytest

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.features.rules.actions.formats.zip_codecs import Inflater64
from raftmft.features.rules.actions.zip_reader import BadArchive
from tests.support.rules.archives import seven_zip, unpacked

pytestmark = pytest.mark.slow
_RANDOM = random.Random(1).randbytes(CHUNK_SIZE + 7)
FILES = {
    "distant": _RANDOM[:50_000] * 3,
    "hex": _RANDOM.hex().encode(),
    "zeros": bytes(2 * CHUNK_SIZE),
    "one": b"1",
    "empty": b"",
}


@pytest.mark.parametrize(
    "options",
    ["-mm=Deflate64", "-mm=Deflate64 -mem=AES256 -psesame", "-mem=AES192 -psesame", "-mm=Copy -mem=AES128 -psesame"],
)
async def test_archives_created_by_7_zip_are_read(options):
    assert await unpacked(seven_zip(FILES, options), password="sesame\r\n" * ("-p" in options)) == FILES


@pytest.mark.parametrize(
    ("options", "password", "cause"),
    [
        ("-mem=AES256 -psesame", "", "set password="),
        ("-mem=AES256 -psesame", "other", "wrong"),
        ("-mem=ZipCrypto -psesame", "sesame", "ZipCrypto"),
        ("", "sesame", "is not encrypted"),
    ],
)
async def test_a_password_must_match_the_archive(options, password, cause):
    with pytest.raises(BadArchive, match=cause):
        await unpacked(seven_zip({"a": b"data"}, options), password=password)


@pytest.mark.parametrize("method", ["Copy", "Deflate", "Deflate64"])
async def test_damage_to_any_encrypted_byte_is_detected(method):
    data = seven_zip({"a": b"data" * 30}, f"-mm={method} -mem=AES256 -psesame")
    for at in range(31 + data[28], data.rindex(b"PK\1\2")):
        with pytest.raises(BadArchive):
            await unpacked(data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :], password="sesame")


def test_deflate64_neither_expands_at_once_nor_keeps_its_input():
    deflater = inflate64.Deflater()
    inflater = Inflater64()
    size = 0
    data = deflater.deflate(bytes(20 * CHUNK_SIZE) + _RANDOM) + deflater.flush()
    tracemalloc.start()
    try:
        while not inflater.eof:
            size += len(inflater.decompress(data, CHUNK_SIZE))
            data = inflater.unconsumed_tail
        kept, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size == 20 * CHUNK_SIZE + len(_RANDOM) and kept < CHUNK_SIZE and peak < 10 * CHUNK_SIZE
