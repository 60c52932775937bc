"""A member accepts only its own content directory, and `replace-disk` gives it another."""

from __future__ import annotations

import errno
import shutil
from dataclasses import replace

import pytest
from click.testing import CliRunner

from raftmft.cli.server.replace_disk import replace_disk
from raftmft.core.commands import MemberSpec
from raftmft.node.host import mounts, volumes
from raftmft.node.host.datadir import DataDir, Seed
from raftmft.node.host.settings import Settings
from raftmft.node.host.volumes import WrongDisk, check_disks, claim_disks, label_disks
from raftmft.server.auto import enrollment
from raftmft.server.offline.in_place import Replacement
from raftmft.store.errors import StoreBroken
from raftmft.store.writer import SegmentWriter
from tests.support.cluster.hosts import snapshot

pytestmark = pytest.mark.slow


def new_member(path, name="a", cluster_id="c1"):
    with (made := DataDir(path)).made():
        made.write_seed(Seed("files", cluster_id, name, (MemberSpec(name, name, "h", 1, 1, 2, ""),), 3, "", "", ""))
    return made


def start(member):
    check_disks(member)
    label_disks(member)
    (member.chunks / "w-000001.seg").write_bytes(b"content")
    return member


@pytest.fixture
def member(tmp_path):
    return start(new_member(tmp_path / "a"))


def run_replace(member, *options):
    return CliRunner().invoke(replace_disk, ["--data-dir", str(member.path), *options])


def assert_refused(member, why):
    before = snapshot(member.path)
    with pytest.raises(WrongDisk, match=f"{member.path}/{why}.*raftmft replace-disk --data-dir {member.path}"):
        check_disks(member)
    assert snapshot(member.path) == before


def test_a_missing_or_empty_directory_is_refused_until_the_disk_is_back(member, tmp_path):
    disk = member.chunks.rename(tmp_path / "disk")
    assert_refused(member, "chunks is missing")
    member.chunks.symlink_to(tmp_path / "mount")
    assert_refused(member, "chunks is a link")
    assert "correct the link" in str(run_replace(member).exception)
    (tmp_path / "mount/lost+found").mkdir(parents=True)
    assert_refused(member, "chunks is empty")
    with pytest.raises(WrongDisk), Replacement(member, Settings("a", "127.0.0.1")).made():
        pass
    shutil.copytree(disk, tmp_path / "mount", dirs_exist_ok=True)
    assert "nothing was changed" in run_replace(member).output


@pytest.mark.parametrize(("name", "cluster_id", "why"), [("b", "c1", "member b;"), ("a", "c2", "another cluster")])
def test_foreign_content_is_accepted_only_with_an_option(member, tmp_path, name, cluster_id, why):
    shutil.rmtree(member.chunks)
    start(new_member(tmp_path / "other", name, cluster_id)).chunks.rename(member.chunks)
    assert "--accept-foreign-content" in str(run_replace(member).exception)
    assert_refused(member, f"chunks belongs to .*{why}")
    assert run_replace(member, "--accept-foreign-content").exit_code == 0
    check_disks(member)
    assert (member.chunks / "w-000001.seg").read_bytes() == b"content"


def test_the_old_disk_is_refused_after_a_replacement(member, tmp_path):
    old = member.chunks.rename(tmp_path / "old")
    member.repair_mark.touch()
    assert run_replace(member).exit_code == 0 and not member.repair_mark.exists()
    shutil.rmtree(start(member).chunks)
    old.rename(member.chunks)
    assert_refused(member, "chunks is not this member's current")


def test_a_copy_that_was_left_under_the_mount_point_is_refused(member, tmp_path):
    shutil.copytree(member.chunks, tmp_path / "copy")
    shutil.rmtree(start(member).chunks)
    (tmp_path / "copy").rename(member.chunks)
    assert_refused(member, "chunks is an outdated copy")


@pytest.mark.parametrize("starts", [0, 1])
def test_a_power_failure_between_the_two_writes_is_harmless(tmp_path, monkeypatch, starts):
    member = new_member(tmp_path / "a")
    writes = [volumes.write_file]
    for _ in range(starts):
        start(member)
    with monkeypatch.context() as patched, pytest.raises(IndexError):
        patched.setattr(volumes, "write_file", lambda *arguments: writes.pop()(*arguments))
        start(member)
    check_disks(start(member))


def test_a_full_disk_does_not_prevent_a_start(member, monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(volumes, "write_file", refuse)
    check_disks(start(member))


@pytest.mark.parametrize("name", ["disks", "chunks/label"])
def test_a_damaged_label_or_record_is_rewritten(member, name):
    (member.path / name).write_bytes((member.path / name).read_bytes()[:-1] + b"?")
    check_disks(member)
    assert [label_disks(member), label_disks(member)] == [False, True]


def test_a_new_member_of_another_cluster_keeps_the_disk(member):
    seed = member.read_seed()
    member.disk_record.unlink()
    claim_disks(member)
    member.forget_member()
    member.write_seed(replace(seed, cluster_id="c2"))
    check_disks(member)


def test_a_first_start_is_refused_if_fstab_has_an_unmounted_content_disk(tmp_path, monkeypatch):
    member = new_member(tmp_path / "a")
    monkeypatch.setattr(mounts, "FSTAB", tmp_path / "fstab")
    mounts.FSTAB.write_text(f"/dev/sdb {member.chunks} ext4 nofail 0 2\n")
    assert_refused(member, "chunks needs the disk")
    assert "mount the new disk first" in str(run_replace(member).exception)


def test_an_unmounted_raft_directory_is_not_taken_for_a_lost_log(member, tmp_path, monkeypatch):
    with monkeypatch.context() as patched:
        patched.setattr(mounts, "MOUNTINFO", tmp_path / "mounts")
        mounts.MOUNTINFO.write_text(f"2 1 8:16 / {member.journal.parent} rw - ext4 /dev/sdb rw\n")
        check_disks(start(member))
    assert_refused(member, "raft is empty")


def test_a_writer_creates_no_segment_under_the_mount_point(member, tmp_path):
    writer = SegmentWriter(member.chunks, "x", reserve_bytes=0)
    member.chunks.rename(tmp_path / "disk")
    member.chunks.mkdir()
    with pytest.raises(StoreBroken, match="unmounted"):
        writer.append(bytes(32), b"data")
    assert not any(member.chunks.iterdir())


def test_a_container_waits_so_that_the_command_can_be_run_in_it(member):
    class Administrator:
        def report(self, reason, event):
            assert event == "WrongDisk" and run_replace(member).exit_code == 0

    shutil.rmtree(member.chunks)
    enrollment._await_disks(member, Administrator())
    check_disks(member)
