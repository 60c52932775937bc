"""The protocol of scp before OpenSSH 9: the same bytes to the machine's own `scp`, run by a shell in a folder, and to
the worker give the same answers and leave the same files; and what is ours to promise beyond that.
"""

from __future__ import annotations

import asyncio
import filecmp
import os
import re
import subprocess
from pathlib import Path

import pytest

from raftmft.protocols.ssh.scp.byte_stream import MAX_UNREAD_BYTES, ByteStream, StreamClosed
from tests.support.worker.fake_node import FakeNode, key_of, random_file, wait_for

pytestmark = pytest.mark.slow

LIMIT_S = 60
THEN = 1_500_000_000
FILES = {
    "a": b"alpha",
    "b c": b"beta",
    "b*": b"star",
    "ü": b"umlaut",
    "empty": b"",
    "d/e/f": b"deep",
    "d2/e/g": b"also",
    ".hidden": b"hidden",
    "~": b"tilde",
    "line\nend": b"two",
    "$x": b"dollar",
}


def ssh(node: FakeNode, command: str) -> list[str]:
    return [
        "ssh",
        "-T",
        "-q",
        "-p",
        str(node.port),
        "-F",
        "/dev/null",
        "-i",
        str(node.key_file),
        "-o",
        "BatchMode=yes",
        "-o",
        f"UserKnownHostsFile={node.known_hosts}",
        "anna@127.0.0.1",
        command,
    ]


def scp(node: FakeNode, *words: object) -> subprocess.CompletedProcess[bytes]:
    """OpenSSH's scp, speaking its own protocol. ":x" is x at the node."""
    where = [f"anna@127.0.0.1{word}" if str(word).startswith(":") else str(word) for word in words]
    return subprocess.run(
        [
            "scp",
            "-O",
            "-q",
            "-P",
            str(node.port),
            "-F",
            "/dev/null",
            "-i",
            str(node.key_file),
            "-o",
            "BatchMode=yes",
            "-o",
            f"UserKnownHostsFile={node.known_hosts}",
            *where,
        ],
        capture_output=True,
        timeout=LIMIT_S,
        check=False,
    )


def published(node: FakeNode, below: str) -> dict[str, bytes | None]:
    """What stands below a directory at the node: the bytes of files, None for directories."""
    top = key_of(below)
    return {
        b"/".join(key[len(top) :]).decode(): None if file.manifest is None else node.bytes_of(file.manifest)
        for key, file in node.files["anna"].items()
        if key[: len(top)] == top and key != top
    }


def on_disk(folder: Path) -> dict[str, bytes | None]:
    return {str(path.relative_to(folder)): path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}


@pytest.fixture(scope="module")
def home(node: FakeNode, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The same files here and in anna's home."""
    folder = tmp_path_factory.mktemp("home")
    for name, content in FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)
    for path in (folder, *folder.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o644)
        os.utime(path, (THEN, THEN))
    node.sftp(f"put -rp {folder}/. .\n")
    return folder


YES = b"\0" * 40
READ_AT = re.compile(rb"(T\d+) 0 \d+ 0\n")


@pytest.mark.parametrize(
    "command",
    [
        "scp -f a",
        "scp -p -f a",
        "/usr/bin/scp -pf a",
        "scp -v -f -- a",
        "scp -f missing",
        "scp -f d",
        "scp -r -f d",
        "scp -rpf d",
        "scp -f a missing 'b c'",
        "scp -f b\\ c",
        'scp -f "b c"',
        "scp -f b*",
        "scp -f 'b*'",
        "scp -f b\\*",
        'scp -f "b*"',
        "scp -f *",
        "scp -f ?",
        "scp -f [ab]",
        "scp -f [!a]",
        "scp -f .h*",
        "scp -f nothing*",
        "scp -f */e/f",
        "scp -r -f d*/e",
        "scp -f d/*/f",
        "scp -f ~/a",
        "scp -f '~'",
        "scp -f line*",
        "scp -f '$x'",
        "scp -f ./d/../a",
        "scp -f a\\\n",
        "scp -f d/e/f/",
        "scp -f empty",
    ],
)
def test_downloads_behave_as_in_openssh(node: FakeNode, home: Path, command: str) -> None:
    there = subprocess.run(
        ["bash", "-c", command],
        cwd=home,
        input=YES,
        capture_output=True,
        timeout=LIMIT_S,
        env={**os.environ, "HOME": str(home), "LC_ALL": "C.UTF-8"},
        check=False,
    )
    here = subprocess.run(ssh(node, command), input=YES, capture_output=True, timeout=LIMIT_S, check=False)
    said = READ_AT.sub(rb"\1 0 %d 0\n" % THEN, there.stdout.replace(bytes(home), b""))  # it was read just now
    assert (here.stdout, here.returncode) == (said, there.returncode)


