"""A process that tests an AS2 connection, and answers like outbound/remote/probe.py.

AS2 has no ping, and a partner passes each valid message on to its business systems. So by default, the test message is
encrypted to a key that is then discarded. No partner can open it, and the MDN that refuses it shows whether the partner
knows both IDs, and with which certificate it signs. Only a real test file shows the rest.
"""

from __future__ import annotations

import hashlib
import socket
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding

from raftmft.as2.certificates import load_certificate
from raftmft.as2.errors import As2Error
from raftmft.as2.headers import new_message_id
from raftmft.as2.mdn import Mdn, verify_mdn
from raftmft.child.link import ChildLink
from raftmft.core.as2.agreement import Agreement
from raftmft.core.as2.messages import FAILED
from raftmft.core.as2.terms import ASYNC, ENCRYPTION, NONE, SYNC, Terms
from raftmft.outbound.as2.sender import Sender, mdn_in
from raftmft.outbound.as2.verdicts import WRONG_IDS
from raftmft.outbound.remote import as2 as http
from raftmft.outbound.remote.base import NOT_CHECKED, ConnectionStep, OnPassed, RemoteError
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.remote.probe import probe

NAME = "raftmft-test.txt"
CONTENT = b"This file tests an AS2 connection. It is not a business document.\r\n"
_INCONCLUSIVE = (
    "check the URL and both AS2 IDs, or use --send-test-file, since some servers answer only a valid message properly"
)


def main(node: ChildLink) -> None:
    """Tests the endpoint that the node sends."""
    fields, logs_in, trial = node.receive()
    node.send(probe(Endpoint(**fields), logs_in, partial(_run, **trial)))


def _run(endpoint: Endpoint, sock: socket.socket, on_passed: OnPassed, sends_file: bool, **order: Any) -> None:
    """Sends the test message with the Sender of `order`. Raises RemoteError."""
    sender = Sender(**order)
    message_id = new_message_id()
    terms = sender.terms
    if terms.mdn == ASYNC or not sends_file:
        sender.terms = replace(terms, mdn=SYNC, unsigned_mdn=terms.unsigned_mdn or terms.mdn == NONE)
    if not sends_file:
        # A server that does not know GCM may take such a message for an unencrypted file, and store it.
        cipher = terms.encryption if terms.encryption.endswith("-cbc") else ENCRYPTION[0]
        sender.terms = replace(sender.terms, encryption=cipher)
        sender.agreement = replace(sender.agreement, encrypt_to=_certificate_without_key())
    try:
        message, body = sender.write(message_id, NAME, lambda: [CONTENT])
    except As2Error as error:
        raise RemoteError(ConnectionStep.MESSAGE, str(error)) from None
    headers = message.headers | {"Subject": "Connection test"} | sender.own_headers(NAME, endpoint.password)
    response = http.post(endpoint, sock, headers, body)
    mdn = None
    with suppress(As2Error):
        _, mdn = mdn_in(response)
    if mdn is None:
        http.check_status(response, "check both AS2 IDs, and ask the partner" if sends_file else _INCONCLUSIVE)
    on_passed(ConnectionStep.REQUEST, http.summary_of(response))
    if mdn is not None:
        _check_mdn(mdn, sender.agreement, on_passed)
    if not sends_file:
        _check_refusal(mdn, sender.terms, message_id)
        on_passed(
            ConnectionStep.MESSAGE,
            NOT_CHECKED + "our certificate, the encryption and the algorithms; use --send-test-file",
        )
    elif (result := sender.result_of(response, message_id, message.mic)).state == FAILED:
        raise RemoteError(ConnectionStep.MESSAGE, result.detail)
    else:
        remarks = [result.detail, "asynchronous MDNs were not checked" * (terms.mdn == ASYNC)]
        on_passed(
            ConnectionStep.MESSAGE,
            "; ".join([f"{NAME} was {result.state}: {terms.protection}", *filter(None, remarks)]),
        )


def _check_refusal(mdn: Mdn | None, terms: Terms, message_id: str) -> None:
    """Any other answer to the unreadable message could also come from a wrong server, or be due to a wrong ID."""
    if mdn is None:
        raise RemoteError(ConnectionStep.MDN, f"the server returned no MDN; {_INCONCLUSIVE}")
    if not mdn.signature and not terms.unsigned_mdn:
        raise RemoteError(
            ConnectionStep.MDN,
            f"the MDN is not signed, and reports '{mdn.disposition}' ({mdn.text[:200]}); {_INCONCLUSIVE}",
        )
    if mdn.disposition.lower() == "processed":
        raise RemoteError(
            ConnectionStep.MESSAGE,
            f"the partner has accepted a message that it cannot have decrypted; ask it to discard {message_id}",
        )


def _check_mdn(mdn: Mdn, agreement: Agreement, on_passed: OnPassed) -> None:
    ids = f"from '{agreement.our_id}' to '{agreement.their_id}'"
    if any(word in mdn.disposition.lower() for word in WRONG_IDS):
        raise RemoteError(
            ConnectionStep.IDS,
            f"the partner does not accept messages {ids} ({mdn.disposition}); compare both AS2 "
            "IDs, including their case, and ask whether it allows this host",
        )
    # Most servers sign only after they have found the partnership.
    on_passed(
        ConnectionStep.IDS,
        f"the partner does not object to a message {ids}"
        if mdn.signature
        else f"{NOT_CHECKED}the answer to a message {ids} is '{mdn.disposition}'",
    )
    if not mdn.signature:
        return on_passed(ConnectionStep.MDN, NOT_CHECKED + "the MDN is not signed")
    try:
        signer, _ = verify_mdn(
            mdn,
            [load_certificate(one) for one in agreement.their_certificates],
            legacy_algorithms=agreement.legacy_algorithms,
        )
    except As2Error as error:
        raise RemoteError(
            ConnectionStep.MDN,
            f"the partner's MDN cannot be verified: {error}; see raftmft as2 partner show {agreement.partner}",
        ) from None
    on_passed(ConnectionStep.MDN, f"signed with the partner's certificate {hashlib.sha256(signer.der).hexdigest()}")


def _certificate_without_key() -> bytes:
    key = rsa.generate_private_key(65537, 2048)
    now = datetime.now(UTC)
    name = x509.Name.from_rfc4514_string("CN=raftmft connection test")
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), now, now)
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.DER)
