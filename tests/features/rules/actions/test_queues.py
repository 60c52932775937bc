"""Logins to Kafka and AMQP brokers, against mocks that speak the beginning of each protocol."""

from __future__ import annotations

import base64
import hashlib
import hmac
import struct
from contextlib import suppress
from dataclasses import dataclass, field

import pytest
import trio
from pamqp import commands, frame

from raftmft.node.egress.errors import Failed
from tests.support.rules.action_world import do, job, serve

MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
PRODUCE, METADATA, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 0, 3, 17, 18, 36
UNSUPPORTED_SASL_MECHANISM, ILLEGAL_SASL_STATE, SASL_AUTHENTICATION_FAILED = 33, 34, 58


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
        login, error = None, 0
        while error in (0, ILLEGAL_SASL_STATE):
            request = await receive(stream, int.from_bytes(await receive(stream, 4)))
            if self.is_old and login and not login.is_done:
                if (token := login.answer(request)) is None:
                    return
                await stream.send_all(sized(token))
                continue
            api, _version, correlation_id, client_id_size = struct.unpack_from(">hh4sh", request)
            body = request[10 + client_id_size:]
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
            return (array(node + string("127.0.0.1") + struct.pack(">i", self.port))
                    + array(bytes(2) + string("t") + array(partition)))
        self.produced.append(body)
        return array(string("t") + array(struct.pack(">ihqq", 0, 0, 0, -1))) + bytes(4)


async def error_of(kind: str, **options: str) -> str:
    with pytest.raises(Failed) as failure:
        await do(kind, job(), **options)
    assert not failure.value.final and "hunter2" not in str(failure.value)
    return str(failure.value)


@pytest.mark.parametrize("is_old", [False, True], ids=["error 58", "closes"])
@pytest.mark.parametrize("mechanism", MECHANISMS)
async def test_kafka_reports_a_wrong_password(nursery: trio.Nursery, mechanism: str, is_old: bool) -> None:
    broker = Kafka(is_old=is_old)
    options = await broker.start(nursery) | {"user": "files", "mechanism": mechanism}
    reaction = "closed the connection during" if is_old else "rejected"
    assert await error_of("kafka", **options, password="hunter2") == (
        f"{options['server']} {reaction} the {mechanism} authentication of 'files'; check user and password")
    assert "acknowledged at partition 0, offset" in str(await do("kafka", job(), **options, password="sesame\n"))
    [request] = broker.produced
    assert b'"name": "a.csv"' in request


@pytest.mark.parametrize(("offered", "user", "message"), [
    (("SCRAM-SHA-512", "GSSAPI"), "u", "does not offer the SASL mechanism PLAIN (it offers SCRAM-SHA-512, GSSAPI)"),
    ((), "u", "does not use SASL on this port"), (MECHANISMS, "", "probably requires authentication")])
async def test_kafka_reports_a_mismatch_of_mechanisms(nursery: trio.Nursery, offered: tuple[str, ...], user: str,
                                                      message: str) -> None:
    options = await Kafka(offered).start(nursery)
    assert message in await error_of("kafka", **options, user=user, password=user and "hunter2")


async def test_a_broken_kafka_broker_is_not_taken_for_a_wrong_password_and_hides_none(nursery: trio.Nursery) -> None:
    broken = f"127.0.0.1:{await serve(nursery, lambda stream: stream.aclose())}"
    options = await Kafka().start(nursery) | {"user": "u", "password": "hunter2"}
    assert "password" not in await error_of("kafka", **options | {"server": broken})
    both = options | {"server": f"{broken},{options['server']}"}
    assert (await error_of("kafka", **both)).startswith(f"{options['server']} rejected")


@pytest.mark.parametrize(("mechanisms", "explains", "message"), [
    ("PLAIN", True, "rejected the authentication of 'u' (ACCESS_REFUSED); check user and password"),
    ("PLAIN", False, "closed the connection during the login; check user and password"),
    ("EXTERNAL", False, "does not offer the SASL mechanism PLAIN")])
async def test_amqp_reports_a_refused_login(nursery: trio.Nursery, mechanisms: str, explains: bool,
                                            message: str) -> None:
    async def refuse(stream: trio.SocketStream) -> None:
        await receive(stream, 8)
        await stream.send_all(frame.marshal(commands.Connection.Start(server_properties={}, mechanisms=mechanisms), 0))
        await stream.receive_some()
        if explains:
            await stream.send_all(frame.marshal(commands.Connection.Close(403, "ACCESS_REFUSED", 0, 0), 0))

    server = f"127.0.0.1:{await serve(nursery, refuse)}"
    assert message in await error_of("amqp", server=server, user="u", password="hunter2", routing_key="q", tls="no")
