"""The files in a real cluster's backup can be read without the cluster, and without raftmft."""

from __future__ import annotations

import asyncio
import json
import os
import random
import re
from pathlib import Path

import asyncssh

from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import PASSWORD, add_user, sftp_port
from tests.support.cluster.hosts import Host, Hosts, refused
from tests.support.repository import independent_reader

PASSPHRASE = "correct horse battery staple"
MEDIUM = random.Random(1).randbytes(1_500_000)
FILES = {
    b"ann/dir/caf\xe9": b"second version",
    b"ann/empty": b"",
    b"ann/b.pay": b"still there",
    b"ann/medium": MEDIUM,
    b"ann/hard": MEDIUM,
    b"ann/indexed": bytes(65 << 20) + b"end",
    b":shared/report": b"in a folder",
}


async def fill(host: Host) -> None:
    async with (
        asyncssh.connect(
            "127.0.0.1",
            sftp_port(host),
            username="ann",
            password=PASSWORD,
            known_hosts=None,
            config=None,
            client_keys=None,
        ) as connection,
        connection.start_sftp_client() as sftp,
    ):
        await sftp.mkdir("dir")
        for path, offset, content in (
            (b"dir/caf\xe9", 0, b"first version"),
            (b"dir/caf\xe9", 0, b"second version"),
            (b"empty", 0, b""),
            (b"medium", 0, MEDIUM),
            (b"indexed", 65 << 20, b"end"),
            (b"shared/report", 0, b"in a folder"),
            (b"dir/deleted", 0, b"in the trash"),
        ):
            async with sftp.open(path, "wb") as file:
                await file.write(content, offset)
        await sftp.remove("dir/deleted")
        for name, content in (("a.pay", b"collected"), ("b.pay", b"still there")):
            async with sftp.open(name, "wb") as file:
                await file.write(content)
        await sftp.link("medium", "hard")
        await sftp.symlink("/medium", "dir/link")


def files_in(folder: Path) -> dict[bytes, bytes]:
    return {
        re.sub(rb"~\d+~$", b"~N~", bytes(path.relative_to(folder))): path.read_bytes()
        for path in folder.rglob("*")
        if path.is_file() and not path.is_symlink()
    }


def test_extract_and_an_independent_reader_return_every_file(hosts: Hosts, tmp_path: Path) -> None:
    target = tmp_path / "target"
    passphrase = tmp_path / "pass"
    out = tmp_path / "out"
    target.mkdir()
    passphrase.touch(0o600)
    passphrase.write_text(PASSPHRASE + "\n")
    host = hosts.init("a", "--name", "a")
    hosts.start(host)
    hosts.wait_ready(host)
    add_user(hosts, host, "ann")
    hosts.json(host, "folder", "add", "shared")
    hosts.json(host, "folder", "grant", "shared", "--user", "ann", "--rights", "all", "--at", "/shared")
    hosts.json(host, "retention", "set", "/ann", "--versions", "3", "--trash", "7d")
    batched = ("--on", "upload", "--names", "*.pay", "--batch-marker", "*.done", "--do", "delete")
    hosts.json(host, "rule", "add", "bank", *batched)
    hosts.json(host, "rule", "add", "take", "--on", "upload", "--names", "a.pay", "--do", "delete")
    asyncio.run(fill(host))
    wait_for("the deletion", lambda: hosts.json(host, "event", "show", "2")["state"] == "done")
    hosts.json(host, "backup", "target", "add", "nas", str(target), "--passphrase-file", str(passphrase))
    hosts.json(host, "backup", "run", "nas")
    hosts.destroy()

    command = ("backup", "extract", str(target), "--to", str(out), "--passphrase-file")
    assert "the passphrase is wrong" in refused(hosts.run(*command, "-", input=b"another passphrase\n"))
    assert not out.exists()
    done = hosts.run(*command, str(passphrase), "--versions", "--trash", "-o", "json")
    assert (done.returncode, done.stderr) == (0, b"")
    assert list(json.loads(done.stdout)) == [
        "snapshot",
        "time",
        "cluster",
        "to",
        "files",
        "file_bytes",
        "directories",
        "links",
        "unchanged",
        "failed",
        "event_files",
        "failures",
        "left_out",
    ]
    assert files_in(out) == FILES | {
        b".versions/ann/dir/caf\xe9.~N~": b"first version",
        b".trash/ann/dir/deleted.~N~": b"in the trash",
        b".trash/ann/a.pay.~N~": b"collected",
        b".events/1/ann/a.pay.~N~": b"collected",
    }
    only_that = hosts.run(*command, str(passphrase), "--path", "/ann/a.pay")
    assert b"1 already there. Unfinished events still need 1 deleted or overwritten file" in only_that.stdout
    assert (out / "ann/hard").samefile(out / "ann/medium") and os.readlink(out / "ann/dir/link") == "../medium"

    assert independent_reader.Reader(target, PASSPHRASE).files() == FILES
    assert not re.search(r"^\s*(from|import) (raftmft|tests)", Path(independent_reader.__file__).read_text(), re.M)
