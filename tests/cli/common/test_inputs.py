"""Commands accept the usual spellings of values, and an empty value never removes a limit."""

from __future__ import annotations

import fcntl
import json
import os
import pty
import re
import subprocess
import sys
import termios
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from io import BytesIO, TextIOWrapper
from pathlib import Path
from typing import Any

import pytest

import raftmft.cli.main as entry
from raftmft.cli.audit.export import verify_file
from raftmft.cli.common.client import Client
from raftmft.core.audit.log import FIELDS, GENESIS, chain
from raftmft.node.config.impact import Impact
from tests.support.readiness import readable

pytestmark = pytest.mark.slow

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA me@here"
Sent = list[tuple[str, str, Any]]
Run = Callable[..., tuple[int, Sent, str]]


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Runs a command in this process. Returns its exit code, its request to the node, and its standard error."""
    monkeypatch.setenv("RAFTMFT_DATA_DIR", "/nowhere")
    answer = {
        "host_keys": [],
        "records": [],
        "more": False,
        "token": "t",
        "expires": "then",
        "network": "n",
        "sessions": [],
        "fingerprint": "SHA256:x",
        "value": "v",
        "keys": [],
    }

    def call(*words: str) -> tuple[int, Sent, str]:
        sent: Sent = []

        def remember(self: Client, method: str, path: str, body: Any = None, **_: Any) -> Any:
            if path.startswith("/api/v1/impact/"):
                return Impact().document()
            sent.append((method, path, body))
            return answer

        monkeypatch.setattr(Client, "call", remember)
        monkeypatch.setattr(sys, "argv", ["raftmft", *words])
        with pytest.raises(SystemExit) as ended:
            entry.main()
        return int(ended.value.code or 0), sent, capsys.readouterr().err

    return call


@pytest.fixture
def key(tmp_path: Path) -> str:
    """A file with a public key."""
    (tmp_path / "a.pub").write_text(KEY + "\n")
    return str(tmp_path / "a.pub")


@pytest.mark.parametrize(
    ("words", "field", "value"),
    [
        (("user", "set", "ann", "--quota", "50,5 GiB"), "quota_bytes", 101 << 29),
        (("token", "create", "--ttl", "90 min"), "ttl_s", 5400),
        (("token", "create"), "ttl_s", 3600),
        (("ban", "add", "[2001:db8::1]", "--ttl", "1w"), "ttl_s", 604_800),
        (("ban", "add", "[2001:db8::1]:50122"), "network", "2001:db8::1"),
        (("hostkey", "rotate", "--overlap", "30days"), "overlap_s", 2_592_000),
        (("hostkey", "rotate", "--overlap", "0s"), "overlap_s", 0),
    ],
)
def test_values_are_accepted_in_common_notations(run: Run, words: tuple[str, ...], field: str, value: object) -> None:
    code, [(_, _, body)], _ = run(*words)
    assert code == 0 and body[field] == value


def test_the_networks_and_expiry_of_a_key_are_parsed(run: Run, key: str) -> None:
    _, [(_, _, body)], _ = run("user", "key", "add", "ann", key, "--from", "10.0.0.0/8; [::1]", "--expires", "1.3.2027")
    assert body == {"key": KEY, "from": "10.0.0.0/8,::1", "expires": "2027-03-01T23:59:59+00:00"}
    _, [(_, _, body)], _ = run("user", "key", "add", "ann", key, "--expires", "30d")
    assert abs(datetime.fromisoformat(body["expires"]) - datetime.now(timezone.utc) - timedelta(30)) < timedelta(1)


def test_audit_query_dates_cover_whole_days(run: Run) -> None:
    _, [(_, path, _)], _ = run("audit", "query", "--since", "2026-01-30", "--until", "2026-01-31")
    assert re.findall(r"\d{4}-\d\d-\d\dT\d\d", path) == ["2026-01-30T00", "2026-02-01T00"]


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("user", "key", "add", "ann", "FILE", "--from", ""), "empty"),
        (("user", "key", "add", "ann", "FILE", "--from", " , "), "empty"),
        (("user", "key", "add", "ann", "FILE", "--expires", ""), "not a time"),
        (("user", "set", "ann", "--quota", ""), "not a size"),
        (("user", "set", "ann", "--max-sessions", ""), "integer"),
        (("ban", "add", "192.0.2.7", "--ttl", ""), "not a time"),
        (("ban", "add", ""), "empty"),
        (("token", "create", "--ttl", ""), "not a time"),
        (("hostkey", "rotate", "--overlap", ""), "not a time"),
        (("audit", "query", "--since", ""), "not a time"),
        (("token", "create", "--ttl", "31d"), "1s to 30d"),
        (("user", "key", "add", "ann", "FILE", "--expires", "03/04/2027"), "2027-04-03 or 2027-03-04"),
        (("user", "set", "ann", "--quota", "1.500GiB"), "1.5GiB or 1500GiB"),
    ],
)
def test_empty_and_ambiguous_values_are_refused_before_any_request(
    run: Run, key: str, words: tuple[str, ...], said: str
) -> None:
    code, sent, line = run(*(key if word == "FILE" else word for word in words))
    assert code == 2 and not sent and said in line and line.count("\n") == 1


def test_an_authorized_keys_file_gives_all_its_keys(run: Run, tmp_path: Path) -> None:
    """The file is saved as by a Windows editor. `user key add` skips keys that the user already has."""
    other = KEY.replace("AAAA me", "AAAB me")
    (tmp_path / "keys").write_text(f"# ours\n\n{KEY}\nno-pty {other}\n{KEY}\n", encoding="utf-16", newline="\r\n")
    _, [(_, _, body)], _ = run("user", "add", "ann", "--key", str(tmp_path / "keys"))
    assert body["keys"] == [KEY, f"no-pty {other}", KEY]
    code, sent, line = run("user", "key", "add", "ann", str(tmp_path / "keys"), "--from", "10.0.0.0/8")
    assert code == 0 and "already exists" in line
    assert sent[1:] == [
        ("POST", "/api/v1/users/ann/keys", {"key": key, "from": "10.0.0.0/8"}) for key in (KEY, f"no-pty {other}")
    ]
    (tmp_path / "keys").write_text(f'{KEY}\ncommand="/bin/ls" {other}\n')
    code, sent, line = run("user", "key", "add", "ann", str(tmp_path / "keys"))
    assert code == 2 and len(sent) == 1 and "no key was added" in line


@pytest.mark.parametrize(
    "data",
    [
        b"se cret\n",
        b"se cret",
        b"se cret\r\n",
        b"\xef\xbb\xbfse cret\r\n\r\n",
        b"se cret\n\n \n",
        "se cret\r\n".encode("utf-16"),
    ],
)
def test_a_password_can_be_read_from_standard_input(run: Run, monkeypatch: pytest.MonkeyPatch, data: bytes) -> None:
    monkeypatch.setattr(sys, "stdin", TextIOWrapper(BytesIO(data)))
    _, [(_, _, body)], _ = run("user", "set", "ann", "--password-stdin")
    assert body == {"password": "se cret"}


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (b"\n", "is empty"),
        (b"", "is empty"),
        ("secret\n".encode("utf-16-le"), "UTF-16 without a byte order mark"),
        (b"\xff\xfe", "is empty"),
        ("grün\n".encode("cp850"), "control characters"),
        (b"one\ntwo\n", "2 lines"),
        (b"\x1b[32msecret\x1b[0m\n", "control characters"),
        (b"secret\0\n", "zero bytes"),
    ],
)
def test_standard_input_without_a_usable_password_is_a_usage_error(
    run: Run, monkeypatch: pytest.MonkeyPatch, data: bytes, said: str
) -> None:
    monkeypatch.setattr(sys, "stdin", TextIOWrapper(BytesIO(data)))
    code, sent, line = run("user", "set", "ann", "--password-stdin")
    assert code == 2 and not sent and said in line


def test_a_space_at_either_end_of_a_password_is_reported(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", TextIOWrapper(BytesIO(b"secret \n")))
    _, [(_, _, body)], line = run("user", "set", "ann", "--password-stdin")
    assert body == {"password": "secret "} and "ends with a space" in line


def test_a_terminal_prompts_for_the_password_twice_without_echo() -> None:
    """The node is not running, so an error about reaching it shows that the password was accepted."""
    for second, said in (("se cret", "/nowhere"), ("other", "not match")):
        screen, theirs = pty.openpty()
        process = subprocess.Popen(
            [sys.executable, "-m", "raftmft", "user", "set", "ann", "--password-stdin", "--data-dir", "/nowhere"],
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
            start_new_session=True,
            preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
        )
        os.close(theirs)
        shown = ""
        for wait_for, answer in (("Password: ", "se cret\n"), ("Repeat password: ", f"{second}\n"), (said, "")):
            while wait_for not in shown:
                assert readable(screen, timeout_s=120), shown
                shown += os.read(screen, 4096).decode()
            os.write(screen, answer.encode())
        process.kill()
        process.wait()
        os.close(screen)
        assert "se cret" not in shown and "other" not in shown


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_an_audit_export_is_verified_however_it_was_saved(tmp_path: Path, encoding: str) -> None:
    record: dict[str, Any] = dict.fromkeys(FIELDS, None) | {"index": 5, "time": 7, "kind": "login", "user": "zoë"}
    lines = []
    before = GENESIS
    for index in (5, 6):
        record["index"] = index
        before = chain(before, tuple(record.values()))
        lines.append(json.dumps(record | {"hash": before.hex()}))
    (tmp_path / "a").write_text("\n".join([*lines, "", ""]), encoding=encoding, newline="\r\n")
    with open(tmp_path / "a", "rb") as stream:
        assert verify_file(stream) == {
            "ok": True,
            "bad_index": None,
            "count": 2,
            "head": before.hex(),
            "from_beginning": True,
        }