@pytest.mark.parametrize(
    ("command", "sent"),
    [
        ("scp -t x", b"C0644 5 name\nhello\0"),
        ("scp -t .", b"C0644 5 name\nhello\0C0600 0 other\n\0"),
        ("scp -t -- .", "C0644 2 ein ü\nhi\0".encode()),
        ("scp -p -t .", b"T1500000000 0 1400000000 0\nC0640 2 x\nhi\0"),
        ("scp -r -t .", b"D0755 0 d\nC0644 2 x\nhi\0D0700 0 e\nE\nE\nC0644 1 y\n1\0"),
        ("scp -r -p -t new", b"T1500000000 0 1400000000 0\nD0750 0 d\nC0644 2 x\nhi\0E\n"),
        ("scp -t no/where", b"C0644 5 name\nC0644 5 other\n"),
        ("scp -d -t nowhere", b"C0644 5 name\nhello\0"),
        ("scp -t a b", b""),
        ("scp -t .", b"\x01scp: x: Permission denied\nC0644 1 y\n1\0"),
        ("scp -t .", b"\x02\n"),
        ("scp -t .", b"D0755 0 d\n"),
        ("scp -t .", b"C0644 1 a/b\nx\0"),
        ("scp -r -t .", b"D0755 0 ..\n"),
        ("scp -t .", b"C0644 1 .\nx\0"),
        ("scp -t .", b""),
        ("scp -t .", b"E\n"),
    ],
)
def test_uploads_behave_as_in_openssh(node: FakeNode, tmp_path: Path, command: str, sent: bytes) -> None:
    home = tmp_path / "home"
    home.mkdir()
    there = subprocess.run(
        ["sh", "-c", command], cwd=home, input=sent, capture_output=True, timeout=LIMIT_S, check=False
    )
    # In a directory of its own at the node: relative paths begin at the home.
    node.sftp(f"mkdir {tmp_path.name}\n")
    moved = " ".join(
        word if word.startswith("-") or word == "scp" else f"{tmp_path.name}/{word}" for word in command.split()
    )
    here = subprocess.run(ssh(node, moved), input=sent, capture_output=True, timeout=LIMIT_S, check=False)
    assert (here.stdout.replace(f"{tmp_path.name}/".encode(), b""), here.returncode) == (there.stdout, there.returncode)
    assert published(node, tmp_path.name) == on_disk(home)


def send(node: FakeNode, command: str, sent: bytes) -> tuple[bytes, int, bytes]:
    """What the worker answers to these bytes, the exit status, and what it says beside."""
    done = subprocess.run(ssh(node, command), input=sent, capture_output=True, timeout=LIMIT_S, check=False)
    return done.stdout, done.returncode, done.stderr


@pytest.mark.parametrize(
    ("sent", "says"),
    [
        (b"C0644 99999999999999999 x\n", b"File too large"),
        (b"C0644 5 " + b"n" * 300 + b"\n", b"File name too long"),
        (b"C0644 5 a\0b\n", b"NUL"),
        (b"C0644 -1 x\n", b"protocol error"),
        (b"C0644 99999999999999999999999999 x\n", b"protocol error"),
        (b"C9999 1 x\n", b"protocol error"),
        (b"C0644 1\n", b"protocol error"),
        (b"\n", b"protocol error"),
        (b"D0755 0 d\nT1 x 2 0\n", b"protocol error"),
        (b"n" * 100_000, b"protocol error"),
        (b"\x00\xff\xfe\n" * 1000, b"protocol error"),
    ],
)
def test_bad_input_gets_an_error_message(node: FakeNode, sent: bytes, says: bytes) -> None:
    before = set(node.files["anna"])
    answers, status, _ = send(node, "scp -r -t .", sent)
    assert answers.startswith(b"\0") and says in answers and status == 1
    assert set(node.files["anna"]) - before <= {(b"d",)}


def test_an_incomplete_file_is_not_published(node: FakeNode) -> None:
    """Cut short it is a partial; what the sender calls wrong, or has another length than it said, is nothing."""
    assert send(node, "scp -t .", b"C0644 9 short\nhello") == (b"\0\0", 1, b"")
    assert send(node, "scp -t .", b"C0644 5 unended\nhello") == (b"\0\0", 1, b"")
    answers, status, _ = send(node, "scp -t .", b"C0644 5 wrong\nhello\x01scp: wrong: I/O error\nC0644 2 right\nhi\0")
    assert answers == b"\0\0\x01scp: ./wrong: discarded because it was not sent completely\n\0\0" and status == 1
    assert send(node, "scp -t .", b"C0644 5 longer\nhello world\n")[1] == 1
    assert [node.has(name) for name in ("short", "unended", "wrong", "longer", "right")] == [False] * 4 + [True]
    partials = {key[0]: node.bytes_of(manifest) for (_, key), manifest in node.partials.items()}
    assert partials == {b"short": b"hello", b"unended": b"hello"}


def test_an_old_file_stays_until_the_new_one_is_whole(node: FakeNode) -> None:
    send(node, "scp -t kept", b"C0644 3 x\nold\0")
    assert send(node, "scp -t kept", b"C0644 9 x\nnew")[1] == 1
    assert node.content("kept") == b"old"
    send(node, "scp -t kept", b"C0600 3 x\nnew\0")
    assert node.content("kept") == b"new"


