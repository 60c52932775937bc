"""Runs the function that the argument names. ../uploaders.py describes the environment, and ../readers.py the use."""

import os
import sys
from pathlib import Path

BLOCK_BYTES = 1_000_000
HOST, PORT, URL, NAME, PASSWORD, LOCAL, REMOTE, RESUME = (
    os.environ[name] for name in ("HOST", "PORT", "URL", "NAME", "PASSWORD", "LOCAL", "REMOTE", "RESUME")
)


def _paramiko():
    import paramiko

    transport = paramiko.Transport((HOST, int(PORT)))
    transport.connect(username=NAME, password=PASSWORD)
    return transport.open_sftp_client()


def paramiko_put():
    sftp = _paramiko()
    if not RESUME:
        sftp.put(LOCAL, REMOTE)
        return
    stored = sftp.stat(REMOTE).st_size
    with sftp.open(REMOTE, "ab") as remote:
        remote.write(Path(LOCAL).read_bytes()[stored:])


def paramiko_get():
    _paramiko().get(REMOTE, LOCAL)


def paramiko_sized_read():
    sftp = _paramiko()
    size = sftp.stat(REMOTE).st_size
    with sftp.open(REMOTE) as remote:
        Path(LOCAL).write_bytes(remote.read(size))


def _asyncssh(verb, *paths):
    import asyncio

    import asyncssh

    async def transfer():
        async with (
            asyncssh.connect(HOST, int(PORT), username=NAME, password=PASSWORD, known_hosts=None) as connection,
            connection.start_sftp_client() as sftp,
        ):
            await getattr(sftp, verb)(*paths)

    asyncio.run(transfer())


def asyncssh_put():
    _asyncssh("put", LOCAL, REMOTE)


def asyncssh_get():
    _asyncssh("get", REMOTE, LOCAL)


def fsspec_ranges():
    """Like dask, this plans the blocks from the size, and reads them in another session."""
    import fsspec

    scheme = URL.partition(":")[0]
    login = {"host": HOST, "port": int(PORT), "username": NAME, "password": PASSWORD}
    options = {"sftp": login, "ftp": {**login, "tls": True}, "https": {}}[scheme]
    path = URL.replace("//", f"//{NAME}:{PASSWORD}@") if scheme == "https" else REMOTE
    size = fsspec.filesystem(scheme, **options).size(path)
    worker = fsspec.filesystem(scheme, skip_instance_cache=True, **options)
    with open(LOCAL, "wb") as local:
        for offset in range(0, size, BLOCK_BYTES):
            with worker.open(path) as remote:
                remote.seek(offset)
                local.write(remote.read(min(BLOCK_BYTES, size - offset)))


if __name__ == "__main__":
    globals()[sys.argv[1]]()
