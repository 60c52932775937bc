"""A handshake leaves a missing clientAuth usage to the login, and never reports such a certificate as verified."""

import ssl
from contextlib import suppress
from unittest.mock import Mock

import pytest
import trustme

from raftmft.protocols import tls_client_usage, tls_failures, tls_tickets
from raftmft.protocols.ftp.contexts import SessionTls
from raftmft.protocols.tls import HandshakeFailed, TlsStream
from raftmft.protocols.tls_contexts import Offers
from tests.support.ftp.certificates import Certificate

pytestmark = pytest.mark.slow

SERVER_CA = trustme.CA()
OFFERS = Offers(SERVER_CA.issue_cert("files.example").private_key_and_cert_chain_pem.bytes())
TRUSTED, UNKNOWN = (Certificate(name, has_usage=True, is_ca=True) for name in ("trusted", "unknown"))
each_version = pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])


def handshake(of_client, of_server, session=None):
    inbound = ssl.MemoryBIO()
    outbound = ssl.MemoryBIO()
    client = of_client.wrap_bio(outbound, inbound, server_hostname="files.example", session=session)
    server = of_server.wrap_bio(inbound, outbound, server_side=True)
    for side in (client, server) * 3:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    server.write(b".")
    client.read()
    return client, server


def is_verified(certificate, version=ssl.TLSVersion.TLSv1_3, trusted=TRUSTED):
    """A resumed session must have the same result."""
    of_client = certificate.client_context(SERVER_CA.cert_pem.bytes().decode())
    of_client.maximum_version = version
    of_server = SessionTls(OFFERS, trusted.der, "").context
    client, server = handshake(of_client, of_server)
    _, resumed = handshake(of_client, of_server, client.session)
    assert server.getpeercert(binary_form=True) == resumed.getpeercert(binary_form=True) == certificate.der
    assert resumed.session_reused and tls_client_usage.is_verified(resumed) == tls_client_usage.is_verified(server)
    return tls_client_usage.is_verified(server)


def without_usage(**options):
    yield Certificate("self-signed", **options)
    for root in (TRUSTED, UNKNOWN):
        for_servers = Certificate("issuer", root, is_ca=True)
        yield Certificate("leaf", root, **options)
        yield Certificate("leaf and issuer", for_servers, **options)
        yield Certificate("only the issuer", for_servers, has_usage=True, **options)


@each_version
def test_a_chain_without_client_auth_usage_completes_the_handshake_unverified(version):
    for one, predecessor in zip(without_usage(), without_usage(days=(-2, -1)), strict=True):
        assert not any(is_verified(one, version, trusted) for trusted in (TRUSTED, one, predecessor))


@each_version
def test_a_chain_with_client_auth_usage_needs_a_trusted_issuer(version):
    assert is_verified(Certificate("ann", TRUSTED, has_usage=True), version)
    for issuer in (None, UNKNOWN, Certificate("trusted", has_usage=True, is_ca=True)):
        with pytest.raises(ssl.SSLError):
            is_verified(Certificate("ann", issuer, has_usage=True), version)


@each_version
@pytest.mark.parametrize(("days", "error"), [((-2, -1), "has expired"), ((1, 2), "not yet valid")])
def test_validity_dates_are_checked_even_without_client_auth_usage(version, days, error):
    for one in without_usage(days=days):
        with pytest.raises(ssl.SSLError, match=error):
            is_verified(one, version)


def test_without_access_to_openssl_the_handshake_fails_and_the_cause_is_named(monkeypatch):
    monkeypatch.setattr(tls_client_usage, "_binding", lambda: None)
    assert is_verified(Certificate("ann", TRUSTED, has_usage=True))
    with pytest.raises(ssl.SSLError) as raised:
        is_verified(Certificate("ann", TRUSTED))
    _, text = tls_failures.cause_of("FTPS", TlsStream(None), HandshakeFailed(raised.value, b""), OFFERS.usual)
    assert "lacks the clientAuth usage" in text


@pytest.mark.parametrize("has_usage", [False, True])
def test_a_certificate_that_is_not_a_ca_cannot_issue_one(has_usage):
    for root in (TRUSTED, UNKNOWN):
        with pytest.raises(ssl.SSLError):
            is_verified(Certificate("ann", Certificate("bob", root, has_usage=has_usage), has_usage=True))


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("error", [MemoryError, KeyboardInterrupt])
def test_an_exception_in_the_callback_fails_the_handshake(monkeypatch, error):
    assert not is_verified(Certificate("ann", TRUSTED))
    monkeypatch.setattr(tls_tickets.openssl(), "X509_STORE_CTX_get_error", Mock(side_effect=error))
    with pytest.raises(ssl.SSLError):
        is_verified(Certificate("ann", TRUSTED, days=(-2, -1)))


def test_without_client_cas_no_callback_is_created(monkeypatch):
    monkeypatch.setattr(tls_client_usage, "_binding", Mock(side_effect=AssertionError))
    assert SessionTls(OFFERS, b"", "").context.verify_mode == ssl.CERT_NONE
