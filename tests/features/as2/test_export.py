"""The commands in an export's README accept genuine evidence, and reject anything else."""

from dataclasses import replace
from datetime import datetime

import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from raftmft.as2.algorithms import KeyPair
from raftmft.as2.certificates import load_certificate
from raftmft.as2.mdn import build_mdn
from raftmft.core.as2.messages import IN, RECEIVED, As2Message
from raftmft.core.command import Proof
from raftmft.features.as2.export import evidence_zip
from tests.support.as2 import messages as m
from tests.support.as2.cms import key_pair
from tests.support.as2.evidence import assert_proven, run_readme, unpack

pytestmark = pytest.mark.slow

BINARY = bytes(range(256)) + b"\n\r\n\r"
TEXT = b"one\ntwo\n"


def signed_with_crlf():
    return m.multipart(
        "signed; micalg=sha256", m.part(TEXT, "7bit"), m.signature_part(m.part(TEXT.replace(b"\n", b"\r\n"), "7bit"))
    )


def export(folder, sent, *, has_content=True, mic=None, policy=m.LENIENT):
    """Receives a message, and exports it with an MDN whose certificate has expired."""
    key = key_pair("receiver").key
    name = x509.Name.from_rfc4514_string("CN=expired")
    expired = x509.CertificateBuilder(name, name, key.public_key(), 1, datetime(2001, 1, 1), datetime(2002, 1, 1)).sign(
        key, SHA256()
    )
    payload, signed_body, result = m.read(sent, policy)
    part = result.signed
    mdn = build_mdn(
        m.ADDRESS, KeyPair(load_certificate(expired.public_bytes(Encoding.DER)), key), mic=mic or result.mic
    )
    message = As2Message(IN, "acme", "US", "THEM", "1@example.com", result.mic, "a\n    false", 0, "", RECEIVED)
    proofs = (
        Proof(part.head, part.certificate.public_bytes(Encoding.DER), part.signature, part.canonical),
        Proof(mdn.to_bytes(), expired.public_bytes(Encoding.DER)),
    )

    async def body():
        yield signed_body or payload

    async def collect():
        return [piece async for piece in evidence_zip(message, *proofs, body() if has_content else None, "missing")]

    (folder / "export.zip").write_bytes(b"".join(trio.run(collect)))
    return unpack(folder / "export.zip")


FORMS = {
    "binary": lambda: m.signed(m.part(BINARY)),
    "empty": lambda: m.signed(m.part(b"")),
    "base64": lambda: m.signed(m.part(BINARY, "base64")),
    "opaque": lambda: m.opaque(m.part(BINARY)),
    "compressed": lambda: m.signed(m.compressed(m.part(BINARY))),
    "canonical": signed_with_crlf,
}


@pytest.mark.parametrize("form", FORMS)
def test_openssl_proves_each_form_of_message(tmp_path, form):
    assert_proven(export(tmp_path, FORMS[form]()))


@pytest.mark.parametrize("form", [*FORMS, "large"])
def test_openssl_proves_a_mic_in_the_requested_digest(tmp_path, form):
    request = b"Disposition-Notification-Options: signed-receipt-protocol=optional, pkcs7-signature; "
    request += b"signed-receipt-micalg=optional, SHA-512, sha256\r\n"
    sent = request + FORMS.get(form, lambda: m.signed(m.part(BINARY * 2000)))()
    assert m.read(sent).result.mic.endswith("sha256")
    folder = export(tmp_path, sent, policy=replace(m.LENIENT, requested_mic=True))
    assert "dgst -sha512" in (folder / "README.txt").read_text()
    assert_proven(folder)


@pytest.mark.parametrize(("form", "content"), [("binary", BINARY), ("canonical", TEXT)], ids=["binary", "canonical"])
def test_a_copy_of_the_file_replaces_missing_content(tmp_path, form, content):
    folder = export(tmp_path, FORMS[form](), has_content=False)
    assert run_readme(folder).returncode
    (folder / "message.body").write_bytes(content)
    assert_proven(folder)


@pytest.mark.parametrize("name", ["message.mime", "mdn.mime"])
def test_a_changed_part_is_noticed(tmp_path, name):
    folder = export(tmp_path, FORMS["binary"]())
    (folder / name).write_bytes((folder / name).read_bytes() + b" ")
    assert "Verification failure" in run_readme(folder).stderr


def test_a_genuine_receipt_for_other_content_is_noticed(tmp_path):
    assert run_readme(export(tmp_path, FORMS["binary"](), mic=m.mic_of(b"other"))).returncode
