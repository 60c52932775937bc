"""CMS SignedData (RFC 5652, section 5), made and verified from the digest of the content.

A signature counts only if one of the certificates that the caller trusts verifies it. The certificates that a message
brings are skipped without being parsed. The caller also decides about validity periods.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed

from raftmft.as2 import ber, structures
from raftmft.as2.algorithms import DIGESTS_BY_OID, RSA, RSA_PSS, Digest, KeyPair, check_allowed
from raftmft.as2.certificates import X509Certificate
from raftmft.as2.errors import As2Error, LimitExceeded, Malformed, Modifier
from raftmft.as2.structures import Algorithm, CertificateId
from raftmft.immutable import immutable

CONTENT_TYPE = "1.2.840.113549.1.9.3"
MESSAGE_DIGEST = "1.2.840.113549.1.9.4"
SIGNING_TIME = "1.2.840.113549.1.9.5"
GENERALIZED_TIME = 0x18

MAX_SIGNATURE_BYTES = 64 << 10
MAX_SIGNERS = 8


def sign(digest_value: bytes, digest: Digest, key_pair: KeyPair, now: datetime) -> bytes:
    """Returns a detached signature in DER. It has only the attributes that every product accepts."""
    values = {CONTENT_TYPE: ber.DATA, SIGNING_TIME: _time(now), MESSAGE_DIGEST: ber.element(ber.OCTETS, digest_value)}
    attributes = sorted(
        ber.element(ber.SEQUENCE, structures.encode_oid(oid), ber.element(ber.SET, value))
        for oid, value in values.items()
    )
    assert isinstance(key_pair.key, rsa.RSAPrivateKey)  # an identity accepts no other key
    value = key_pair.key.sign(ber.element(ber.SET, *attributes), padding.PKCS1v15(), digest.algorithm())
    algorithm = Algorithm(RSA, structures.NO_PARAMETERS)
    version = structures.encode_integer(1)
    digest_algorithm = Algorithm(digest.oid, structures.NO_PARAMETERS if digest.legacy else b"").encode()
    signer = ber.element(
        ber.SEQUENCE,
        version,
        key_pair.certificate.issuer_and_serial,
        digest_algorithm,
        ber.element(ber.CONTEXT_0, *attributes),
        algorithm.encode(),
        ber.element(ber.OCTETS, value),
    )
    certificates = ber.element(ber.CONTEXT_0, key_pair.certificate.der)
    return ber.content_info(
        ber.SIGNED,
        version,
        ber.element(ber.SET, digest_algorithm),
        ber.element(ber.SEQUENCE, ber.DATA),
        certificates,
        ber.element(ber.SET, signer),
    )


def _time(now: datetime) -> bytes:
    text = now.astimezone(UTC).strftime("%Y%m%d%H%M%SZ").encode()
    return ber.element(ber.UTC_TIME, text[2:]) if text < b"2050" else ber.element(GENERALIZED_TIME, text)


@immutable
class Signer:
    """The trusted certificate that verified a signature, and the digest that was signed."""

    certificate: X509Certificate
    digest: Digest


@immutable
class SignerInfo:
    """One unverified signature. `attributes` has the sender's own bytes, because encoding them again may differ."""

    identifier: CertificateId
    digest_oid: str
    attributes: bytes | None
    algorithm: Algorithm
    value: bytes

    def verify(self, values: Mapping[str, bytes], certificate: X509Certificate, allow_legacy: bool) -> Signer:
        """Verifies this signature with one certificate."""
        digest = DIGESTS_BY_OID.get(self.digest_oid)
        if digest is None:
            raise _unauthentic(f"uses the unsupported digest {self.digest_oid}: ask the partner to use sha256")
        check_allowed(digest, allow_legacy)
        if digest.name not in values:
            raise _unauthentic(
                f"uses {digest.name}, but the message announces another digest: ask the partner to "
                "correct the micalg parameter"
            )
        if self.attributes is None:
            intact = self._covers(values[digest.name], digest, certificate)
        elif self._covers(digest.new(self.attributes).digest(), digest, certificate):
            attributes = structures.decode_attributes(self.attributes)
            if attributes.get(CONTENT_TYPE, [ber.DATA]) != [ber.DATA]:
                raise Malformed("it was made for another content type")
            intact = attributes.get(MESSAGE_DIGEST) == [ber.element(ber.OCTETS, values[digest.name])]
        else:
            raise _unauthentic(
                f"was not made with the key of the partner's certificate ({self.identifier}): compare "
                "the certificate's fingerprint with the partner"
            )
        if not intact:
            raise As2Error(
                "the content does not match its signature: ask the partner to send it in binary, without "
                "converting line ends",
                Modifier.INTEGRITY_CHECK_FAILED,
            )
        return Signer(certificate, digest)

    def _covers(self, digest_value: bytes, digest: Digest, certificate: X509Certificate) -> bool:
        prehashed = Prehashed(digest.algorithm())
        try:
            key = certificate.public_key()
            if isinstance(key, rsa.RSAPublicKey):
                key.verify(self.value, digest_value, self._padding(digest), prehashed)
            elif isinstance(key, ec.EllipticCurvePublicKey):
                key.verify(self.value, digest_value, ec.ECDSA(prehashed))
            else:
                raise _unauthentic("uses an unsupported kind of key: ask the partner for an RSA certificate")
        except InvalidSignature, UnsupportedAlgorithm, ValueError:
            return False
        return True

    def _padding(self, digest: Digest) -> padding.PKCS1v15 | padding.PSS:
        if self.algorithm.oid != RSA_PSS:
            return padding.PKCS1v15()
        _, mask = self.algorithm.padding_digests("RSASSA_PSS_params", digest)
        return padding.PSS(padding.MGF1(mask.algorithm()), padding.PSS.AUTO)


