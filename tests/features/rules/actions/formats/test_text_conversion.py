"""`convert` agrees with iconv, names the position of each fault, and does not depend on how a file is split."""

import codecs
import shutil
import subprocess
from dataclasses import replace

import pytest

from raftmft.features.rules.actions.formats.charsets import charset_of
from raftmft.features.rules.actions.formats.text import TextConverter
from raftmft.features.rules.model import Action
from raftmft.node.egress.errors import Failed
from tests.support.rules.action_world import do, job

pytestmark = pytest.mark.slow
PIECE_SIZES = (1, 2, 3, 5, 7, 1000)


async def converted(options, data, size=1 << 20):
    async def content():
        for at in range(0, len(data), size):
            yield data[at : at + size]

    async def write(_path, pieces):
        result.extend([piece async for piece in pieces])

    result = []
    await do("convert", replace(job(), content=content, write=write), **Action.parse(f"convert {options}").given)
    assert max(map(len, result)) < 5 << 20
    return b"".join(result)


@pytest.mark.parametrize(
    ("options", "data", "expected"),
    [
        ("newline=CRLF", b"\xe4\x85\na\r\nb\r\r\nc\r", b"\xe4\x85\r\na\r\nb\r\n\r\nc\r\n"),
        ("newline=lf", "\ufeff\u0d0a\r\n😀".encode("utf-16-be"), "\ufeff\u0d0a\n😀".encode("utf-16-be")),
        ("newline=lf", b"", b""),
        ("from=utf-16", b"", b""),
        ("charset=latin1", "\ufeffä\r\nö\n".encode(), b"\xe4\r\n\xf6\n"),
        ("charset=utf-8", "a😀\r\n".encode("utf-32"), "a😀\r\n".encode()),
        ("charset=utf-16", "a😀".encode(), "\ufeffa😀".encode("utf-16-le")),
        ("from=utf-16 charset=utf-16le", b"\xfe\xff\0a", b"a\0"),
        ("from=windows-1252 charset=utf-8-bom", b"\x80", "\ufeff€".encode()),
        ("from=Shift-JIS", "a表表表\r\n".encode("shift_jis"), "a表表表\r\n".encode()),
        ("from=ibm1141", b"\x9f\x15\x4a\x25\xc1\x0d\x25", "€\nÄ\nA\r\n".encode()),
        ("from=ibm037 charset=ascii newline=crlf", b"\xc1\x15\xc2\x25\xc3\x0d\x15", b"A\r\nB\r\nC\r\n"),
        ("from=ibm037 charset=ibm1047", b"\xba\x15\x25", b"\xad\x15\x25"),
        ("charset=ibm1047 newline=nl", b"A\r\nB\n", b"\xc1\x15\xc2\x15"),
        ("charset=ibm1047 newline=lf", b"A\r\n", b"\xc1\x25"),
        ("charset=ibm500 record=3", "äbc\r\n\r\nd\ne".encode(), "äbc   d  e  ".encode("cp500")),
        ("charset=ibm273 record=3", "Mu\u0308e\u0301\r\no\u0308".encode(), "Müéö  ".encode("cp273")),
        ("charset=euc-kr", "\u1112\u1161\u11ab\u304b\u3099".encode("utf-16"), "한が".encode("euc-kr")),
        ("charset=cp1258", "e\u0323u\u0308".encode(), b"e\xf2\xfc"),
        ("charset=utf-16le", "u\u0308".encode(), b"u\0\x08\x03"),
        ("record=2", b"a\nb\n", b"a b "),
        ("from=ibm500 from_record=3", "abcd  efg".encode("cp500"), b"abc\nd  \nefg\n"),
        ("from_record=2 record=3", b"abcdef", b"ab cd ef "),
    ],
)
async def test_text_is_converted(options, data, expected):
    for size in PIECE_SIZES:
        assert await converted(options, data, size) == expected


