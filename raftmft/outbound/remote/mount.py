"""Confined access to a mounted file system, with a time limit.

A *root* is a directory that the host's settings allow. It is opened once, and must contain the marker, which an empty
mount point lacks. Every other path is opened name by name from that descriptor, without following links and without
entering another file system. Neither a link, nor a concurrent rename or unmount, can therefore lead anywhere else.

A call to a file system whose server is down may never return, so all calls are made by another thread. Once one has
timed out, nothing more is tried, and no descriptor is closed, because that could block too. The node ends the process.

As a child process, this module checks the root of an Endpoint, and answers with the error or "", whether it hangs, and
whether it is read-only.
"""

from __future__ import annotations

import ctypes
import errno
import os
import re
import stat
from collections.abc import Callable, Iterator
from concurrent import futures
from contextlib import ExitStack, contextmanager, suppress

from raftmft.child.link import ChildLink
from raftmft.outbound.remote import checks
from raftmft.outbound.remote.base import ConnectionStep, Exists, FileError, NotFound, RemoteError
from raftmft.outbound.remote.endpoint import Endpoint

MARKER = b".raftmft-mount"
_DATA_DIRECTORY_FILES = (b"raftmft.toml", b"seed.json")
"""They identify a data directory under any path, also that of another node on this host."""
_DIRECTORY = os.O_PATH | os.O_DIRECTORY
_RENAME_NOREPLACE = 1
_RENAMEAT2 = getattr(ctypes.CDLL(None, use_errno=True), "renameat2", None)
_BAD_NAMES = (errno.EINVAL, errno.EILSEQ, errno.ENAMETOOLONG)
_NOT_ON_SMB = re.compile(rb'[<>:"|?*\x01-\x1f]')
"""SMB clients may report these characters as EIO or ENOENT."""
_ADVICE = {
    **dict.fromkeys((errno.EACCES, errno.EPERM), "check the rights of the node's user"),
    **dict.fromkeys((errno.ENOSPC, errno.EDQUOT, errno.EFBIG), "check the free space and the quota"),
    **dict.fromkeys((errno.EBUSY, errno.ETXTBSY), "another program may have it open"),
    **dict.fromkeys((errno.ENOTDIR, errno.EISDIR, errno.ELOOP), "check the path; symbolic links are not followed"),
    **dict.fromkeys(_BAD_NAMES, "the file system may not allow this name"),
    errno.EROFS: "check the mount's options, and ReadWritePaths= of the systemd service",
    errno.EXDEV: "choose a directory on the same file system",
}
"""The errors that concern one file. Any other, such as ESTALE or EIO, is repeated with a new Mount."""


class Hung(RemoteError):
    """The file system has not answered in time."""


class BadName(FileError):
    """The name cannot be used, so trying again does not help."""


