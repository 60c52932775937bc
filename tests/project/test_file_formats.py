"""Every file on disk begins with what it is and its version; one that another version wrote is refused by name.

Three are made anew instead, since all that they hold can be found again: a segment's hint file (the segment is
scanned), repair.mark (losing it costs a walk over what is held) and scrub.mark (a round begins anew).
"""

from __future__ import annotations

import logging
import os
import shutil
import signal
import struct
import subprocess
import zlib
from pathlib import Path

import pytest
import trio
from blake3 import blake3

from raftmft.cli.server.dev import PLAN, PLAN_FORMAT, PLAN_KIND, free_ports
from raftmft.cluster import keyexport, keyring, repair_queue
from raftmft.cluster.certificates import write_file
from raftmft.cluster.repairer import Marker
from raftmft.core.machine import database
from raftmft.node.chunks.scrubber import MarkFile, ScrubPosition
from raftmft.node.chunks.surplus_mark import SurplusMark, write_mark
from raftmft.node.host import datadir, export_receipts, jsonfile
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.node.runtime import clean_stop
from raftmft.node.runtime.state import close_state, open_state, prepare_state
from raftmft.raft import checkpoint, segment, snapshots
from raftmft.raft.configuration import Configuration
from raftmft.raft.journal import Journal
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.repository import keys
from raftmft.repository.configs import change_passphrase
from raftmft.repository.errors import ObjectDamaged
from raftmft.repository.snapshots import read_snapshot
from raftmft.server.offline.bootstrap import FirstMember, make_cluster
from raftmft.store import format
from raftmft.store.index import ChunkIndex
from raftmft.store.writer import SegmentWriter
from tests.support.database_images import copy_state
from tests.support.file_formats import KNOWN, unknown_files
from tests.support.repository import memory
from tests.support.suite import forked
from tests.support.suite.host_keys import shared_rsa_key  # noqa: F401

pytestmark = pytest.mark.slow

PASSPHRASE = "correct horse battery"
CHUNK = b"content" * 1000
OTHER = 9
MADE_AT_RUN = {"lock", "node.pid", "admin.sock"}


