"""The ways in which partners upload the files of a directory, for tests/e2e/clients/test_workflow_matrix.py.

Unlike the `put` verbs of the other modules, a sender uses the client's default settings unless its name shows an
option, and sends all files in one session where the client can.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import asyncssh

from raftmft.files.attrs import FileAttrs
from tests.support.clients.base import LIMIT_S, Client, Door, quoted, run
from tests.support.clients.languages import Library
from tests.support.clients.libraries import Asyncssh, Paramiko
from tests.support.clients.programs import Dropbear, Lftp, Rclone, Sftp
from tests.support.clients.putty import OldPscp, Pscp, Psftp
from tests.support.cluster.harness import wait_for
from tests.support.worker.raw_client import PUT, RawSftp, Status

CURRENT = Path(sys.prefix, "current/bin")
"""Where scripts/setup installs the current rclone and restic."""
NO_SUCH_FILE = 2
WINSCP_TEMPORARY_ABOVE_BYTES = 100 << 10


@dataclass(frozen=True)
class Sender:
    """`send(door, local, remote)` uploads the files of a local directory into a remote one, and raises if the client
    reports an error. The remote directory exists beforehand, unless the sender `makes_directory`.
    """

    name: str
    send: Callable[[Door, Path, str], object]
    missing: str = ""
    """What must be installed first, if anything."""
    makes_directory: bool = False


def missing_programs(*programs: str) -> str:
    """The reason why a test that needs these programs cannot run, or ""."""
    absent = [program for program in programs if shutil.which(program) is None]
    return f"{absent[0]} is missing: ./scripts/setup workflows" if absent else ""


def files_in(local: Path) -> list[Path]:
    """The files to send, in a fixed order."""
    return sorted(local.iterdir())


def one_by_one(client: Client) -> Sender:
    """For a client whose `put` verb uses the default settings."""

    def send(door: Door, local: Path, remote: str) -> None:
        if isinstance(client, Library):
            client.do(door, *(("put", file, f"{remote}/{file.name}") for file in files_in(local)))
            return
        for file in files_in(local):
            client.put(door, file, f"{remote}/{file.name}")

    return Sender(client.name, send, client.missing())


def _sftp(client: Sftp, option: str = "") -> Sender:
    is_recursive = "r" in option

    def send(door: Door, local: Path, remote: str) -> None:
        sources = [local] if is_recursive else files_in(local)
        client._batch(door, *(f"put {option} {quoted(source)} {quoted(remote)}" for source in sources))

    return Sender(f"{client.name} {option}".strip(), send, client.missing(), is_recursive)


def _scp(*options: str) -> Sender:
    is_recursive = "-r" in options

    def send(door: Door, local: Path, remote: str) -> None:
        run(
            "scp",
            *options,
            "-P",
            door.port,
            *door.ssh_options(),
            *([local] if is_recursive else files_in(local)),
            f"{door.user}@{door.host}:{remote}",
            is_strict=True,
        )

    return Sender(" ".join(("scp", *options)), send, missing_programs("scp"), is_recursive)


def _lftp(name: str, *commands: str) -> Sender:
    client = Lftp(is_strict=True)

    def send(door: Door, local: Path, remote: str) -> None:
        client._do(door, f"lcd {quoted(local)}", f"cd {quoted(remote)}", *commands)

    return Sender(name, send, client.missing())


def _psftp(door: Door, local: Path, remote: str) -> None:
    Psftp()._batch(door, f'lcd "{local}"', f'cd "{remote}"', "mput *")


def _pscp(client: Pscp) -> Sender:
    def send(door: Door, local: Path, remote: str) -> None:
        run(
            "pscp",
            client.protocol,
            *client._options(door),
            *files_in(local),
            client._at(door, remote),
            HOME=str(door.folder),
        )

    return Sender(client.name, send, client.missing())


def _rclone_copy(program: str, door: Door, local: Path, remote: str) -> None:
    """rclone repeats a transfer that failed and then exits with 0, so its log counts too."""
    log = door.folder / f"rclone-{door.port}.log"
    try:
        run(program, "copy", local, f"r:{remote}", "--log-file", log, **Rclone.settings(door))
    finally:
        assert "ERROR" not in log.read_text(), log.read_text()


def _rclone_mount(program: str, door: Door, local: Path, remote: str) -> None:
    log = door.folder / f"rclone-{door.port}.log"
    command = [program, "mount", "--log-file", str(log), f"r:{remote}"]
    _copy_to_mount(command, Rclone.settings(door), ("cp",), door, local)
    assert "ERROR" not in log.read_text(), log.read_text()


def _sshfs(*copy: str) -> Sender:
    def send(door: Door, local: Path, remote: str) -> None:
        command = ["sshfs", "-f", "-p", str(door.port), *door.ssh_options(), f"{door.user}@{door.host}:{remote}"]
        _copy_to_mount(command, {}, copy, door, local)

    return Sender(" ".join(("sshfs", *copy)), send, missing_programs("sshfs", copy[0]))


def _copy_to_mount(
    mount: list[str], environment: dict[str, str], copy: tuple[str, ...], door: Door, local: Path
) -> None:
    """Mounts, copies and unmounts. `mount` stays in the foreground, and takes the mount point as its last argument."""
    point = door.folder / f"mount-{door.port}"
    point.mkdir()
    with subprocess.Popen([*mount, point], env={**os.environ, **environment}) as process:
        try:
            wait_for("the mount", lambda: os.path.ismount(point) or process.poll() is not None)
            assert process.poll() is None, f"{mount[0]} could not mount"
            run(*copy, *files_in(local), point, is_strict=True)
            run("fusermount3", "-u", point)
            assert process.wait(LIMIT_S) == 0
        finally:
            subprocess.run(["fusermount3", "-u", "-z", point], stderr=subprocess.DEVNULL, check=False)
            process.kill()


def _paramiko(door: Door, local: Path, remote: str) -> None:
    with Paramiko()._session(door) as sftp:
        for file in files_in(local):
            sftp.put(str(file), f"{remote}/{file.name}")


def _asyncssh(door: Door, local: Path, remote: str) -> None:
    Asyncssh()._do(door, lambda sftp: sftp.put([str(file) for file in files_in(local)], remote))


async def _winscp_file(sftp: RawSftp, file: Path, target: str) -> None:
    """The requests of `test_winscp` in tests/e2e/clients/test_interrupted_uploads.py, for an upload that is not
    interrupted.
    """
    data = file.read_bytes()
    written = f"{target}.filepart" if len(data) > WINSCP_TEMPORARY_ABOVE_BYTES else target
    if written != target:
        for path in (target, written):
            try:
                await sftp.lstat(path)
            except Status as refusal:
                assert refusal.code == NO_SUCH_FILE, refusal
            else:
                raise AssertionError(f"{path} exists before its upload")
    handle = await sftp.open_file(written, PUT, FileAttrs(size=len(data)))
    await sftp.write(handle, 0, data)
    await sftp.close_handle(handle)
    if written != target:
        await sftp.rename(written, target)
    modified = int(file.stat().st_mtime)
    await sftp.setstat(target, FileAttrs(mode=0o640, atime=modified, mtime=modified))


def _winscp(door: Door, local: Path, remote: str) -> None:
    async def session() -> None:
        async with asyncssh.connect(
            door.host,
            door.port,
            username=door.user,
            client_keys=[str(door.key)],
            known_hosts=str(door.known_hosts),
            config=None,
            agent_path=None,
        ) as connection:
            sftp = await RawSftp.open(None, connection)
            for file in files_in(local):
                await _winscp_file(sftp, file, f"{remote}/{file.name}")

    asyncio.run(asyncio.wait_for(session(), LIMIT_S))


def _rclones(name: str, program: str) -> tuple[Sender, Sender]:
    missing = missing_programs(program)
    return (
        Sender(name, partial(_rclone_copy, program), missing, makes_directory=True),
        Sender(f"{name} mount", partial(_rclone_mount, program), missing),
    )


SENDERS = (
    *(_sftp(Sftp(is_strict=True), option) for option in ("", "-p", "-r", "-rp")),
    _sftp(Dropbear()),  # not strict: dbclient warns that it does not check the host key
    _scp(),
    _scp("-p"),
    _scp("-r"),
    _scp("-O"),
    _scp("-O", "-p"),
    _scp("-O", "-r"),
    _lftp("lftp", "mput *"),
    _lftp("lftp mirror", "mirror -R . ."),
    _lftp("lftp use-temp-file", "set xfer:use-temp-file yes", "mput *"),
    _lftp("lftp mirror use-temp-file", "set xfer:use-temp-file yes", "mirror -R . ."),
    *_rclones("rclone", "rclone"),
    *_rclones("current rclone", str(CURRENT / "rclone")),
    Sender("psftp", _psftp, Psftp().missing()),
    _pscp(Pscp()),
    _pscp(OldPscp()),
    _sshfs("cp"),
    _sshfs("cp", "--preserve=mode,timestamps"),
    _sshfs("rsync", "-t"),
    Sender("WinSCP requests", _winscp),
    Sender("paramiko", _paramiko),
    Sender("asyncssh", _asyncssh),
)
"""The clients that need more than `one_by_one`."""
