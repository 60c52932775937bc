"""`raftmft key export` and `key verify` without a node: their output, and their one-line errors."""

from __future__ import annotations

import json
import stat
import subprocess
import zlib
from pathlib import Path

import pytest

from raftmft.cluster import keyexport
from raftmft.cluster.keyexport import KeyExport, WrongExportPassphrase, decode_export, encode_export
from raftmft.cluster.keyring import FIRST, NO_BASE, KeyRing, RingKey, name_of
from raftmft.errors import CorruptFile
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.server.offline.bootstrap import FirstMember, make_cluster
from tests.support.command_line import run as run_command
from tests.support.suite.host_keys import shared_rsa_key  # noqa: F401

pytestmark = pytest.mark.slow

PASSPHRASE = "correct horse battery"
K1 = b"1" * 32
K2 = b"2" * 32


def make_member(folder: Path) -> DataDir:
    make_cluster(
        "files", [FirstMember(folder, Settings("n1", "127.0.0.1", "127.0.0.1", 2222, 7400, 7400, admin_port=7480))]
    )
    return DataDir(folder)


@pytest.fixture
def member(tmp_path: Path) -> DataDir:
    return make_member(tmp_path / "d")


@pytest.fixture
def passphrase(tmp_path: Path) -> Path:
    return write_passphrase(tmp_path / "pass", PASSPHRASE + "\n")


def write_passphrase(path: Path, text: str) -> Path:
    path.touch(0o600)
    path.write_text(text)
    return path


def run(*words: object, input: bytes | None = None) -> subprocess.CompletedProcess[str]:
    return run_command("key", *words, input=input)


def refused(done: subprocess.CompletedProcess[str]) -> str:
    lines = done.stderr.splitlines()
    assert done.returncode == 1 and len(lines) == 1 and not done.stdout, (done.returncode, done.stdout, lines)
    return lines[0]


def test_an_export_is_private_opens_again_and_shows_no_key(member: DataDir, passphrase: Path, tmp_path: Path) -> None:
    out = tmp_path / "export"
    (ours,) = KeyRing.load(member.cluster_key).keys()
    done = run("export", "--data-dir", member.path, "--passphrase-file", passphrase, "--out", out)
    assert done.returncode == 0, done.stderr
    assert stat.S_IMODE(out.stat().st_mode) == 0o600
    data = out.read_bytes()
    found = keyexport.read_export(out, PASSPHRASE)
    assert found.keys == (ours,) and found.cluster == "files"
    checked = run("verify", out, "--passphrase-file", passphrase, "--against", member.path, "-o", "json")
    assert checked.returncode == 0, checked.stderr
    told = json.loads(checked.stdout)
    assert (told["cluster"], told["cluster_id"], told["keys"]) == ("files", member.read_seed().cluster_id, ["first"])
    shown = (done.stdout + checked.stdout + repr(found)).encode() + data
    assert all(secret not in shown for secret in (ours.key, ours.key.hex().encode(), PASSPHRASE.encode()))
    # It may be the only one: it is not overwritten.
    assert "exists" in refused(run("export", "--data-dir", member.path, "--passphrase-file", passphrase, "--out", out))
    assert out.read_bytes() == data


def test_a_failed_export_prints_one_error_line_and_writes_no_file(
    member: DataDir, passphrase: Path, tmp_path: Path
) -> None:
    out = tmp_path / "export"
    for text, words in (
        ("short\n", "5 characters"),
        ("", "0 characters"),
        ("a" * 20 + "\n" + "b" * 20, "one line"),
        ("x" * 5000, "one line"),
    ):
        bad = write_passphrase(tmp_path / "bad", text)
        line = refused(run("export", "--data-dir", member.path, "--passphrase-file", bad, "--out", out))
        assert words in line and str(bad) in line and not out.exists()
    passphrase.chmod(0o644)
    assert "chmod 600" in refused(
        run("export", "--data-dir", member.path, "--passphrase-file", passphrase, "--out", out)
    )
    passphrase.chmod(0o600)
    assert "cannot be read" in refused(
        run("export", "--data-dir", member.path, "--passphrase-file", tmp_path / "no", "--out", out)
    )
    assert "No such file" in refused(
        run("export", "--data-dir", member.path, "--passphrase-file", passphrase, "--out", tmp_path / "no" / "export")
    )
    KeyRing.load(member.cluster_key).rotated(FIRST, name_of(K2))
    assert "contains no key" in refused(
        run("export", "--data-dir", member.path, "--passphrase-file", passphrase, "--out", out)
    )
    assert not out.exists()