@pytest.fixture(scope="module")
def template(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data directory of a cluster of one that was stopped cleanly, with every kind of file."""
    folder = tmp_path_factory.mktemp("formats") / "d"
    sftp, peer, gossip, admin = free_ports(4)
    make_cluster(
        "files", [FirstMember(folder, Settings("n1", "127.0.0.1", "127.0.0.1", sftp, peer, gossip, admin_port=admin))]
    )
    data_dir = DataDir(folder)
    journal = Journal(str(data_dir.journal))
    journal.add(b"\x01", 1, 0)
    held = SnapshotFolder(str(data_dir.snapshots))
    prepare_state(data_dir, journal, held)
    state = open_state(data_dir)
    journal.close()
    copy_state(state.machine.path, str(data_dir.state) + ".copy")
    held.make(str(data_dir.state) + ".copy", 1, 0, Configuration(("a",)).encode())
    Path(str(data_dir.state) + ".copy").unlink()
    close_state(state, data_dir)
    writer = SegmentWriter(data_dir.chunks, "w", 1 << 20)
    writer.append(blake3(CHUNK).digest(), CHUNK)
    writer.sync()
    writer.close()
    ChunkIndex(data_dir.chunks, persistent=True).close()
    Marker(data_dir.repair_mark).move(0, 0)
    Marker(data_dir.stand_in_mark).move(0, 0)
    trio.run(repair_queue.RepairQueue(data_dir.stand_in_queue).save, repair_queue.RepairProgress((0, 0), 0, 0, {}))
    write_mark(data_dir.surplus_mark, SurplusMark())
    MarkFile(data_dir.scrub_mark).write(ScrubPosition())
    return folder


@pytest.fixture
def member(template: Path, tmp_path: Path) -> DataDir:
    return DataDir(shutil.copytree(template, tmp_path / "d"))


def snapshot(folder: Path) -> dict[str, bytes]:
    return {
        name: path.read_bytes()
        for path in sorted(folder.rglob("*"))
        if path.is_file()
        if (name := str(path.relative_to(folder))) not in MADE_AT_RUN
    }


def rewrite(path: Path, known: int, place: tuple[int, str] | tuple[bytes, bytes]) -> None:
    """Makes the file's version OTHER, wherever it stands."""
    data = bytearray(path.read_bytes())
    if isinstance(place[0], bytes):
        before = place[0] + b"%d" % known
        assert data.count(before) == 1
        path.write_bytes(data.replace(before, place[0] + b"%d" % OTHER))
        return
    assert struct.unpack_from(place[1], data, place[0]) == (known,)
    struct.pack_into(place[1], data, place[0], OTHER)
    path.write_bytes(data)


def run(*words: object) -> subprocess.CompletedProcess[str]:
    plain = {name: value for name, value in os.environ.items() if not name.startswith("RAFTMFT")}
    arguments = [*forked.RAFTMFT, *map(str, words)]
    with forked.popen(
        arguments, env=plain, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        try:
            printed = process.communicate(timeout=150)
        finally:
            process.kill()
    return subprocess.CompletedProcess(arguments, process.returncode, *printed)


def assert_refused(done: subprocess.CompletedProcess[str], path: Path, known: int) -> None:
    *_, line = done.stderr.splitlines()
    assert done.returncode == 1 and "Traceback" not in done.stderr, done.stderr
    assert line.startswith("raftmft: ") and str(path) in line
    assert f"format {OTHER}" in line and str(known) in line.split(f"format {OTHER}", 1)[1], line


@pytest.mark.parametrize(
    ("name", "known", "place"),
    [
        ("seed.json", datadir.SEED_FORMAT, (b'"format": ', b"")),
        ("raft/journal.*", segment.VERSION, (16, "<I")),
        ("raft/snapshot.*", snapshots.VERSION, (16, "<I")),
        ("raft/checkpoint/record", checkpoint.VERSION, (16, "<I")),
        ("state/state.db", database.FORMAT_VERSION, (60, ">I")),
        ("state/clean", datadir.CLEAN_FORMAT, (datadir.CLEAN_MAGIC + b"0" * (datadir.CLEAN_DIGITS - 1), b"")),
        ("chunks/*.seg", format.VERSION, (8, ">I")),
        ("keys/cluster.key", keyring.VERSION, (8, ">I")),
    ],
)
def test_a_node_refuses_a_file_of_another_version_and_changes_nothing(
    member: DataDir, name: str, known: int, place: tuple[int, str] | tuple[bytes, bytes]
) -> None:
    (path,) = member.path.glob(name)
    rewrite(path, known, place)
    if name == "raft/journal.*":  # whole, as that other version would have left it
        head = path.read_bytes()
        path.write_bytes(head[:28] + zlib.crc32(head[:28]).to_bytes(4, "little") + head[32:])
    elif name == "chunks/*.seg":
        head = path.read_bytes()
        path.write_bytes(head[:28] + zlib.crc32(head[:28]).to_bytes(4, "big") + head[32:])
    elif name == "raft/checkpoint/record":
        data = path.read_bytes()
        path.write_bytes(data[:20] + zlib.crc32(data[:20] + data[24:]).to_bytes(4, "little") + data[24:])
    elif name == "state/state.db":
        member.leave_clean_mark()
    before = snapshot(member.path)
    for _ in range(2):  # the second start must not take the first one's refusal for a crash
        assert_refused(run("node", "--data-dir", member.path), path, known)
        assert snapshot(member.path) == before


def test_a_node_starts_on_the_unmodified_fixture_and_writes_only_known_files(member: DataDir) -> None:
    """The refusals above are for the version alone. And every file of a data directory is one of those."""
    with open(member.path.with_suffix(".log"), "wb") as log:
        node = forked.popen([*forked.RAFTMFT, "node", "--data-dir", member.path], stderr=log)
    try:
        ready = run("status", "--wait", "ready", "--timeout", "120", "--data-dir", member.path)
        assert ready.returncode in (0, 3), member.path.with_suffix(".log").read_text()
        node.send_signal(signal.SIGTERM)
        assert node.wait(60) == 0
    finally:
        if node.poll() is None:
            node.kill()
            node.wait()
    assert unknown_files(member.path) == []
    assert member.is_stamped() and clean_stop.is_untouched(member, checkpoint.StateCheckpoint(member.checkpoint))
    assert {pattern for pattern in KNOWN if not list(member.path.glob(pattern))} == set()
    (member.path / "state" / "notes").write_bytes(b"x")
    assert unknown_files(member.path) == ["state/notes"]


def test_a_node_that_is_still_opening_its_files_stops_at_once_and_changes_nothing(member: DataDir) -> None:
    record = member.checkpoint / "record"
    record.unlink()
    os.mkfifo(record)  # reading it blocks, like a slow disk
    before = snapshot(member.path)
    with forked.popen([*forked.RAFTMFT, "node", "--data-dir", member.path]) as node, record.open("wb", 0) as pipe:
        node.send_signal(signal.SIGTERM)
        pipe.close()  # Python defers a signal that arrives just before a read
        assert node.wait(60) == 0
    assert snapshot(member.path) == before and member.was_clean() and not member.pid_file.exists()


def test_an_export_of_another_version_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "export"
    keyexport.write_export(path, keyexport.KeyExport("c", "id", 0, ()), PASSPHRASE)
    write_file(tmp_path / "pass", PASSPHRASE.encode())
    rewrite(path, keyexport.VERSION, (8, ">I"))
    assert_refused(run("key", "verify", path, "--passphrase-file", tmp_path / "pass"), path, keyexport.VERSION)


def test_an_export_receipt_of_another_version_is_not_read(member: DataDir) -> None:
    receipt = export_receipts.Receipt("c", "id", 5, ["first"])
    path = export_receipts.write_receipt(member, receipt)
    assert export_receipts.read_receipt(path) == receipt
    path.write_bytes(path.read_bytes().replace(b'"format": 1', b'"format": %d' % OTHER))
    assert export_receipts.read_receipt(path) is None


def test_every_backup_object_has_a_magic_and_another_version_is_refused(tmp_path: Path) -> None:
    storage = memory.new_storage()
    repository = memory.repository_in(storage, tmp_path / "cache")
    made = memory.back_up(repository, tmp_path, memory.blobs([1]))
    repository.retire(["0" * 32], "pruned")
    change_passphrase(storage, repository.keys, memory.PASSPHRASE, memory.PASSPHRASE)
    magics = {
        "config": b"RMFTREPO",
        "config.copy": b"RMFTREPO",
        "packs": b"RMFTPACK",
        "index": b"RMFTINDX",
        "snapshots": b"RMFTBSNP",
        "owners": b"RMFTOWNR",
        "retired": b"RMFTRETD",
        "successions": b"RMFTSUCC",
    }
    assert {(name.partition("/")[0], data[:12]) for name, data in storage.objects.items()} == {
        (kind, magic + keys.VERSION.to_bytes(4)) for kind, magic in magics.items()
    }
    storage.objects = {name: data[:8] + OTHER.to_bytes(4) + data[12:] for name, data in storage.objects.items()}
    for read in (lambda: keys.unlock(storage, PASSPHRASE), lambda: read_snapshot(repository, made.id)):
        with pytest.raises(ObjectDamaged, match=f"format {OTHER}, but this version supports format {keys.VERSION}"):
            read()


def test_a_dev_cluster_of_another_version_is_refused(tmp_path: Path) -> None:
    plan = tmp_path / PLAN
    write_file(plan, jsonfile.render(PLAN_KIND, OTHER, {"nodes": ["n1"], "password": "p", "host_key": "k"}))
    assert_refused(run("dev", "--dir", tmp_path), plan, PLAN_FORMAT)
    assert os.listdir(tmp_path) == [PLAN]
    plan.write_bytes(b'{"format": 1, "nodes": []}')
    assert "is damaged" in run("dev", "--dir", tmp_path).stderr


def test_a_malformed_clean_stop_mark_counts_as_a_crash(member: DataDir) -> None:
    for damage in (b"", b"clean\n", b"raftmft clean 1", b"raftmft clean x\n", b"raftmft clean 1 1\n"):
        member.clean_mark.write_bytes(damage)
        assert not member.take_clean_mark() and not member.clean_mark.exists(), damage
    member.leave_clean_mark()
    assert member.take_clean_mark()


def test_a_hint_of_another_version_is_rebuilt(member: DataDir) -> None:
    (path,) = member.path.glob("chunks/*.hint")
    whole = path.read_bytes()
    rewrite(path, format.VERSION, (8, ">I"))
    body = path.read_bytes()[:-4]
    path.write_bytes(body + zlib.crc32(body).to_bytes(4, "big"))  # whole, as that other version would have left it
    index = ChunkIndex(member.chunks)
    assert blake3(CHUNK).digest() in index and path.read_bytes() == whole
    assert any("hint file" in line for line in index.problems)


def test_a_repair_mark_of_another_version_is_rebuilt(member: DataDir, caplog: pytest.LogCaptureFixture) -> None:
    Marker(member.repair_mark).move(7, 3)
    head = struct.pack(">8sHQQ", b"RMFTHELD", OTHER, 7, 3)
    member.repair_mark.write_bytes(head + zlib.crc32(head).to_bytes(4, "big"))
    with caplog.at_level(logging.WARNING):
        marker = Marker(member.repair_mark)
    assert (marker.index, marker.placement) == (0, 0) and str(member.repair_mark) in caplog.text
    marker.move(8, 3)
    assert Marker(member.repair_mark).index == 8
