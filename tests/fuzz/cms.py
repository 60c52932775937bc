"""The CMS layers of an AS2 message: envelopes, compression and signatures."""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from functools import cache

from cryptography.hazmat.primitives.asymmetric import rsa

from raftmft.as2 import ber
from raftmft.as2.algorithms import DIGESTS, RSA_PSS, KeyPair
from raftmft.as2.compression import Decompressor
from raftmft.as2.envelopes import Decryptor
from raftmft.as2.errors import As2Error
from raftmft.as2.signatures import OpaqueReader, Signature
from raftmft.as2.structures import Algorithm, CertificateId, decode_attributes, decode_octets
from tests.fuzz.target import Target, chosen, cut, for_choice, refused
from tests.support.as2 import cms

CONTENT = b"ISA*00*~\r\n" * 60
DECODERS = (lambda: Decryptor([_key_pair()], allow_legacy=True), lambda: Decompressor(1 << 20), OpaqueReader)
STRUCTURES = (
    decode_attributes,
    decode_octets,
    lambda data: str(CertificateId.decode(data)),
    lambda data: Algorithm.decode(data).cipher_parameters(),
    lambda data: Algorithm.decode(data).padding_digests("RSASSA_PSS_params", DIGESTS["sha1"]),
    lambda data: Algorithm.decode(data).padding_digests("RSAES_OAEP_params", DIGESTS["sha1"]),
)


@cache
def _key_pair() -> KeyPair:
    """Returns a small key from known primes, so that a corpus and its findings remain valid in the next run."""
    p = 2**607 - 1
    q = 2**521 - 1
    e = 65537
    d = pow(e, -1, (p - 1) * (q - 1))
    numbers = rsa.RSAPrivateNumbers(p, q, d, d % (p - 1), d % (q - 1), pow(q, -1, p), rsa.RSAPublicNumbers(e, p * q))
    return cms.certified(numbers.private_key(), "fuzz", 1)


def run(data: bytes) -> None:
    """As2Error is the only refusal, a split changes nothing, and no signature is valid for other content."""
    choice, body = chosen(data, len(DECODERS) + 1)
    ber.content_kind(body)
    if choice == len(DECODERS):
        for element in refused(lambda: cms.children(ber.element(ber.SET, body)), As2Error, EOFError) or ():
            for decode in STRUCTURES:
                refused(lambda decode=decode, element=element: decode(element), As2Error)
        return
    pieces = cut(body, [byte * 7 for byte in body[-12:]])
    whole = refused(lambda: _content(DECODERS[choice](), [body]), As2Error)
    assert refused(lambda: _content(DECODERS[choice](), pieces), As2Error) == whole
    if signature := refused(lambda: Signature(body), As2Error):
        assert not refused(lambda: signature.verify(cms.digests_of(b""), [_key_pair().certificate], True), As2Error)


def _content(decoder: ber.Decoder, pieces: list[bytes]) -> bytes:
    content = b"".join(part for piece in pieces for part in decoder.feed(piece))
    decoder.finish()
    return content


def _indefinite(element: bytes) -> bytes:
    """Removes the lengths of constructed elements, so that a mutation may insert and delete bytes."""
    if not element[0] & ber.CONSTRUCTED:
        return element
    return cms.indefinite(element[0], *map(_indefinite, cms.children(element)))


def seeds() -> Sequence[bytes]:
    envelopes = [
        cms.encrypted(CONTENT[:40], _key_pair(), cipher, oaep)
        for cipher, oaep in (("aes256-cbc", False), ("aes128-gcm", True), ("3des-cbc", False))
    ]
    compressed = cms.compressed(CONTENT)
    signature = cms.signed(CONTENT, _key_pair())
    signer = cms.children(cms.children(cms.fields_of(signature)[-1])[0])
    digest = Algorithm(DIGESTS["sha256"].oid).encode()
    mask = Algorithm("1.2.840.113549.1.1.8", digest).encode()
    parameters = ber.element(ber.SEQUENCE, ber.element(ber.CONTEXT_0, digest), ber.element(ber.CONTEXT_1, mask))
    groups = (
        envelopes,
        [compressed, cms.with_string(compressed, cms.fragments(zlib.compress(CONTENT), 9))],
        [signature, cms.with_string(signature, cms.fragments(CONTENT, 256))],
        [signer[1], bytes([ber.SET]) + signer[3][1:], Algorithm(RSA_PSS, parameters).encode()],
    )
    return [
        for_choice(choice, data)
        for choice, group in enumerate(groups)
        for message in group
        for data in (message, _indefinite(message))
    ]


TARGETS = (Target("cms", "the envelopes, compression and signatures of AS2", run, seeds),)