@pytest.mark.parametrize(
    ("options", "data", "error"),
    [
        (
            "charset=ibm273",
            "\ufeffä\r\nö€".encode() + b"\xffmore",
            "line 2, column 2 (byte offset 9): cp273 has no character U+20AC",
        ),
        (
            "charset=latin1",
            b"ab\r\n\r\xe4 and more",
            "line 3, column 1 (byte offset 5): the byte 0xE4 is not valid utf-8",
        ),
        ("from=utf-8", b"abcd\xe2\x82", "line 1, column 5 (byte offset 4): the byte 0xE2"),
        (
            "charset=latin1",
            "u\u0308\no\u0308c\u030c".encode(),
            "line 2, column 2 (byte offset 7): iso8859-1 has no character U+010D",
        ),
        ("charset=latin1 from_record=2", "u\u0308ab".encode(), "record 1, column 2 (byte offset 1)"),
        ("from=cp1252", b"a\n\x81", "line 2, column 1 (byte offset 2): the byte 0x81"),
        ("from=utf-16", b"\xff\xfea\0\0\xd8a\0", "line 1, column 2 (byte offset 4)"),
        ("from=ibm1140 charset=ascii", b"\xc1\x15\x9f", "line 2, column 1 (byte offset 2): ascii has no"),
        ("from=utf-16", b"a\0", "no byte order mark"),
        ("from=latin1", b"\xef\xbb\xbfa", "the byte order mark is that of utf-8"),
        ("newline=crlf", b"a\0\n\0", "column 2 (byte offset 1): the file has a null byte"),
        ("record=3", b"abc\r\nabcd\n", "line 2, column 4 (byte offset 8): the line has more than 3"),
        ("from_record=3", b"abcdefg", "record 3, column 2 (byte offset 7): the last record"),
        ("from_record=3", b"abc\r\nd", "record 2, column 1 (byte offset 3): the record contains a line end"),
        ("record=100 limit=150", b"\n\n", "raise limit="),
    ],
)
async def test_the_first_fault_fails_permanently_with_its_position(options, data, error):
    for size in PIECE_SIZES:
        with pytest.raises(Failed) as failure:
            await converted(options, data, size)
        assert error in str(failure.value) and failure.value.final


def test_valid_text_is_encoded_once():
    target = charset_of("windows-1252")
    encoded = []

    def encode(text):
        encoded.append(text)
        return target.codec.encode(text)

    converter = TextConverter(None, target._replace(codec=codecs.CodecInfo(encode, None)), "", 0, 0)
    text = "Müller;5 €\n" * 20_000
    assert converter.convert(text.encode(), is_last=True) == text.encode("cp1252")
    assert "".join(encoded) == text


async def test_a_chunk_is_converted_in_one_step():
    steps = []

    async def write(_path, pieces):
        steps.extend([piece async for piece in pieces if piece])

    await do("convert", replace(job(data=b"a\n" * (1 << 19)), write=write), newline="crlf")
    assert len(steps) == 1


async def test_padding_is_produced_in_bounded_pieces():
    assert len(await converted("record=32760", b"\n" * 300)) == 300 * 32760


@pytest.mark.skipif(not shutil.which("iconv"), reason="iconv is missing")
@pytest.mark.parametrize("page", [37, 273, 277, 280, 284, 297, 500, 1047, *range(1140, 1150)])
async def test_every_byte_of_an_ebcdic_page_is_converted_as_by_iconv(page):
    name = f"IBM{page:03}"
    data = bytes(range(256))
    text = subprocess.run(["iconv", "-f", name, "-t", "UTF-8"], input=data, capture_output=True, check=True).stdout
    assert await converted(f"from={name}", data) == text.replace("\x85".encode(), b"\n")
    assert await converted(f"from=utf-8 charset={name}", text) == data


@pytest.mark.parametrize(
    "names",
    [
        "cp037,IBM-037,37,CCSID 37,ebcdic-cp-us,EBCDIC-037",
        "cp1141,IBM01141,Cp1141",
        "cp1252,Windows-1252,win1252",
        "iso8859-1,ISO-8859-1,Latin 1,ISO_8859-1,819",
        "iso8859-15,Latin-9,ISO885915",
        "ascii,US-ASCII",
        "koi8-r,KOI8R",
        "utf-8,UTF8,1208,UTF-8 with BOM,utf-8-sig",
        "utf-16-le,UTF-16LE,utf16le,UCS-2LE",
        "mac-roman,macintosh",
    ],
)
def test_common_charset_aliases_are_recognized(names):
    assert {charset_of(name).name for name in names.split(",")} == {names.split(",")[0]}


@pytest.mark.parametrize(
    "options",
    [
        *(
            f"from={name}"
            for name in (
                "zlib",
                "rot13",
                "unicode_escape",
                "idna",
                "utf-7",
                "ebcdic",
                "ansi",
                "cp500ms",
                "latin1-bom",
                "ascii//TRANSLIT",
                "a\0",
            )
        ),
        "",
        "from=ibm037 to=utf-8",
        "newline=nl",
        "newline=x",
        "record=0",
        "record=80 newline=lf",
        "from_record=3 record=2",
    ],
)
def test_invalid_options_are_refused(options):
    with pytest.raises(ValueError, match=r"^convert: "):
        Action.parse(f"convert {options}").check()
