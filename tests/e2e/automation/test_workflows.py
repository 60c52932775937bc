"""Partner workflows through three nodes: each file is delivered once, and each client hears the truth."""

import asyncio
import hashlib
import json
import os
import struct
import threading
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.clients.sessions import connect
from tests.support.cluster.harness import wait_for
from tests.support.cluster.rule_events import events, push_to_itself
from tests.support.rules.archives import seven_zip
from tests.support.worker.raw_client import RESUME, Status, s

pytestmark = [
    pytest.mark.timings(
        {
            "features.rules.delivery.LOOK_EVERY_S": 0.1,
            "core.rules.actions.tombstones.GRACE_MS": 600_000,
        }
    ),
    pytest.mark.contract("guarantees"),
]


def folder(cluster, name, rights="all"):
    """A folder that demo sees at /NAME."""
    cluster.run("folder", "add", name)
    cluster.run("folder", "grant", name, "--user", "demo", "--at", f"/{name}", "--rights", rights)


def contents(cluster, directory):
    async def read():
        sftp = await connect(cluster, "n3")
        found = {
            name.decode(): await sftp.read_all(f"{directory}/{name.decode()}") for name in await sftp.names(directory)
        }
        await sftp.close()
        return found

    return asyncio.run(read())


def test_a_sender_finishes_its_uploads_although_a_rule_moves_them(shared_cluster):
    cluster = shared_cluster
    folder(cluster, "box", "drop-box,overwrite")
    folder(cluster, "work")
    cluster.run("rule", "add", "take", "--on", "upload", "--folder", "box", "--do", "move to=/:work/ exists=number")
    cluster.settle()

    async def send():
        sftp = await connect(cluster, "n1")
        other = await connect(cluster, "n2")
        for number in range(5):
            await sftp.put("box/a.csv", b"%d" % number)
        await sftp.put("box/b.csv.TMP", b"renamed")
        await sftp.rename("box/b.csv.TMP", "box/b.csv")
        await sftp.put("box/b.fin", b"")
        await asyncio.to_thread(events, cluster, "take", *["done"] * 7)
        await other.setstat("box/b.csv", FileAttrs(size=7, mode=0o600, atime=10**9, mtime=10**9))
        assert [
            (attrs.size, attrs.mtime) for attrs in (await sftp.stat("box/b.csv"), await sftp.stat("work/b.csv"))
        ] == [(7, 10**9)] * 2
        reply = await other.extended("check-file-name", s("box/b.csv"), s("sha256"), struct.pack(">QQI", 0, 0, 0))
        assert reply.endswith(hashlib.sha256(b"renamed").digest())
        with pytest.raises(Status, match="Permission denied"):
            await sftp.read_all("box/b.csv")
        handle = await sftp.open_file("box/b.csv", RESUME)
        with pytest.raises(Status, match="already delivered"):
            await sftp.write(handle, 7, b" and more")
        for each in (sftp, other):
            await each.close()

    asyncio.run(send())
    events(cluster, "take", *["done"] * 7)
    numbered = {f"a-{number}.csv": b"%d" % number for number in (1, 2, 3, 4)}
    assert contents(cluster, "work") == {"a.csv": b"0", **numbered, "b.csv": b"renamed", "b.fin": b""}


def test_a_partner_who_may_send_only_archives_gets_all_but_excluded_names_unpacked(shared_cluster, tmp_path):
    cluster = shared_cluster
    for name in ("parcels", "opened"):
        folder(cluster, name)
    cluster.run(
        "rule",
        "add",
        "limited",
        "--on",
        "upload",
        "--folder",
        "parcels",
        "--do",
        "unzip to=/:opened/",
        "--do",
        "delete",
    )
    cluster.run("user", "set", "demo", "--names", "*.zip,!*.exe")
    try:
        cluster.settle()
        with zipfile.ZipFile(tmp_path / "a.zip", "w") as archive:
            archive.writestr("a.csv", "text")
            archive.writestr("x.exe", "text")
        cluster.sftp("n1", f"put {tmp_path}/a.zip parcels/\n")
        [event] = events(cluster, "limited", "failed")
        assert "'x.exe' is not allowed" in event["error"] and list(contents(cluster, "parcels")) == ["a.zip"]
        cluster.run("user", "set", "demo", "--names", "*.zip")
        cluster.run("event", "retry", str(event["id"]))
        events(cluster, "limited", "done")
    finally:
        cluster.run("user", "set", "demo", "--names", "none")
    assert contents(cluster, "opened") == {"a.csv": b"text", "x.exe": b"text"}


