"""An SFTP server with one directory in memory. It writes its replies itself, so they can deviate from the protocol."""

from __future__ import annotations

import asyncio
import posixpath
import stat
import threading

import asyncssh
from asyncssh import constants as sftp
from asyncssh.packet import Byte, SSHPacket, String, UInt32, UInt64

from raftmft.outbound.remote.endpoint import SFTP, Endpoint

HOST = "127.0.0.1"
PASSWORD = "secret"
MTIME = 1_000_000_000
ALL_FLAGS = sftp.FILEXFER_ATTR_SIZE | sftp.FILEXFER_ATTR_PERMISSIONS | sftp.FILEXFER_ATTR_ACMODTIME
Reply = tuple[int, bytes]


def status(code: int, text: bytes = b"") -> Reply:
    return sftp.FXP_STATUS, UInt32(code) + text


class ScriptedSftp:
    """Runs inside `with`. A name in `files` without content is a directory. The login is keyboard-interactive."""

    def __init__(self) -> None:
        self.files: dict[bytes, bytes | None] = {}
        self.prompt = b"Password: "
        self.answers: list[str] = []
        self.extensions = self.status_text = self.padding = b""
        self.listed_flags = ALL_FLAGS
        self.stat_refusal: int | None = None
        self.end_of_listing = status(sftp.FX_EOF)
        self._unlisted: list[bytes] = []
        self._has_started = threading.Event()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()))

    def __enter__(self) -> ScriptedSftp:
        self._thread.start()
        assert self._has_started.wait(60)
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def answer(self, kind: int, packet: SSHPacket) -> Reply:
        """A handle is the name of its file."""
        name = posixpath.basename(packet.get_string())
        if kind == sftp.FXP_OPENDIR:
            self._unlisted = list(self.files)
            return sftp.FXP_HANDLE, String(name)
        if kind == sftp.FXP_READDIR and self._unlisted:
            return sftp.FXP_NAME, UInt32(1) + self._line(self._unlisted.pop(0))
        if kind == sftp.FXP_READDIR:
            return self.end_of_listing
        if kind in (sftp.FXP_STAT, sftp.FXP_LSTAT):
            if self.stat_refusal and (name != b"." or self.stat_refusal != sftp.FX_NO_SUCH_FILE):
                return status(self.stat_refusal)
            if name in self.files or name == b".":
                return sftp.FXP_ATTRS, self._attributes(name, ALL_FLAGS)
            return status(sftp.FX_NO_SUCH_FILE, self.status_text)
        if kind == sftp.FXP_OPEN:
            return sftp.FXP_HANDLE, String(name)
        if kind == sftp.FXP_READ:
            data = (self.files[name] or b"")[packet.get_uint64() :][: packet.get_uint32()]
            return (sftp.FXP_DATA, String(data)) if data else status(sftp.FX_EOF, self.status_text)
        if kind == sftp.FXP_REMOVE:
            del self.files[name]
        return status(sftp.FX_OK if kind in (sftp.FXP_REMOVE, sftp.FXP_CLOSE) else sftp.FX_OP_UNSUPPORTED)

    def _line(self, name: bytes) -> bytes:
        mode = b"drwxr-xr-x" if self.files[name] is None else b"-rw-r--r--"
        return String(name) + String(mode + b" 1 u g " + name) + self._attributes(name, self.listed_flags)

    def _attributes(self, name: bytes, flags: int) -> bytes:
        content = self.files.get(name)
        fields = {
            sftp.FILEXFER_ATTR_SIZE: UInt64(len(content or b"")),
            sftp.FILEXFER_ATTR_PERMISSIONS: UInt32(stat.S_IFDIR if content is None else stat.S_IFREG),
            sftp.FILEXFER_ATTR_ACMODTIME: UInt32(MTIME) * 2,
        }
        return UInt32(flags) + b"".join(value for flag, value in fields.items() if flags & flag)

    async def _serve(self) -> None:
        key = asyncssh.generate_private_key("ssh-ed25519")
        server = await asyncssh.listen(
            HOST,
            0,
            server_host_keys=[key],
            gss_host=None,
            encoding=None,
            password_auth=False,
            server_factory=lambda: _Login(self),
        )
        self.endpoint = Endpoint(
            kind=SFTP,
            host=HOST,
            port=server.get_port(),
            addresses=[HOST],
            user="u",
            password=PASSWORD,
            host_keys=[key.get_fingerprint()],
        )
        self._has_started.set()
        await asyncio.to_thread(self._stop.wait)
        server.close()


class _Login(asyncssh.SSHServer):
    def __init__(self, script: ScriptedSftp) -> None:
        self._script = script

    def kbdint_auth_supported(self) -> bool:
        return True

    def get_kbdint_challenge(self, username, lang, submethods):
        return self._script.prompt, self._script.prompt, "", [(self._script.prompt, False)]

    def validate_kbdint_response(self, username, responses) -> bool:
        self._script.answers += responses
        return responses == [PASSWORD]

    def session_requested(self) -> _Session:
        return _Session(self._script)


class _Session(asyncssh.SSHServerSession):
    def __init__(self, script: ScriptedSftp) -> None:
        self._script = script
        self._input = b""

    def connection_made(self, chan) -> None:
        self._channel = chan

    def subsystem_requested(self, subsystem: str) -> bool:
        return True

    def data_received(self, data: bytes, datatype) -> None:
        self._input += data
        while len(self._input) >= (end := 4 + int.from_bytes(self._input[:4], "big")):
            packet = SSHPacket(self._input[4:end])
            self._input = self._input[end:]
            kind = packet.get_byte()
            number = packet.get_uint32()
            if kind == sftp.FXP_INIT:
                reply = Byte(sftp.FXP_VERSION) + UInt32(3) + self._script.extensions
            else:
                kind, body = self._script.answer(kind, packet)
                reply = Byte(kind) + UInt32(number) + body + self._script.padding
            self._channel.write(String(reply))
