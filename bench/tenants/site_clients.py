"""The clients of the benchmark `site`. All run in one event loop, because starting a program costs more than a poll."""

from __future__ import annotations

import asyncio
import base64
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import asyncssh

HOST = "127.0.0.1"
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Failed(Exception):
    """The server has not done what was requested."""


class Denied(Failed):
    """The server has reported that the credentials are wrong, so a real client would not try again."""


ERRORS = (Failed, OSError, EOFError, asyncssh.Error)


@dataclass(frozen=True, slots=True)
class Login:
    """One connection. `secret` is a password or an API key; without it, SSH uses `key`."""

    port: int
    source: str
    user: str
    secret: str | None
    key: asyncssh.SSHKey
    tls: ssl.SSLContext | None


@asynccontextmanager
async def _ssh(login: Login) -> AsyncIterator[asyncssh.SSHClientConnection]:
    try:
        async with asyncssh.connect(
            HOST,
            login.port,
            local_addr=(login.source, 0),
            username=login.user,
            password=login.secret,
            client_keys=None if login.secret else [login.key],
            preferred_auth="password" if login.secret else "publickey",
            kex_algs=["curve25519-sha256"],
            server_host_key_algs=["ssh-ed25519"],
            encryption_algs=["aes128-gcm@openssh.com"],
            compression_algs=None,
            known_hosts=None,
            config=None,
            agent_path=None,
            gss_host=None,
            x509_trusted_certs=None,
        ) as connection:
            yield connection
    except asyncssh.PermissionDenied as error:
        raise Denied("permission denied") from error


@asynccontextmanager
async def _tcp(login: Login, port: int, tls: ssl.SSLContext | None = None) -> AsyncIterator[Streams]:
    reader, writer = await asyncio.open_connection(HOST, port, local_addr=(login.source, 0), ssl=tls)
    try:
        yield reader, writer
    finally:
        writer.close()
        await asyncio.gather(writer.wait_closed(), return_exceptions=True)


@asynccontextmanager
async def sftp_session(login: Login) -> AsyncIterator[asyncssh.SFTPClient]:
    """Logs in by SFTP."""
    async with _ssh(login) as connection, connection.start_sftp_client() as sftp:
        yield sftp


async def sftp_poll(login: Login) -> None:
    """Lists the home."""
    async with sftp_session(login) as sftp:
        await sftp.listdir(".")


async def sftp_put(login: Login, name: str, content: bytes) -> None:
    """Uploads under a temporary name, and renames the file."""
    async with sftp_session(login) as sftp:
        async with sftp.open(f"{name}.part", "wb") as file:
            await file.write(content)
        await sftp.rename(f"{name}.part", name)


async def sftp_get(login: Login, name: str, size: int) -> None:
    """Lists the home, downloads a file and deletes it."""
    async with sftp_session(login) as sftp:
        await sftp.listdir(".")
        async with sftp.open(name, "rb") as file:
            if len(await file.read()) != size:
                raise Failed("a download has the wrong size")
        await sftp.remove(name)


async def scp_put(login: Login, name: str, content: bytes) -> None:
    """Uploads under the final name, because scp cannot rename."""
    async with _ssh(login) as connection:
        await connection.run(
            "scp -t .", input=b"C0644 %d %s\n%s\0" % (len(content), name.encode(), content), encoding=None, check=True
        )


class _Ftp:
    def __init__(self, login: Login, control: Streams) -> None:
        self._login = login
        self._reader, self._writer = control

    async def reply(self) -> str:
        line = ""
        while not (line[:3].isdigit() and line[3] == " "):
            line = (await self._reader.readuntil()).decode()
        if line[0] in "45":
            raise (Denied if line.startswith("530") else Failed)(line.strip())
        return line

    async def ask(self, command: str) -> str:
        self._writer.write(f"{command}\r\n".encode())
        return await self.reply()

    async def log_in(self) -> None:
        await self.reply()
        await self.ask("AUTH TLS")
        await self._writer.start_tls(self._login.tls, server_hostname=HOST)
        for command in (f"USER {self._login.user}", f"PASS {self._login.secret}", "PBSZ 0", "PROT P", "TYPE I"):
            await self.ask(command)

    @asynccontextmanager
    async def transfer(self, command: str) -> AsyncIterator[Streams]:
        port = int((await self.ask("EPSV")).split("|")[3])
        async with _tcp(self._login, port) as (reader, writer):
            await self.ask(command)
            await writer.start_tls(self._login.tls, server_hostname=HOST)
            yield reader, writer
        await self.reply()


@asynccontextmanager
async def _ftps_session(login: Login) -> AsyncIterator[_Ftp]:
    async with _tcp(login, login.port) as control:
        await (ftp := _Ftp(login, control)).log_in()
        yield ftp
        await ftp.ask("QUIT")


async def ftps_poll(login: Login) -> None:
    """Lists the home."""
    async with _ftps_session(login) as ftp, ftp.transfer("MLSD") as (reader, _):
        await reader.read()


async def ftps_put(login: Login, name: str, content: bytes) -> None:
    """Uploads under a temporary name, and renames the file."""
    async with _ftps_session(login) as ftp:
        async with ftp.transfer(f"STOR {name}.part") as (_, writer):
            writer.write(content)
            await writer.drain()
        await ftp.ask(f"RNFR {name}.part")
        await ftp.ask(f"RNTO {name}")


async def _https(login: Login, request: str, content: bytes = b"") -> None:
    credentials = base64.b64encode(f"{login.user}:{login.secret}".encode()).decode()
    async with _tcp(login, login.port, login.tls) as (reader, writer):
        writer.write(
            f"{request} HTTP/1.1\r\nHost: {HOST}:{login.port}\r\nAuthorization: Basic {credentials}\r\n"
            f"Connection: close\r\nContent-Length: {len(content)}\r\n\r\n".encode()
            + content
        )
        status = int((await reader.readuntil()).split()[1])
        if status >= 300:
            raise (Denied if status in (401, 403) else Failed)(f"HTTP status {status}")
        await reader.read()


async def https_poll(login: Login) -> None:
    """Lists the home."""
    await _https(login, "GET /files/")


async def https_put(login: Login, name: str, content: bytes) -> None:
    """Uploads under the final name, as HTTP clients do."""
    await _https(login, f"PUT /files/{name}", content)


POLLS = {"sftp": sftp_poll, "ftps": ftps_poll, "https": https_poll}
PUTS = {"sftp": sftp_put, "scp": scp_put, "ftps": ftps_put, "https": https_put}