def test_verify_reports_an_export_that_is_out_of_date_or_of_another_cluster(
    member: DataDir, passphrase: Path, tmp_path: Path
) -> None:
    out = tmp_path / "export"
    assert run("export", "--data-dir", member.path, "--passphrase-file", passphrase, "--out", out).returncode == 0
    other = make_member(tmp_path / "other")
    assert "belongs to the cluster" in refused(
        run("verify", out, "--passphrase-file", passphrase, "--against", other.path)
    )
    ring = KeyRing.load(member.cluster_key)
    ring.offer(name_of(K2), FIRST, K2)
    ring.rotated(FIRST, name_of(K2))
    line = refused(run("verify", out, "--passphrase-file", passphrase, "--against", member.path))
    assert "the key was rotated after" in line
    wrong = write_passphrase(tmp_path / "wrong", "wrong horse battery\n")
    assert "cannot be decrypted with this" in refused(run("verify", out, "--passphrase-file", wrong))
    assert "not a key export" in refused(run("verify", member.path / "seed.json", "--passphrase-file", passphrase))


def test_a_bit_flip_or_truncation_at_any_position_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keyexport, "SCRYPT_N", 2)
    export = KeyExport("files", "c1", 5, (RingKey(FIRST, NO_BASE, K1), RingKey(name_of(K2), FIRST, K2)))
    whole = encode_export(export, PASSPHRASE)
    assert decode_export("f", whole, PASSPHRASE) == export
    assert whole != encode_export(export, PASSPHRASE), "salted"
    for at in range(len(whole)):
        for data in (whole[:at], whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]):
            with pytest.raises(CorruptFile, match="^f "):
                decode_export("f", data, PASSPHRASE)
    with pytest.raises(WrongExportPassphrase):
        decode_export("f", whole, PASSPHRASE + " ")


def test_a_modified_export_with_a_corrected_checksum_does_not_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keyexport, "SCRYPT_N", 2)
    whole = encode_export(KeyExport("files", "c1", 5, (RingKey(FIRST, NO_BASE, K1),)), PASSPHRASE)
    for at in range(16, len(whole)):
        rest = whole[16:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]
        with pytest.raises(WrongExportPassphrase):
            decode_export("f", whole[:12] + zlib.crc32(rest).to_bytes(4, "big") + rest, PASSPHRASE)


@pytest.mark.parametrize(
    "data",
    [
        f"{PASSPHRASE}\r\n\r\n".encode(),
        PASSPHRASE.encode("utf-8-sig"),
        f"{PASSPHRASE}\r\n".encode("utf-16"),
        f"{PASSPHRASE}\r\n".encode("utf-32"),
        f"\n{PASSPHRASE}\n \n".encode(),
    ],
)
def test_a_passphrase_file_is_read_regardless_of_how_it_was_saved(data: bytes, tmp_path: Path) -> None:
    file = write_passphrase(tmp_path / "pass", "")
    file.write_bytes(data)
    assert keyexport.read_passphrase(file) == PASSPHRASE


def test_older_exports_still_open_with_their_unnormalized_passphrase(monkeypatch: pytest.MonkeyPatch) -> None:
    """Older exports kept the byte order mark in the passphrase, and did not normalize accents."""
    monkeypatch.setattr(keyexport, "SCRYPT_N", 2)
    export = KeyExport("files", "c1", 5, (RingKey(FIRST, NO_BASE, K1),))
    apart = "cafe\u0301 au lait, s'il vous plai\u0302t"
    with monkeypatch.context() as before:
        before.setattr(keyexport, "password_of", str)
        marked = encode_export(export, f"\ufeff{PASSPHRASE}")
        typed = encode_export(export, apart)
    assert decode_export("f", marked, PASSPHRASE) == decode_export("f", typed, apart) == export
    assert decode_export("f", encode_export(export, apart), "café au lait, s'il vous plaît") == export
    with pytest.raises(WrongExportPassphrase):
        decode_export("f", marked, apart)


def test_the_passphrase_can_be_read_from_standard_input(member: DataDir, passphrase: Path, tmp_path: Path) -> None:
    def ask(*words: object) -> subprocess.CompletedProcess[str]:
        return run(*words, "--passphrase-file", "-", input=passphrase.read_bytes())

    out = tmp_path / "export"
    assert ask("export", "--data-dir", member.path, "--out", out).returncode == 0
    assert ask("verify", out).returncode == 0 and keyexport.read_export(out, PASSPHRASE)