class Mount:
    """An open root. Paths are absolute. `parent` and `directory` block, so they are for the `work` of `run`.

    While it is open, the process has no umask. Modes thus need no chmod, which SMB refuses, and which would damage
    inherited ACLs.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        """Raises RemoteError."""
        self._root = os.fsencode(endpoint.root)
        self._limit_s = endpoint.stall_limit_s
        self._directory_mode = endpoint.file_mode | (endpoint.file_mode & 0o444) >> 2
        self._thread = futures.ThreadPoolExecutor(1)
        self._is_hung = False
        self._opened = ExitStack()
        self._opened.callback(os.umask, os.umask(0))
        try:
            self.run("open", self._root, self._open_root)
        except RemoteError as error:
            self.close()
            raise (Hung if self._is_hung else RemoteError)(ConnectionStep.MOUNT, str(error)) from None

    def run[T](self, verb: str, path: bytes, work: Callable[[], T]) -> T:
        """Returns the result of `work`. Raises RemoteError, for which `verb` and `path` describe the work."""
        if not self._is_hung:
            future = self._thread.submit(work)
            self._is_hung = not futures.wait([future], self._limit_s).done
        if self._is_hung:
            raise Hung(
                ConnectionStep.MOUNT,
                f"{checks.shown(self._root)} has not answered for {self._limit_s:g} s; check the "
                "file server and the mount",
            )
        try:
            return future.result()
        except FileNotFoundError:
            raise NotFound(f"{checks.shown(path)} does not exist; check the path and the mount{_hint(path)}") from None
        except FileExistsError:
            raise Exists(f"cannot {verb} {checks.shown(path)}: another file has the name; remove that one") from None
        except OSError as error:
            text = f"cannot {verb} {checks.shown(path)} ({error.strerror})"
            if error.errno in _ADVICE:
                raise (BadName if error.errno in _BAD_NAMES else FileError)(f"{text}; {_ADVICE[error.errno]}") from None
            raise RemoteError(
                ConnectionStep.TRANSFER, f"{text}; check the file server and the mount{_hint(path)}"
            ) from None

    def release(self, close: Callable[[], object]) -> None:
        """Closes something whose errors do not matter."""
        with suppress(RemoteError):
            self.run("close", self._root, close)

    def close(self) -> None:
        """Releases the root, so that it can be unmounted. Raises nothing."""
        self.release(self._opened.close)
        self._thread.shutdown(wait=False)

    @contextmanager
    def parent(self, path: bytes) -> Iterator[tuple[int, bytes]]:
        """Yields the descriptor of the directory that contains a path, and the last name."""
        *above, name = self._names(path) or [b"."]
        with self._walk(above, False) as descriptors:
            yield descriptors[-1], name

    @contextmanager
    def directory(self, path: bytes, *, creates: bool = False) -> Iterator[int]:
        """Yields the descriptor of a directory. It serves only as a `dir_fd`."""
        with self._walk(self._names(path), creates) as descriptors:
            yield descriptors[-1]

    def sync(self, directory: bytes) -> None:
        """Syncs a directory and those above it, any of which an earlier attempt may have created."""
        with self._walk(self._names(directory), False) as descriptors:
            for descriptor in reversed(descriptors):
                try:
                    with opened(b".", os.O_RDONLY, descriptor) as readable:
                        os.fsync(readable)
                except OSError as error:  # SMB has no such call, and a drop box cannot be opened for it
                    if error.errno not in (errno.EINVAL, errno.ENOTSUP, errno.ENOSYS, errno.EACCES):
                        raise

    def _open_root(self) -> None:
        self._descriptor = os.open(self._root, _DIRECTORY)
        self._opened.callback(os.close, self._descriptor)
        flags = os.statvfs(self._descriptor).f_flag  # unlike a look-up, this is not answered from a cache
        self.is_read_only = bool(flags & os.ST_RDONLY)
        self._device, root = os.fstat(self._descriptor).st_dev, checks.shown(self._root)
        if look_up(MARKER, self._descriptor) is None:
            raise FileError(
                f"{root} has no marker, so it is probably not mounted; mount it, and then run touch "
                f"{root}/{MARKER.decode()} once"
            )
        above = os.path.realpath(self._root)
        while above != b"/":
            with opened(above, _DIRECTORY) as descriptor:
                _refuse_data_directory(descriptor, above)
            above = os.path.dirname(above)

    def _names(self, path: bytes) -> list[bytes]:
        names = [name for name in path[len(self._root) :].split(b"/") if name not in (b"", b".")]
        if not (path + b"/").startswith(self._root + b"/") or b".." in names or b"\0" in path:
            raise BadName(
                f"{checks.shown(path)} is not within {checks.shown(self._root)}; give a relative path without .."
            )
        if any(name.lower().rstrip(b". ") == MARKER for name in names):  # as Windows compares names
            raise BadName(f"the name {MARKER.decode()} is reserved; choose another one")
        return names

    @contextmanager
    def _walk(self, names: list[bytes], creates: bool) -> Iterator[list[int]]:
        with ExitStack() as stack:
            descriptors = [self._descriptor]
            path = self._root
            for name in names:
                path += b"/" + name
                if creates and look_up(name, descriptors[-1]) is None:
                    with suppress(FileExistsError):
                        os.mkdir(name, self._directory_mode, dir_fd=descriptors[-1])
                descriptors.append(stack.enter_context(opened(name, _DIRECTORY, descriptors[-1])))
                if os.fstat(descriptors[-1]).st_dev != self._device:
                    raise FileError(
                        f"{checks.shown(path)} is another file system, for which the marker proves "
                        "nothing; add it to directories in raftmft.toml, and give it a connection"
                    )
                _refuse_data_directory(descriptors[-1], path)
            yield descriptors


@contextmanager
def opened(name: bytes, flags: int, directory: int | None = None) -> Iterator[int]:
    """Yields a descriptor. The last name must not be a symbolic link."""
    descriptor = os.open(name, flags | os.O_NOFOLLOW, dir_fd=directory)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def look_up(name: bytes, directory: int) -> os.stat_result | None:
    """Returns the attributes of a name without following it, or None if it does not exist."""
    with suppress(FileNotFoundError):
        return os.stat(name, dir_fd=directory, follow_symlinks=False)
    return None


def open_regular(name: bytes, flags: int, directory: int) -> int:
    """Opens an existing regular file. Opening a device could have effects, and opening a FIFO could block."""
    if stat.S_ISREG(os.stat(name, dir_fd=directory, follow_symlinks=False).st_mode):
        descriptor = os.open(name, flags | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY, dir_fd=directory)
        if stat.S_ISREG(os.fstat(descriptor).st_mode):  # it may have been replaced in between
            os.set_blocking(descriptor, True)
            return descriptor
        os.close(descriptor)
    raise FileError(f"{checks.shown(name)} is not a regular file; remove it")


def rename_exclusively(old_directory: int, old: bytes, new_directory: int, new: bytes) -> None:
    """Renames a file, or raises FileExistsError. NFS lacks the first method, and some file systems also the second."""
    if _RENAMEAT2 is not None:
        if _RENAMEAT2(old_directory, old, new_directory, new, _RENAME_NOREPLACE) == 0:
            return
        if (number := ctypes.get_errno()) not in (errno.EINVAL, errno.ENOSYS, errno.ENOTSUP):
            raise OSError(number, os.strerror(number))
    try:
        os.link(old, new, src_dir_fd=old_directory, dst_dir_fd=new_directory, follow_symlinks=False)
    except OSError:  # file systems without hard links disagree about the error
        if look_up(new, new_directory) is not None:
            raise FileExistsError from None
        os.rename(old, new, src_dir_fd=old_directory, dst_dir_fd=new_directory)
    else:
        try:
            os.unlink(old, dir_fd=old_directory)
        except PermissionError:  # a rename would have been refused too
            os.unlink(new, dir_fd=new_directory)
            raise


def _hint(path: bytes) -> str:
    return f" (SMB does not allow {checks.shown(found[0])} in names)" if (found := _NOT_ON_SMB.search(path)) else ""


def _refuse_data_directory(directory: int, path: bytes) -> None:
    if all(look_up(name, directory) for name in _DATA_DIRECTORY_FILES):
        raise FileError(
            f"{checks.shown(path)} is a node's data directory, which no connection may use; choose another directory"
        )


def main(node: ChildLink) -> None:
    """Checks the root of the endpoint that the node sends."""
    try:
        mount = Mount(Endpoint(**node.receive()[0]))
    except RemoteError as error:
        return node.send(str(error), isinstance(error, Hung), False)
    mount.close()
    node.send("", False, mount.is_read_only)
