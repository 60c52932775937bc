"""A process that sends files as AS2 messages, for features/rules/actions/push_as2.py.

An order has the `sender`'s arguments, the `endpoint`, the `message_id` and the file's `name`. The content is read
twice, because the signature and the Content-Length must be known first. The process sends these requests:

    read                                    is answered with the next piece; after the empty last one, it starts again
    begin MIC HEADER CERTIFICATE SIGNATURE  is answered with the committed state; the server has not got a byte yet
    end FIELDS                              ends the order with a Result

The node then sends another order, or an empty message that ends the process.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from email.charset import Charset
from itertools import repeat
from typing import Any

from raftmft.as2.algorithms import Buffer, KeyPair
from raftmft.as2.certificates import load_certificate
from raftmft.as2.errors import As2Error
from raftmft.as2.headers import MdnRequest, MessageHeaders
from raftmft.as2.mdn import Mdn, RawMdn, parse_mdn
from raftmft.as2.mime import header_map
from raftmft.as2.writer import MessageWriter, PreparedMessage, Protection
from raftmft.child.link import HEARTBEAT, ChildLink
from raftmft.core.as2.agreement import Agreement
from raftmft.core.as2.messages import AWAITING, CONFIRMED, FAILED, MADE, NOT_MADE, SENT, UNKNOWN
from raftmft.core.as2.terms import ASYNC, NONE, PASSWORD, SIGNING, SYNC, Terms
from raftmft.outbound import network
from raftmft.outbound.as2.result import Result
from raftmft.outbound.as2.verdicts import judged
from raftmft.outbound.buckets.http_client import Response
from raftmft.outbound.buckets.responses import retry_after_s
from raftmft.outbound.push_link import Fault
from raftmft.outbound.remote import as2 as http
from raftmft.outbound.remote.base import ConnectionStep, FileError, LoginRefused, RemoteError
from raftmft.outbound.remote.endpoint import Endpoint

TEMPORARY_STATUSES = (408, 429, 502, 503, 504)
UNPROCESSED_STATUSES = (301, 307, 308, 401, 403, 404, 405, 407, 408, 410, 411, 413, 415, 429, 501)
"""Any other status may follow the processing of a message, or stand for a duplicate."""
MAX_REASON_BYTES = 64 << 10


class Sender:
    """Writes messages to one partner, and interprets the replies. Its methods raise As2Error."""

    def __init__(self, terms: dict[str, Any], agreement: dict[str, Any], mdn_url: str) -> None:
        self.terms = Terms(**terms)
        self.agreement = Agreement(**agreement)
        self._mdn_url = mdn_url

    def write(
        self, message_id: str, name: str, content: Callable[[], Iterable[bytes]]
    ) -> tuple[PreparedMessage, Iterator[Buffer]]:
        """Reads the content once, and returns the message with a body that reads it again."""
        terms = self.terms
        agreement = self.agreement
        protection = Protection(None, SIGNING[0], None, None, terms.compress, oaep=terms.oaep, base64=terms.base64)
        if terms.signing != NONE:
            protection = replace(
                protection,
                digest=terms.signing,
                signer=KeyPair.load(agreement.our_certificates[0], agreement.our_keys[0]),
            )
        if terms.encryption != NONE:
            protection = replace(protection, cipher=terms.encryption, recipient=load_certificate(agreement.encrypt_to))
        request = MdnRequest(
            not terms.unsigned_mdn, (protection.digest,), self._mdn_url if terms.mdn == ASYNC else None
        )
        headers = MessageHeaders(
            agreement.our_id, agreement.their_id, message_id, None if terms.mdn == NONE else request
        )
        writer = MessageWriter(headers, name, terms.content_type, protection)
        for piece in content():
            writer.measure(piece)

        def body() -> Iterator[Buffer]:
            for piece in content():
                yield from writer.feed(piece)
            yield from writer.finish()

        return writer.prepare(), body()

    def own_headers(self, name: str, password: str) -> dict[str, str]:
        """Returns the connection's subject and headers for a file. All but plain ASCII is encoded (RFC 2047)."""
        templates = dict(line.split(": ", 1) for line in self.terms.headers)
        if self.terms.subject:
            templates["Subject"] = self.terms.subject
        headers = {}
        for header, template in templates.items():
            text = password.join(part.replace("{{name}}", name) for part in template.split(PASSWORD))
            if not (text.isascii() and text.isprintable()) or ("=?" in name and name in text):
                valid = text.encode(errors="replace").decode()
                text = " ".join(filter(None, Charset("utf-8").header_encode_lines(valid, repeat(75))))
            headers[header] = text
        return headers

    def result_of(self, response: Response, message_id: str, mic: str) -> Result:
        """An MDN counts even if none was expected, or if it comes with an error status. Raises RemoteError."""
        try:
            raw, _ = mdn_in(response)
        except As2Error as error:
            http.check_status(response)
            if response.is_early:
                raise RemoteError(
                    ConnectionStep.REQUEST,
                    "the server answered before it had the whole message; check the URL, and the partner's size limit",
                ) from None
            if self.terms.mdn == SYNC:
                raise FileError(
                    f"the server answered {http.summary_of(response)} without a valid MDN ({error}); check the URL"
                ) from None
            return Result(AWAITING) if self.terms.mdn == ASYNC else Result(SENT, "no MDN was requested", outcome=MADE)
        trust = (self.terms, self.agreement.their_certificates, self.agreement.legacy_algorithms)
        return judged(raw.to_bytes(), message_id, mic, *trust)