def test_an_encrypted_archive_is_delivered_as_ebcdic_once_its_password_is_corrected(shared_cluster, tmp_path):
    cluster = shared_cluster
    for name in ("payments", "mainframe"):
        folder(cluster, name)
    (tmp_path / "password").write_text("sesame\n")
    (tmp_path / "a.zip").write_bytes(
        seven_zip({"a.txt": "1€\r\n".encode() * 200_000, "TOTAL": b"2"}, "-mm=Deflate64 -mem=AES256 -psesame")
    )
    later = (
        "--do",
        "convert charset=IBM-1141 record=3",
        "--do",
        "copy to=/:mainframe/{{date:%Y/%m@UTC}}/{{stem}}-1.{{ext}}",
    )
    cluster.run(
        "rule",
        "add",
        "pay",
        "--on",
        "upload",
        "--folder",
        "payments",
        "--results",
        "private",
        "--do",
        "unzip password=other",
        *later,
    )
    cluster.settle()
    cluster.sftp("n1", f"put {tmp_path}/a.zip payments/\n")
    [event] = events(cluster, "pay", "failed")
    cluster.run("rule", "set", "pay", "--do", f"unzip password=@{tmp_path}/password", *later)
    cluster.run("event", "retry", str(event["id"]))
    events(cluster, "pay", "done")
    month = event["facts"]["date"][:7].replace("-", "/")
    assert contents(cluster, f"mainframe/{month}") == {"a-1.txt": b"\xf1\x9f@" * 200_000, "TOTAL-1": b"\xf2@@"}
    assert b".converted" not in cluster.run("rule", "test", "pay", "--event", str(event["id"])).stdout


def test_a_file_is_deleted_only_after_a_complete_download(shared_cluster, tmp_path):
    cluster = shared_cluster
    data = os.urandom(60_000)
    folder(cluster, "out")
    cluster.run("rule", "add", "fetched", "--on", "download", "--folder", "out", "--user", "demo", "--do", "delete")
    cluster.settle()

    def outcomes():
        return [record["outcome"] for record in cluster.audit("--kind", "read_end", "--path", "/out/report")]

    async def fail_twice():
        sftp = await connect(cluster, "n1")
        await sftp.put("out/report", data)
        handle = await sftp.open_file("out/report", p.FXF_READ)
        for _ in range(2):
            await sftp.read(handle, 0, 30_000)
        await sftp.close_handle(handle)
        assert await sftp.read(await sftp.open_file("out/report", p.FXF_READ), 0, 60_000) == data
        sftp.connection.abort()

    asyncio.run(fail_twice())
    wait_for("both ends", lambda: outcomes() == ["incomplete", "connection lost"])
    (local := tmp_path / "report").write_bytes(data[:40_000])
    cluster.sftp("n2", f"reget out/report {local}\n")
    events(cluster, "fetched", "done")
    assert local.read_bytes() == data and outcomes()[2:] == ["ok"] and contents(cluster, "out") == {}


