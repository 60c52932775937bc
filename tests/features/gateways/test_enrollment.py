"""Gateways are added, enroll once with their token, and can be revoked."""

from __future__ import annotations

import ssl
from contextlib import suppress
from dataclasses import replace

import pytest

from raftmft.core.gateways.registry import MAX_GATEWAYS, SEALED_AS, TOKEN_LIFETIME_MS
from raftmft.errors import ConfigError
from raftmft.wire import gateway_token
from tests.support.node.gateways_world import GATEWAYS

pytestmark = pytest.mark.slow


async def test_a_token_enrolls_one_host_and_racing_members_all_succeed(w):
    token = await w.add()
    assert "is wrong" in w.enroll(replace(token, secret=bytes(32))).rejection.text
    assert w.enroll(token).ok and w.enroll(token).ok
    assert "already used by another host" in w.enroll(token, b"another").rejection.text
    gateway = w.machine.gateways.get("dmz1")
    assert (gateway.address, gateway.certificate, gateway.token_hash) == ("192.0.2.10:7030", b"certificate", b"")


async def test_a_token_expires_but_an_enrollment_does_not(w):
    used = await w.add()
    unused = await w.add("dmz2", "192.0.2.11")
    w.now_ms += TOKEN_LIFETIME_MS - 1
    assert w.enroll(used).ok
    w.now_ms += 1
    assert w.enroll(used).ok
    assert "has expired" in w.enroll(unused).rejection.text


async def test_a_new_token_revokes_the_host_and_replaces_the_key_of_the_members(w):
    old = await w.add()
    w.enroll(old)
    new = gateway_token.decode((await w.api.do("POST", f"{GATEWAYS}/dmz1/token"))["token"])
    assert new.member_certificate != old.member_certificate
    assert not w.enroll(old).ok
    assert w.enroll(new, b"replacement").ok
    await w.api.do("DELETE", f"{GATEWAYS}/dmz1")
    assert not w.enroll(new, b"replacement").ok


async def test_openssl_accepts_the_sealed_key_with_the_certificate_of_the_token_as_its_anchor(w, tmp_path):
    token = await w.add()
    pem = tmp_path / "member.pem"
    pem.write_bytes(
        w.vault.open(SEALED_AS, w.machine.gateways.get("dmz1").sealed_member_key)
        + ssl.DER_cert_to_PEM_cert(token.member_certificate).encode()
    )
    listening = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    dialing = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    dialing.check_hostname = False
    for context in (listening, dialing):
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_cert_chain(pem)
        context.load_verify_locations(cadata=token.member_certificate)
    up = ssl.MemoryBIO()
    down = ssl.MemoryBIO()
    server = listening.wrap_bio(up, down, server_side=True)
    client = dialing.wrap_bio(down, up)
    for side in (client, server) * 2:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    assert server.getpeercert(binary_form=True) == token.member_certificate


async def test_bad_names_and_addresses_and_too_many_gateways_are_refused(w):
    async def refusal(name, address):
        return (await w.api.refused("POST", GATEWAYS, {"name": name, "address": address}))[1]

    await w.add()
    assert "already exists" in await refusal("dmz1", "192.0.2.11")
    assert "a gateway's name" in await refusal("dmz/2", "192.0.2.11")
    assert "address of the gateway dmz1" in await refusal("dmz2", " 192.0.2.10:7030")
    for address in ("", "0.0.0.0", "a,b", "host:0", "https://host"):
        assert "HOST:PORT" in await refusal("dmz2", address)
    for number in range(1, MAX_GATEWAYS):
        await w.add(f"g{number}", f"[2001:db8::1]:{number}")
    assert f"already {MAX_GATEWAYS} gateways" in await refusal("dmz2", "192.0.2.11")


def test_a_token_survives_wrapping_and_quotes_but_no_other_change():
    token = gateway_token.GatewayToken("dmz1", bytes(32), b"certificate")
    text = gateway_token.encode(token)
    assert gateway_token.decode(f'"{text[:40]}\r\n {text[40:]}"\n') == token
    for wrong, message in (
        (text[:-3], "truncated"),
        (text.replace("A", "B", 1), "altered"),
        (text + "é", "altered"),
        ("rmft1.abc", "a join token"),
        ("", "not a gateway token"),
    ):
        with pytest.raises(ConfigError, match=message):
            gateway_token.decode(wrong)