def _unauthentic(problem: str) -> As2Error:
    return As2Error(f"the signature {problem}", Modifier.AUTHENTICATION_FAILED)


def _known_digests(oids: Sequence[str]) -> list[Digest]:
    return list(dict.fromkeys(DIGESTS_BY_OID[oid] for oid in oids if oid in DIGESTS_BY_OID))


class Signature:
    """A parsed detached signature, with its bytes in `der` and the `digests` that its signers use."""

    def __init__(self, der: bytes) -> None:
        if len(der) > MAX_SIGNATURE_BYTES:
            raise LimitExceeded(
                f"the signature is larger than {MAX_SIGNATURE_BYTES >> 10} KiB: ask the partner to "
                "include fewer certificates",
                Modifier.AUTHENTICATION_FAILED,
            )
        reader = OpaqueReader()
        for _ in reader.feed(der):
            pass  # A copy of the content in the signature is ignored: only the caller's digest is verified.
        reader.finish()
        self.der = der
        self._signers = reader.signers
        self.digests = _known_digests([signer.digest_oid for signer in self._signers])

    def verify(
        self, values: Mapping[str, bytes], certificates: Sequence[X509Certificate], allow_legacy: bool = False
    ) -> Signer:
        """Returns the first of `certificates` that signed the content, whose digests are in `values` by name.

        The error has INTEGRITY_CHECK_FAILED if the signature may be valid for other content.
        """
        errors: list[As2Error] = []
        for signer in self._signers:
            match = signer.identifier.match
            for certificate in sorted(filter(match, certificates), key=match, reverse=True):
                try:
                    return signer.verify(values, certificate, allow_legacy)
                except Malformed as error:
                    errors.append(_unauthentic(f"is invalid ({error.reason}): ask the partner to check it"))
                except As2Error as error:
                    errors.append(error)
        if errors:
            raise max(errors, key=lambda error: error.modifier is Modifier.INTEGRITY_CHECK_FAILED)
        raise _unauthentic(
            f"was made with a certificate ({self._signers[0].identifier}) that is not among the "
            "partner's, or has expired: ask the partner for its signing certificate, and add it"
        )


class OpaqueReader(ber.Decoder):
    """Yields the unverified content of SignedData. `digests` is set before the first piece."""

    SUBJECT = "the signature"
    MODIFIER = Modifier.AUTHENTICATION_FAILED
    CONTENT_TYPES = (ber.SIGNED,)

    def __init__(self) -> None:
        super().__init__()
        self.digests: list[Digest] = []
        self.signers: list[SignerInfo] = []
        self._detached = b""

    @property
    def signature(self) -> Signature:
        """After `finish`, the same signature without the content, which can be kept like any detached one."""
        return Signature(self._detached)

    def _fields(self, reader: ber.Reader, content_type: bytes) -> ber.Content:
        algorithms = yield from reader.children(ber.SET)
        self.digests = _known_digests([Algorithm.decode(algorithm).oid for algorithm in algorithms])
        yield from ber.encapsulated_content(reader)
        certificates = []
        while (yield from reader.peek()) in (ber.CONTEXT_0, ber.CONTEXT_1):
            certificates.append((yield from reader.element(opaque=True)))
        signers: list[bytes] = []
        yield from reader.enter(ber.SET)
        while not signers or (yield from reader.peek()):
            if len(signers) == MAX_SIGNERS:
                raise LimitExceeded(f"more than {MAX_SIGNERS} signers")
            fields = yield from reader.children(ber.SEQUENCE)
            self.signers.append(_signer_info(fields))
            signers.append(ber.element(ber.SEQUENCE, *fields))
        yield from reader.leave()
        version = 3 if any(signer.identifier.serial is None for signer in self.signers) else 1
        self._detached = ber.content_info(
            ber.SIGNED,
            structures.encode_integer(version),
            ber.element(ber.SET, *algorithms),
            ber.element(ber.SEQUENCE, ber.DATA),
            *certificates,
            ber.element(ber.SET, *signers),
        )


def _signer_info(fields: list[bytes]) -> SignerInfo:
    attributes: bytes | None
    match fields:
        case [_, identifier, digest, tagged, algorithm, value, *_] if tagged[0] == ber.CONTEXT_0:
            attributes = bytes([ber.SET]) + tagged[1:]
        case [_, identifier, digest, algorithm, value, *_]:
            attributes = None
        case _:
            raise Malformed("invalid SignerInfo")
    return SignerInfo(
        CertificateId.decode(identifier),
        Algorithm.decode(digest).oid,
        attributes,
        Algorithm.decode(algorithm),
        structures.decode_octets(value),
    )
