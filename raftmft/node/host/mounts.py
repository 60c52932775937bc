"""Reads the table of mounts, and judges from it whether a directory will outlive a restart.

`why_temporary` accesses only the root file system and temporary ones, to follow symbolic links, because a network mount
can block for as long as its server is down.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path, PurePosixPath
from typing import NamedTuple

MOUNTINFO = Path("/proc/self/mountinfo")
FSTAB = Path("/etc/fstab")
IN_MEMORY = frozenset({"tmpfs", "ramfs", "devtmpfs"})
LAYERED = frozenset({"overlay", "aufs", "fuse.fuse-overlayfs"})
TEMPORARY_DIRECTORIES = ("/tmp", "/var/tmp", "/run", "/var/cache")
MOUNT_DIRECTORIES = ("/mnt", "/media")
MAX_LINKS = 40
_ROOT = PurePosixPath("/")


class Mount(NamedTuple):
    """The directory `root` of a file system, which appears at `point`. `options` are those of the file system."""

    device: str
    root: PurePosixPath
    point: PurePosixPath
    kind: str
    options: tuple[str, ...]

    def place_of(self, path: PurePosixPath) -> tuple[str, PurePosixPath]:
        """Returns the device of a path below `point`, and its path on that device."""
        return self.device, self.root / path.relative_to(self.point)


def parse_mounts(text: str) -> list[Mount]:
    """Parses /proc/PID/mountinfo. Raises ValueError."""
    mounts = []
    for line in filter(None, text.split("\n")):
        mount, _, source = line.partition(" - ")
        _, _, device, root, point, *_ = mount.split(" ")
        kind, *_, options = source.split(" ")
        mounts.append(Mount(device, _path(root), _path(point), kind, tuple(options.split(","))))
    return mounts


def why_temporary(directory: str) -> str:
    """Says why the files in an absolute directory may not last, such as "is in memory (tmpfs)", or returns ""."""
    mounts = _mounts()
    path = _resolved(PurePosixPath(directory), mounts)
    mount = _mount_of(path, mounts)
    _, on_device = mount.place_of(path)
    for point in _expected_points():
        if path.is_relative_to(point) and not mount.point.is_relative_to(point):
            return f"is below {point}, which is in {FSTAB} but is not mounted"
    if mount.kind in IN_MEMORY:
        return f"is in memory ({mount.kind}), and is lost at the next reboot"
    if any(part.startswith("systemd-private-") for part in mount.root.parts):
        return "is private to the service (PrivateTmp), and is deleted when that stops"
    if "kubernetes.io~empty-dir" in on_device.parts:
        return "is in an emptyDir volume, and is deleted with the pod"
    if mount.kind in LAYERED and mount.point == _ROOT:
        return "is in the container's own file system, and is deleted with the container"
    for name in TEMPORARY_DIRECTORIES:
        if path.is_relative_to(name) and PurePosixPath(name).is_relative_to(mount.point):
            return f"is below {name}, which the system cleans up"
    if mount.point == _ROOT and any(map(path.is_relative_to, MOUNT_DIRECTORIES)):
        return "is on the root file system, so its volume is probably not mounted"
    return ""


def is_separate(directory: Path) -> bool:
    """Returns whether a local directory is supplied by another mount than its parent."""
    mounts = _mounts()
    own, parent = (_mount_of(PurePosixPath(os.path.realpath(path)), mounts) for path in (directory, directory.parent))
    return own != parent


def why_unmounted(directory: Path) -> str:
    """Says which mount point in fstab should separate a local directory from its parent but does not, or returns ""."""
    path, parent = (PurePosixPath(os.path.realpath(one)) for one in (directory, directory.parent))
    mounted = {mount.point for mount in _mounts()}
    for point in _expected_points():
        if path.is_relative_to(point) and not parent.is_relative_to(point) and point not in mounted:
            return f"needs the disk at {point}, which is in {FSTAB} but is not mounted"
    return ""


def _mounts() -> list[Mount]:
    try:
        mounts = parse_mounts(_read(MOUNTINFO))
    except ValueError:
        mounts = []
    if not any(mount.point == _ROOT for mount in mounts):  # in a chroot, or without /proc
        mounts.insert(0, Mount("", _ROOT, _ROOT, "", ()))
    return mounts


def _mount_of(path: PurePosixPath, mounts: Sequence[Mount]) -> Mount:
    """Returns the mount that supplies a path. One of a directory onto itself, as by ReadWritePaths=, does not count."""
    found, *deeper = sorted(
        (mount for mount in mounts if path.is_relative_to(mount.point)), key=lambda mount: len(mount.point.parts)
    )
    for mount in deeper:
        if mount.place_of(path) != found.place_of(path):
            found = mount
    return found


def _resolved(path: PurePosixPath, mounts: Sequence[Mount]) -> PurePosixPath:
    done = _ROOT
    waiting = list(path.parts[1:])
    links = 0
    while waiting:
        name = waiting.pop(0)
        done = done.parent if name == ".." else done / name
        mount = _mount_of(done, mounts)
        if links < MAX_LINKS and (mount.point == _ROOT or mount.kind in IN_MEMORY):
            try:
                target = done.parent / os.readlink(done)
            except OSError, ValueError:
                continue
            done = _ROOT
            waiting = [*target.parts[1:], *waiting]
            links = links + 1
    return done


def _expected_points() -> list[PurePosixPath]:
    entries = [line.split() for line in _read(FSTAB).splitlines() if not line.lstrip().startswith("#")]
    return [_path(entry[1]) for entry in entries if len(entry) > 1 and entry[1].startswith("/")]


def _path(field: str) -> PurePosixPath:
    return PurePosixPath(re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), field))


def _read(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes())
    except OSError:
        return ""
