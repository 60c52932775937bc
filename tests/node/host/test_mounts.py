"""A directory is called temporary if a reboot, a new container or a missing mount would take its files away."""

from __future__ import annotations

import os

import pytest

from raftmft.node.host import mounts

DISK = "8:1 / / ext4"
CONTAINER = "0:50 / / overlay"


@pytest.fixture
def judge(tmp_path, monkeypatch):
    def why_temporary(directory, table, fstab=""):
        for name, text in (
            ("MOUNTINFO", "".join("1 1 {} {} {} rw - {} source rw\n".format(*line.split()) for line in table)),
            ("FSTAB", fstab),
        ):
            (tmp_path / name).write_text(text)
            monkeypatch.setattr(mounts, name, tmp_path / name)
        return mounts.why_temporary(directory)

    return why_temporary


@pytest.mark.parametrize(
    "directory, table, words",
    [
        ("/srv/b", [DISK], ""),
        ("/tmpfiles/b", [DISK], ""),
        ("/srv/../tmp/b", [DISK], "below /tmp"),
        ("/var/tmp/b", [DISK, "8:2 / /var xfs"], "below /var/tmp"),
        ("/tmp/b", [], "below /tmp"),
        ("/srv/a b/c", [DISK, r"0:9 / /srv/a\040b ramfs"], "in memory (ramfs)"),
        ("/run/b", [DISK, "0:9 / /run tmpfs"], "in memory (tmpfs)"),
        ("/run/media/disk/b", [DISK, "0:9 / /run tmpfs", "8:3 / /run/media/disk ext4"], ""),
        ("/tmp/b", [DISK, "8:1 /tmp/systemd-private-1-raftmft.service-x/tmp /tmp ext4"], "PrivateTmp"),
        ("/backup", [CONTAINER], "deleted with the container"),
        ("/backup", [CONTAINER, "8:1 /var/lib/docker/volumes/b/_data /backup ext4"], ""),
        (
            "/backup",
            [CONTAINER, "8:1 /var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/b /backup ext4"],
            "emptyDir",
        ),
        ("/mnt/nas/b", [DISK], "probably not mounted"),
        ("/mnt/nas/b", [DISK, "8:1 /mnt/nas /mnt/nas ext4"], "probably not mounted"),
        ("/mnt/nas/b", [DISK, "8:1 /mnt/nas /mnt/nas ext4", "0:60 / /mnt/nas nfs4"], ""),
        ("/mnt/nas/b", [DISK, "0:60 / /mnt/nas autofs"], ""),
    ],
)
def test_the_mounts_decide_whether_a_directory_is_temporary(judge, directory, table, words):
    reason = judge(directory, table)
    assert words in reason and bool(reason) == bool(words)


def test_a_volume_in_fstab_must_be_mounted(judge):
    fstab = "/dev/sda1 / ext4 defaults 0 1\n#old:/x /srv nfs\nnas:/x /srv/nas/ nfs nofail 0 0\n/dev/sda2 none swap\n"
    assert "below /srv/nas, which is in" in judge("/srv/nas/b", [DISK], fstab)
    assert judge("/srv/nas/b", [DISK, "0:60 / /srv/nas nfs4"], fstab) == judge("/srv/b", [DISK], fstab) == ""


def test_links_are_followed_without_touching_a_network_mount(judge, monkeypatch):
    def readlink(path):
        assert not path.is_relative_to("/nas")
        if str(path) not in links:
            raise OSError
        return links[str(path)]

    links = {"/srv/b": "../ram", "/tmp/b": "/nas/b", "/loop": "loop"}
    monkeypatch.setattr(mounts, "os", type("Os", (), {"readlink": readlink, "fsdecode": os.fsdecode}))
    table = [DISK, "0:9 / /ram tmpfs", "0:60 / /nas nfs4"]
    assert "in memory" in judge("/srv/b/c", table)
    assert judge("/tmp/b/c", table) == judge("/loop/c", table) == ""
