"""OpenSSH's own sftp-server over pipes, in a home that it cannot leave, as sshd's ChrootDirectory has it.

What the program needs to start lies in its home only until it has answered INIT. It runs as an ordinary user, to whom
all in the home belongs.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.worker.raw_client import RawSftp

SERVER = Path("/usr/lib/openssh/sftp-server")
UID = 1000
FOLDERS = (".start", "etc", "dev")


class Reference:
    """Starts servers in new homes below `folder`."""

    def __init__(self, folder: Path) -> None:
        if not SERVER.exists():
            pytest.skip("OpenSSH's sftp-server is missing: apt-get install openssh-sftp-server")
        if os.geteuid() != 0:
            pytest.skip("needs root: sftp-server runs in a chroot")
        self._folder = folder
        self._count = 0
        self._tools = folder / "tools"
        self._tools.mkdir()
        _gather(self._tools)

    async def begin(self, like: Path | None = None) -> tuple[RawSftp, Path]:
        """A session, and its home: a new one, empty or with a copy of what is in `like`. Ends with `end`."""
        self._count += 1
        home = self._folder / f"home{self._count}"
        if like is None:
            home.mkdir()
            os.chown(home, UID, UID)
        else:
            subprocess.run(["cp", "-a", str(like), str(home)], check=True)
        for file in self._tools.iterdir():
            folder, _, name = file.name.partition("_")
            (home / folder).mkdir(exist_ok=True)
            os.link(file, home / folder / name)
        process = await asyncio.create_subprocess_exec(
            "/usr/sbin/chroot",
            f"--userspec={UID}:{UID}",
            str(home),
            "/.start/loader",
            "--library-path",
            "/.start",
            "/.start/sftp-server",
            "-l",
            "QUIET",
            "-u",
            "0022",
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            limit=1 << 24,
            env={"TZ": "UTC0"},
        )
        sftp = RawSftp(process, process.stdin, process.stdout, None)
        sftp.raw(b"\x01\x00\x00\x00\x03")
        sftp.extensions = (await sftp._packet())[1][4:]
        for name in FOLDERS:
            shutil.rmtree(home / name)
        return sftp, home


async def end(sftp: RawSftp) -> int:
    """The client says goodbye. The server's exit status."""
    sftp.stdin.close()
    return int(await sftp.connection.wait())


def _gather(tools: Path) -> None:
    """What the program needs in its home to start: itself, the loader, libraries, and who its user is."""
    told = subprocess.run(["ldd", str(SERVER)], capture_output=True, text=True, check=True).stdout
    shutil.copy(SERVER, tools / ".start_sftp-server")
    for line in told.splitlines():
        match = re.search(r"(/\S+) \(0x", line)
        if match:
            shutil.copy(match[1], tools / (".start_" + (os.path.basename(match[1]) if "=>" in line else "loader")))
    for name, text in (("etc_passwd", f"anna:x:{UID}:{UID}::/:/bin/sh\n"), ("dev_null", "")):
        (tools / name).write_text(text)
        (tools / name).chmod(0o666)
