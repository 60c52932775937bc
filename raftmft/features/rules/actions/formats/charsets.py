"""Finds a character set by any of its usual names. Only stateless encodings of text are offered."""

from __future__ import annotations

import codecs
import re
from contextlib import suppress
from typing import NamedTuple

NL = "\x85"
"""EBCDIC's line end, the byte 0x15."""
_OFFERED = re.compile(
    r"ascii|utf-8|utf-(16|32)(-[bl]e)?|(iso8859-|cp|gb)\d+|(mac|koi8)-\w+|gbk|big5|shift_jis|euc_jp|"
    r"euc_kr|tis-620"
)
_NUMBERED = re.compile(r"(?:ebcdic|ibm|cp|ccsid|windows|win)*0*(\d{2,5})")
_ALIASES = {
    "cp1208": "utf-8",
    "cp65001": "utf-8",
    "cp923": "latin9",
    "ucs2": "utf-16",
    "ucs2le": "utf-16-le",
    "ucs2be": "utf-16-be",
}


class Charset(NamedTuple):
    """`name` is canonical. `has_bom` says whether a file that is written begins with a byte order mark."""

    name: str
    codec: codecs.CodecInfo
    is_ebcdic: bool = False
    has_bom: bool = False


def charset_of(text: str) -> Charset | None:
    """Returns the character set with a name such as IBM-1141, cp037, Latin-1 or UTF-8-BOM, or None."""
    compact, has_bom = re.subn(r"(?<=.)(with)?(bom|sig)$", "", re.sub(r"[\s_-]", "", text.lower()))
    if numbered := _NUMBERED.fullmatch(compact):
        compact = f"cp{numbered[1]:0>3}"
    for spelling in (_ALIASES.get(compact) or re.sub("^(utf|iso8859|koi8)", r"\1-", compact), text):
        with suppress(LookupError, ValueError):
            charset = _charset(spelling)
            if charset.name.startswith("utf") or not has_bom:
                return charset._replace(has_bom=charset.has_bom or bool(has_bom))
    return None


def _charset(spelling: str) -> Charset:
    import ebcdic  # registers the code pages that Python lacks; most nodes never need them

    codec = codecs.lookup(spelling)
    if not _OFFERED.fullmatch(name := codec.name):
        raise LookupError(name)
    if name in ("utf-16", "utf-32"):
        return Charset(name, codecs.lookup(f"{name}-le"), has_bom=True)
    if codec.encode(" ")[0] == b"\x40":
        return _ebcdic(name, ebcdic.lookup(name) if name in ebcdic.codec_names else codec)
    return Charset(name, codec)


def _ebcdic(name: str, page: codecs.CodecInfo) -> Charset:
    """The library's pages disagree about 0x15 and 0x25. This maps them to NL and LF in every page, as iconv does."""
    characters = list(page.decode(bytes(range(256)), "replace")[0].replace("\ufffd", "\ufffe"))  # U+FFFE is undefined
    characters[0x15] = NL
    characters[0x25] = "\n"
    table = "".join(characters)
    inverse = codecs.charmap_build(table)
    return Charset(
        name,
        codecs.CodecInfo(
            lambda text, errors="strict": codecs.charmap_encode(text, errors, inverse),
            lambda data, errors="strict": codecs.charmap_decode(data, errors, table),
        ),
        is_ebcdic=True,
    )
