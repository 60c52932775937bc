"""Commands, arguments, replies and ASCII mode, without I/O."""

import gzip
from contextlib import nullcontext

import pytest

from raftmft.protocols.ftp import arguments
from raftmft.protocols.ftp.default_type import ConversionDetector, ConvertedBinary
from raftmft.protocols.ftp.limits import MAX_LINE_BYTES
from raftmft.protocols.ftp.line_endings import FromNetwork, NotText, ToNetwork
from raftmft.protocols.ftp.parser import MALFORMED, Command, CommandParser, LineTooLong
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply
from raftmft.protocols.tls_records import RecordBoundaries


@pytest.mark.parametrize(
    ("line", "command"),
    [
        (b"noop\n", Command("NOOP")),
        (b"STOR  two  spaces \r\n", Command("STOR", b" two  spaces ")),
        ("RETR größe.csv\r\n".encode(), Command("RETR", "größe.csv".encode())),
        (b"\xff\xf4\xff\xf2ABOR\r\n", Command("ABOR")),
        (b"\xff\xf4\xffABOR\r\n", Command("ABOR")),  # the urgent byte was lost
        (b"\xff\xfd\x01USER a\r\n", Command("USER", b"a")),
        (b"STOR a\xff\xffb\r\n", Command("STOR", b"a\xffb")),
        (b"STOR \xff\xfe\xff\xff\r\n", Command("STOR", b"\xff\xfe\xff\xff")),
        (b"STOR a\r\0b\r\n", Command("STOR", b"a\rb")),
        (b"STOR a\rDELE b\r\n", MALFORMED),
        (b"STOR a\0b\r\n", MALFORMED),
        (b"\r\n", MALFORMED),
        (b" NOOP\n", MALFORMED),
    ],
)
def test_a_line_is_one_command_however_it_arrives(line, command):
    parser = CommandParser()
    for byte in line:
        assert parser.next() is None
        parser.feed(bytes([byte]))
    assert (parser.next(), parser.has_input) == (command, False)


def test_a_long_line_is_refused_before_it_ends():
    parser = CommandParser()
    parser.feed(b"STOR ".ljust(MAX_LINE_BYTES - 1, b"a") + b"\n" + b"a" * MAX_LINE_BYTES)
    assert parser.next().verb == "STOR"
    with pytest.raises(LineTooLong):
        parser.next()


def test_line_breaks_in_text_cannot_forge_a_reply():
    assert FtpReply(257, b"a\r\n230 b").encode() == b"257 a??230 b\r\n"
    assert FtpReply(250, "a", [b"250 b\n250 c"]).encode() == b"250-a\r\n 250 b?250 c\r\n250 End\r\n"


def test_command_arguments_are_parsed():
    assert arguments.host_and_port(b"192,0,2,1,195,80") == ("192.0.2.1", 50000)
    assert arguments.extended_host_and_port(b"!2!2001:DB8::1!21!") == ("2001:db8::1", 21)
    assert arguments.time_and_path(b"20010909014640.5  a b") == (1_000_000_000, b" a b")
    assert arguments.flags_and_path(b"-l -a -x.csv") == (b"la", b"-x.csv")
    assert [b"|".join(arguments.stem_and_extension(name)) for name in (b"a.1.tar.gz", b"a.b/.c", b"d/", b"a.csv")] == [
        b"a.1|.tar.gz",
        b"a.b/.c|",
        b"d/upload|",
        b"a|.csv",
    ]
    for parse, text in [
        (arguments.host_and_port, b"192,0,2,256,1,1"),
        (arguments.extended_host_and_port, b""),
        (arguments.time_and_path, b"20010231000000 a"),
        (arguments.time_and_path, b"19690101000000 a"),
        (arguments.offset, b"-1"),
        (arguments.offset, b"9" * 20),
        (arguments.mode_and_path, b"9 a"),
    ]:
        with pytest.raises(CommandFailed):
            parse(text)


@pytest.mark.parametrize(
    ("content", "is_damaged"),
    [
        (b"\6\7\10\13\16\32\r" * 16 + b"\r\n", True),
        (b"\6\7\10\13\16\32\r\r\n" * 4, True),
        (b"\6\7\10\13\16\32\r\n" * 16, False),
        (b"\0\x06\x07\x08\x12\x9c\r \r\n" * 16, False),
        (gzip.compress(b"a\n", 0, mtime=0).replace(b"\n", b"\r\n"), True),
        (gzip.compress(b"a\r\n", 0, mtime=0), False),
        *((b"%%PDF-1\r\n%%\r\n%%\r\nxref\r\nstartxref %d %%%%EOF" % at, at == 11) for at in (11, 14)),
        *((b"PK\r\nPK\5\6" + bytes(8) + bytes([at]) + bytes(9), at == 3) for at in (3, 4)),
        (b"\0\r\n", False),
        (b"\0\r\n\n", False),
        (b"\0\r", False),
        (b"\x01gr\xf6\xdfe\x1c\x03\r\n\x1a", False),
        ("a\r\n".encode("utf-16"), False),
    ],
)
def test_a_converted_binary_file_is_recognized_wherever_it_is_split(content, is_damaged):
    for at in range(len(content)):
        detector = ConversionDetector()
        detector.feed(content[:at])
        detector.feed(content[at:])
        with pytest.raises(ConvertedBinary) if is_damaged else nullcontext():
            detector.check()


def test_the_ends_of_tls_records_are_found_wherever_they_are_split():
    data = memoryview(b"\x17\3\3\1\1" + bytes(257) + b"\x17\3\3\0\2ab")
    for at in range(len(data)):
        records = RecordBoundaries()
        records.feed(data[:at])
        assert records.is_within_record == (at not in (0, 262))
        records.feed(data[at:])
        assert not records.is_within_record


def test_line_endings_are_converted_wherever_the_text_is_split():
    text = b"\na\r\nb\r\r\n\n\rc\r"
    for at in range(len(text) + 1):
        pieces = (text[:at], b"", text[at:])
        inward = FromNetwork()
        outward = ToNetwork()
        assert b"".join(map(inward.convert, pieces)) + inward.finish() == b"\na\nb\r\n\n\rc\r"
        assert b"".join(map(outward.convert, pieces)) == b"\r\na\r\nb\r\r\n\r\n\rc\r"
    for converter in (FromNetwork(), ToNetwork()):
        with pytest.raises(NotText):
            converter.convert(b"\x89PNG\r\n\x1a\n\0")