@pytest.mark.parametrize(
    ("operation", "trouble", "says"),
    [
        ("fs.begin", ("rejected", {"code": "read_only", "text": "the user may only read"}), b"Permission denied"),
        ("fs.publish", ("rejected", {"code": "quota", "text": "the quota is used up"}), b"the quota is used up"),
        ("fs.publish", ("no_quorum", "no quorum"), b"no quorum"),
    ],
)
def test_an_error_is_reported_and_the_next_file_continues(
    node: FakeNode, operation: str, trouble: tuple[str, object], says: bytes, tmp_path: Path
) -> None:
    random_file(tmp_path / "x", 100_000)
    node.trouble[operation] = trouble
    try:
        done = scp(node, tmp_path / "x", ":troubled")
    finally:
        del node.trouble[operation]
    assert done.returncode == 1 and done.stderr.startswith(b"scp: troubled: " + says)
    assert not node.has("troubled")
    assert scp(node, tmp_path / "x", ":troubled").returncode == 0
    node.sftp("rm troubled\n")


def test_damaged_bytes_are_never_sent(own_node: FakeNode, tmp_path: Path) -> None:
    random_file(tmp_path / "x", 3 << 20)
    scp(own_node, tmp_path / "x", ":x")
    for segment in own_node.store.glob("*.seg"):
        data = bytearray(segment.read_bytes())
        data[5 << 19] ^= 1
        segment.write_bytes(data)
    own_node.trouble["chunk.fetch"] = ("failed", "no member has it")
    done = scp(own_node, ":x", tmp_path / "back")
    assert done.returncode == 1 and b"scp: x: " in done.stderr
    assert (tmp_path / "x").read_bytes().startswith((tmp_path / "back").read_bytes())
    assert (tmp_path / "back").stat().st_size < 3 << 20


def test_a_large_file_is_transferred_in_bounded_memory(measured_node: FakeNode, tmp_path: Path) -> None:
    """In memory that does not grow by its size."""
    with open(tmp_path / "large", "wb") as file:
        for number in range(64):
            file.write(number.to_bytes(4, "big") * (1 << 18))
    before = measured_node.rss_kib()
    assert scp(measured_node, tmp_path / "large", ":large").returncode == 0
    assert scp(measured_node, ":large", tmp_path / "back").returncode == 0
    assert filecmp.cmp(tmp_path / "large", tmp_path / "back", shallow=False)
    assert measured_node.rss_kib() - before < 40 << 10


@pytest.mark.parametrize(
    ("last_answer", "endings"), [(b"\0", {"closed"}), (b"\1disk full\n", {"failed"}), (b"", {"lost", "stalled"})]
)
def test_a_download_is_closed_by_the_clients_last_answer(
    node: FakeNode, home: Path, last_answer: bytes, endings: set[str]
) -> None:
    assert b"alpha" in send(node, "scp -f a", b"\0\0" + last_answer)[0]
    (end,) = wait_for(
        "the end of the read",
        lambda: [args for op, args in node.notes if op == "read.end" and args.session == node.last_session],
    )
    assert end.ending in endings and end.ranges == ((0, 5),)


def test_a_client_that_is_killed_leaves_a_partial(node: FakeNode) -> None:
    client = subprocess.Popen(ssh(node, "scp -t ."), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert client.stdin is not None and client.stdout is not None
    client.stdin.write(b"C0644 3000000 killed\n" + b"x" * 2_000_000)
    client.stdin.flush()
    assert client.stdout.read(2) == b"\0\0"
    client.kill()
    client.wait()
    key = ("anna", (b"killed",))
    wait_for("the partial", lambda: key in node.partials and node.last_session not in node.sessions)
    assert node.bytes_of(node.partials[key]).strip(b"x") == b"" and not node.has("killed")


class Switch:
    """A channel that only notes whether it is read."""

    def __init__(self) -> None:
        self.is_read = True

    def pause_reading(self) -> None:
        self.is_read = False

    def resume_reading(self) -> None:
        self.is_read = True


def test_too_much_unread_input_pauses_the_channel() -> None:
    async def main() -> None:
        channel = Switch()
        clear = asyncio.Event()
        stream = ByteStream(channel, clear)  # type: ignore[arg-type]
        stream.feed(b"x" * MAX_UNREAD_BYTES)
        assert channel.is_read
        stream.feed(b"\nline\nend")
        assert not channel.is_read
        assert await stream.some(MAX_UNREAD_BYTES // 4) == b"x" * (MAX_UNREAD_BYTES // 4) and not channel.is_read
        assert len(await stream.some(MAX_UNREAD_BYTES)) == MAX_UNREAD_BYTES * 3 // 4 + 9 and channel.is_read
        stream.feed(b"first\nlonger line\nend")
        assert [await stream.line(8), await stream.line(8), await stream.line(8)] == [b"first", b"longer l", b"ine"]
        stream.eof()
        with pytest.raises(StreamClosed):
            await stream.line(8)
        assert await stream.some(8) == b"end" and await stream.line(8) is None

    asyncio.run(main())
