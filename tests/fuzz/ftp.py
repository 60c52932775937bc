"""The commands of FTP, their arguments, and ASCII mode."""

from __future__ import annotations

import re
from functools import partial

from raftmft.protocols.ftp import arguments
from raftmft.protocols.ftp.line_endings import FromNetwork, NotText, ToNetwork
from raftmft.protocols.ftp.listing_formats import matcher
from raftmft.protocols.ftp.parser import Command, CommandParser, LineTooLong
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply
from tests.fuzz.target import Target, cut, refused

_PARSERS = (
    arguments.word,
    arguments.offset,
    arguments.host_and_port,
    arguments.extended_host_and_port,
    arguments.time_and_path,
    arguments.mode_and_path,
    arguments.flags_and_path,
)


def _parsed(pieces: list[bytes]) -> list[Command]:
    parser = CommandParser()
    commands = []
    for piece in pieces:
        parser.feed(piece)
        commands += iter(parser.next, None)
    return commands


def _commands(data: bytes) -> None:
    commands = refused(lambda: _parsed([data]), LineTooLong)
    assert commands == refused(lambda: _parsed(cut(data, data[:4])), LineTooLong)
    assert commands is None or len(commands) == data.count(b"\n")
    for verb, argument in commands or ():
        assert re.fullmatch("[A-Z0-9]*", verb) and not {0, ord("\n")} & set(argument)
        for parse in _PARSERS:
            refused(partial(parse, argument), CommandFailed)
        matcher(argument[:255])(data[:255])
    assert re.fullmatch(rb"250-[^\r\n]*\r\n [^\r\n]*\r\n250 End\r\n", FtpReply(250, data, [data]).encode())


def _text(data: bytes) -> None:
    def converted(pieces: list[bytes]) -> tuple[bytes, bytes]:
        inward = FromNetwork()
        outward = ToNetwork()
        return b"".join(map(inward.convert, pieces)) + inward.finish(), b"".join(map(outward.convert, pieces))

    expected = None if b"\0" in data else (re.sub(rb"\r\n", b"\n", data), re.sub(rb"(?<!\r)\n", b"\r\n", data))
    assert refused(lambda: converted(cut(data, data[:8])), NotText) == expected


def _seeds() -> list[bytes]:
    return [
        b"AUTH TLS\r\nUSER anna\r\nPASS  x\xff\xff\r\n",
        b"\xff\xf4\xff\xf2ABOR\r\nREST 100\nSTOR a\r\0b\r\n",
        b"PORT 192,0,2,1,195,80\r\nEPRT |2|2001:db8::1|5282|\r\nEPRT |1|192.0.2.1|5282|\r\n",
        b"MFMT 20010909014640.5 a\r\nCHMOD 644 a\r\nLIST -la d/*[!a-z]?.csv\r\n",
    ]


TARGETS = [
    Target("ftp-commands", "the commands on an FTP control connection", _commands, _seeds),
    Target("ftp-ascii", "text in FTP's ASCII mode", _text, lambda: [b"a\r\nb\n\r\r\n\r"]),
]
