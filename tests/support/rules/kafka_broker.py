"""A mock Kafka broker that supports logins and one topic."""

from __future__ import annotations

import base64
import hashlib
import hmac
import struct
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from tests.support.rules.action_world import serve

MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
PRODUCE = 0
METADATA = 3
SASL_HANDSHAKE = 17
API_VERSIONS = 18
SASL_AUTHENTICATE = 36
UNSUPPORTED_SASL_MECHANISM = 33
ILLEGAL_SASL_STATE = 34
SASL_AUTHENTICATION_FAILED = 58


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def array(*items: bytes) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


async def receive(stream: trio.SocketStream, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (piece := await stream.receive_some(size - len(data))):
            raise EOFError
        data += piece
    return data


@dataclass
class Login:
    """The server's side of PLAIN (RFC 4616) or SCRAM (RFC 5802), for the password "sesame"."""

    mechanism: str
    transcript: bytes = b""
    is_done: bool = False

    def answer(self, token: bytes) -> bytes | None:
        """Returns the next token, or None for a wrong password."""
        if self.mechanism == "PLAIN":
            self.is_done = token.endswith(b"\0sesame")
            return b"" if self.is_done else None
        if not self.transcript:
            challenge = b"r=%sserver,s=%s,i=4096" % (token.partition(b",r=")[2], base64.b64encode(b"salt"))
            self.transcript = token.removeprefix(b"n,,") + b"," + challenge
            return challenge
        digest = "sha" + self.mechanism[-3:]
        final, _, proof = token.partition(b",p=")
        signed = self.transcript + b"," + final
        salted = hashlib.pbkdf2_hmac(digest, b"sesame", b"salt", 4096)
        client_key = hmac.digest(salted, b"Client Key", digest)
        signature = hmac.digest(hashlib.new(digest, client_key).digest(), signed, digest)
        self.is_done = base64.b64decode(proof) == bytes(a ^ b for a, b in zip(client_key, signature, strict=True))
        verifier = hmac.digest(hmac.digest(salted, b"Server Key", digest), signed, digest)
        return b"v=" + base64.b64encode(verifier) if self.is_done else None


@dataclass
class Kafka:
    """One broker with the topic "t". Before version 1.0 (`is_old`), SASL tokens are sent without a request header."""

    mechanisms: tuple[str, ...] = MECHANISMS
    is_old: bool = False
    produced: list[bytes] = field(default_factory=list)

    async def start(self, nursery: trio.Nursery) -> dict[str, str]:
        async def handle(stream: trio.SocketStream) -> None:
            with suppress(EOFError):
                await self._serve(stream)

        self.port = await serve(nursery, handle)
        return {"server": f"127.0.0.1:{self.port}", "topic": "t", "tls": "no"}

    async def _serve(self, stream: trio.SocketStream) -> None:
        login = None
        error = 0
        while error in (0, ILLEGAL_SASL_STATE):
            request = await receive(stream, int.from_bytes(await receive(stream, 4)))
            if self.is_old and login and not login.is_done:
                if (token := login.answer(request)) is None:
                    return
                await stream.send_all(sized(token))
                continue
            api, _version, correlation_id, client_id_size = struct.unpack_from(">hh4sh", request)
            body = request[10 + client_id_size :]
            if api == SASL_HANDSHAKE:
                login = Login(body[2:].decode())
                if login.mechanism not in self.mechanisms:
                    error = UNSUPPORTED_SASL_MECHANISM if self.mechanisms else ILLEGAL_SASL_STATE
                response = struct.pack(">h", error) + array(*map(string, self.mechanisms))
            elif api == SASL_AUTHENTICATE and login:
                token = login.answer(body[4:])
                error = SASL_AUTHENTICATION_FAILED if token is None else 0
                response = struct.pack(">h", error) + string("invalid" if error else "") + sized(token or b"")
            elif api == API_VERSIONS or not self.mechanisms or (login and login.is_done):
                response = self._respond(api, body)
            else:
                return
            await stream.send_all(sized(correlation_id + response))

    def _respond(self, api: int, body: bytes) -> bytes:
        if api == API_VERSIONS:
            versions = {PRODUCE: 3, METADATA: 0, API_VERSIONS: 0, SASL_HANDSHAKE: 0}
            if not self.is_old:
                versions |= {SASL_HANDSHAKE: 1, SASL_AUTHENTICATE: 0}
            return bytes(2) + array(*(struct.pack(">hhh", key, 0, newest) for key, newest in versions.items()))
        if api == METADATA:
            node = struct.pack(">i", 1)
            partition = struct.pack(">hi", 0, 0) + node + array(node) + array(node)
            return array(node + string("127.0.0.1") + struct.pack(">i", self.port)) + array(
                bytes(2) + string("t") + array(partition)
            )
        self.produced.append(body)
        return array(string("t") + array(struct.pack(">ihqq", 0, 0, 0, -1))) + bytes(4)