def mdn_in(response: Response) -> tuple[RawMdn, Mdn]:
    """Returns the MDN of a reply. Raises As2Error if it has none, and RemoteError if the server asks for a retry."""
    if response.status in TEMPORARY_STATUSES:
        http.check_status(response)
    if not response.body:
        raise As2Error("the reply is empty")
    raw = RawMdn(header_map(response.headers.items()), response.body)
    return raw, parse_mdn(raw)


def _reported(body: Iterator[Buffer], sock: socket.socket, node: ChildLink) -> Iterator[Buffer]:
    """Yields small pieces, and reports each. The kernel would otherwise buffer megabytes, and hide slow progress."""
    sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, "TCP_NOTSENT_LOWAT", 25), network.PIECE_BYTES)
    for data in body:
        for piece in network.pieces(data):
            yield piece
            node.send(HEARTBEAT)


def _send(node: ChildLink, connector: http.Connector, order: dict[str, Any]) -> Result:
    def read() -> bytes:
        node.send("read")
        return bytes(node.receive()[0])

    sender = Sender(**order["sender"])
    endpoint = Endpoint(**order["endpoint"])
    failure = Result(FAILED)
    try:
        message, body = sender.write(order["message_id"], order["name"], lambda: iter(read, b""))
        with connector.connect(endpoint) as sock:
            certificate = sender.agreement.our_certificates[0] if message.signature else b""
            node.send("begin", message.mic, message.head, certificate, message.signature or b"")
            if (state := node.receive()[0]) in (CONFIRMED, SENT):  # the MDN of an earlier attempt has just arrived
                return Result(state)
            stall_s = sender.terms.wait_s if sender.terms.mdn == SYNC else Terms().wait_s
            headers = message.headers | sender.own_headers(order["name"], endpoint.password)
            response = http.post(endpoint, sock, headers, _reported(body, sock, node), stall_s)
        failure = failure._replace(
            retry_after_s=max(retry_after_s(response) or 0, 0),
            outcome=NOT_MADE if response.status in UNPROCESSED_STATUSES else UNKNOWN,
            reason=response.body[:MAX_REASON_BYTES].decode(errors="replace"),
        )
        return sender.result_of(response, order["message_id"], message.mic)
    except (As2Error, FileError) as error:
        return failure._replace(detail=str(error))
    except RemoteError as error:
        fault = Fault.LOGIN if isinstance(error, LoginRefused) else Fault.SERVER
        return failure._replace(detail=str(error), fault=fault)


def main(node: ChildLink) -> None:
    """Carries out the orders that the node sends."""
    connector = http.Connector()
    while message := node.receive():
        node.send("end", *_send(node, connector, message[0]))
