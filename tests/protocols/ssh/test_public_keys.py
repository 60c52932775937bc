"""Proofs of keys and certificates: what a signature must be, and what the node hears of it."""

from __future__ import annotations

import asyncio
from typing import Any

import asyncssh
import pytest

from raftmft.errors import Overloaded
from raftmft.wire.worker.logins import Verdict
from tests.support.worker.fake_node import FakeNode, wait_for

pytestmark = pytest.mark.slow

RSA = asyncssh.generate_private_key("ssh-rsa", key_size=2048)


def connects(node: FakeNode, **options: Any) -> bool:
    """Whether anna is let in."""

    async def main() -> bool:
        try:
            (await node.connect(**options)).close()
        except asyncssh.PermissionDenied:
            return False
        return True

    return asyncio.run(main())


def reason(node: FakeNode) -> str:
    """What the node is told of the one connection that was refused."""
    wait_for("the refusal", lambda: [op for op, _ in node.notes if op == "auth.refused"])
    (args,) = [args for op, args in node.notes if op == "auth.refused"]
    assert args.user == "anna"
    return str(args.reason)


def test_a_login_carries_the_key_that_was_proven(own_node: FakeNode) -> None:
    assert connects(own_node)
    assert own_node.ops("auth.login")[-1].proof.key == own_node.key.public_data
    assert len(own_node.ops("auth.key")) == 1, "asked once, for offer and signature"


def test_a_certificate_is_proven_by_its_key_and_signed_by_its_authority(own_node: FakeNode) -> None:
    authority, key = (asyncssh.generate_private_key("ssh-ed25519") for _ in range(2))
    good = authority.generate_user_certificate(key, "id", principals=["anna"])
    own_node.certificates = {good.public_data}
    assert connects(own_node, client_keys=[(key, good)])
    assert own_node.ops("auth.login")[-1].proof.key == good.public_data


def test_a_certificate_that_its_authority_did_not_sign_is_refused(own_node: FakeNode) -> None:
    authority, key = (asyncssh.generate_private_key("ssh-ed25519") for _ in range(2))
    forged = authority.generate_user_certificate(key, "id of bert", principals=["bert"])
    forged.public_data = forged.public_data.replace(b"id of bert", b"id of anna")
    own_node.certificates = {forged.public_data}
    assert not connects(own_node, client_keys=[(key, forged)])
    assert reason(own_node) == "a forged certificate" and not own_node.ops("auth.login")


@pytest.mark.parametrize(("algorithm", "is_good"), [("rsa-sha2-256", True), ("rsa-sha2-512", True), ("ssh-rsa", False)])
def test_rsa_signs_without_sha1(own_node: FakeNode, algorithm: str, is_good: bool) -> None:
    own_node.key = RSA
    assert connects(own_node, signature_algs=[algorithm]) is is_good
    if not is_good:
        assert reason(own_node) == "a wrong or weak signature" and not own_node.ops("auth.login")


def test_a_signature_of_another_key_is_refused(own_node: FakeNode) -> None:
    (thief,) = asyncssh.load_keypairs(asyncssh.generate_private_key("ssh-ed25519"))
    thief.public_data = own_node.key.public_data  # shows the victim's key and signs with its own
    assert not connects(own_node, client_keys=[thief])
    assert reason(own_node) == "a wrong or weak signature" and not own_node.ops("auth.login")


def test_the_most_informative_reason_is_reported(own_node: FakeNode) -> None:
    own_node.trouble["auth.key"] = ("ok", Verdict(1, False, "an expired key"))
    assert not connects(own_node)
    assert reason(own_node) == "an expired key"


def test_a_node_that_does_not_answer_lets_nobody_in(own_node: FakeNode) -> None:
    own_node.trouble["auth.key"] = ("no_quorum", "no majority")
    with pytest.raises(asyncssh.ServiceNotAvailable):
        connects(own_node)
    assert reason(own_node) == "no answer"


def test_a_client_is_told_if_the_login_queue_is_full(own_node: FakeNode) -> None:
    own_node.trouble["auth.key"] = ("failed", Overloaded())
    with pytest.raises(asyncssh.ServiceNotAvailable, match=Overloaded.TEXT):
        connects(own_node)