def test_the_encrypted_file_is_pushed_into_a_drop_box_and_inspected_once_it_is_decrypted(shared_cluster, gpg, tmp_path):
    class Inspector(BaseHTTPRequestHandler):
        def do_POST(self):
            self.send_response(422 if b"bad" in self.rfile.read(int(self.headers["content-length"])) else 204)
            self.end_headers()

    cluster = shared_cluster
    for name, rights in (("outgoing", "all"), ("partner", "drop-box"), ("clear", "all")):
        folder(cluster, name, rights)
    for name, data in (
        ("public", gpg("-a --export")),
        ("private", gpg("-a --export-secret-keys")),
        ("good", b"1;2\n"),
        ("bad", b"bad\n"),
    ):
        (tmp_path / name).write_bytes(data)
    push, server = push_to_itself(cluster, "/partner/")
    with ThreadingHTTPServer(("127.0.0.1", 0), Inspector) as inspector:
        threading.Thread(target=inspector.serve_forever, args=(0.05,), daemon=True).start()
        try:
            cluster.run("config", "set", "rules.allowed_hosts", f"{server},127.0.0.1:{inspector.server_port}")
            cluster.run(
                "rule",
                "add",
                "send",
                "--on",
                "upload",
                "--folder",
                "outgoing",
                "--do",
                f"encrypt key=@{tmp_path}/public",
                "--do",
                push,
                "--do",
                "delete file=result",
                "--do",
                "delete",
            )
            cluster.run(
                "rule",
                "add",
                "open",
                "--on",
                "upload",
                "--folder",
                "partner",
                "--do",
                f"decrypt key=@{tmp_path}/private to=/:clear/{{{{stem}}}}",
                "--do",
                "delete",
            )
            cluster.run(
                "rule",
                "add",
                "scan",
                "--on",
                "inspect",
                "--folder",
                "clear",
                "--do",
                f"http url=http://127.0.0.1:{inspector.server_port}/",
            )
            cluster.settle()
            cluster.sftp("n1", f"lcd {tmp_path}\nput bad outgoing/\nput good outgoing/\n")
            sent = events(cluster, "send", "done", "done")[0]
            refused = events(cluster, "open", "failed", "done")[0]
        finally:
            inspector.shutdown()
    assert refused["facts"]["name"] == "bad.pgp" and "the file is refused" in refused["error"]
    assert (contents(cluster, "outgoing"), contents(cluster, "clear")) == ({}, {"good": b"1;2\n"})
    tried = cluster.run("rule", "test", "send", "--event", str(sent["id"])).stdout.decode()
    assert "2. push /:outgoing/bad.pgp to /partner/bad.pgp" in tried and "4. delete /:outgoing/bad\n" in tried
    assert cluster.run("rule", "show", "send").stdout.count(b"gets the result of step 1") == 2


def unpack_and_deliver(cluster, tmp_path, files, action):
    """Uploads an archive. One rule unpacks it, and another runs `action` for each of its files."""
    with zipfile.ZipFile(tmp_path / "batch.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in files.items():
            archive.writestr(name, data)
    for name in ("zips", "unpacked", "delivered"):
        folder(cluster, name)
    cluster.run(
        "rule",
        "add",
        "unpack",
        "--on",
        "upload",
        "--folder",
        "zips",
        "--names",
        "*.zip",
        "--do",
        "unzip to=/:unpacked/{{stem}}/",
        "--do",
        "delete",
    )
    cluster.run("rule", "add", "deliver", "--on", "upload", "--folder", "unpacked", "--do", action)
    cluster.settle()
    cluster.sftp("n1", f"put {tmp_path}/batch.zip zips/\n")


def test_the_files_of_an_archive_are_pushed_one_by_one(shared_cluster, tmp_path):
    files = {"large": os.urandom(2_500_000), "ü.csv": b"1;2\n"}
    push, server = push_to_itself(shared_cluster, "/delivered{{path}}")
    shared_cluster.run("config", "set", "rules.allowed_hosts", server)
    unpack_and_deliver(shared_cluster, tmp_path, files, push)
    events(shared_cluster, "deliver", "done", "done")
    assert contents(shared_cluster, "delivered/batch") == files


@pytest.mark.soak
def test_each_file_is_unpacked_once_although_the_member_is_killed_half_way(cluster, tmp_path):
    def unpacking():
        listed = json.loads(cluster.run("event", "list", "--rule", "unpack", "-o", "json").stdout)
        return next((one["member"] for one in listed if one["progress"]), None)

    def records(kind):
        return cluster.audit(
            "--kind",
            kind,
            "--user",
            f"rule:{'deliver' if kind == 'rename' else 'unpack'}",
            "--limit",
            "1000",
            node=survivor,
        )

    files = {f"{number}.csv": os.urandom(20_000) for number in range(200)}
    unpack_and_deliver(cluster, tmp_path, files, "move to=/:delivered/ exists=number")
    cluster.kill(wait_for("the first files", unpacking))
    survivor = cluster.running()[0]
    wait_for("all deliveries", lambda: len(records("rename")) >= len(files) and records("remove"), 180)
    assert [record["target"] for record in records("copy")] == [f"/:unpacked/batch/{name}" for name in files]
    assert len({record["member"] for record in records("copy")}) == 2, "another member has continued"
    (local := tmp_path / "back").mkdir()
    cluster.sftp(survivor, f"get delivered/* {local}\n")
    assert {file.name: file.read_bytes() for file in local.iterdir()} == files
