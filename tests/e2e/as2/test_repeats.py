"""A confirmed message outlives the member that received it. This test needs no other AS2 implementation."""

import os

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from raftmft.as2.headers import MdnRequest, MessageHeaders
from raftmft.as2.mdn import DUPLICATE, Outcome, RawMdn, judge_mdn, parse_mdn
from raftmft.as2.writer import Protection
from tests.support.as2.cms import from_pem, key_pair
from tests.support.as2.messages import write
from tests.support.as2.peers import Entity, post
from tests.support.as2.setup import OUR_ID, add_partner, as2_url, enable_as2

pytestmark = pytest.mark.contract(14)


@pytest.mark.promise(14)
def test_a_confirmed_file_survives_a_member_failure_and_its_duplicate_is_recognized(cluster, tmp_path):
    ours = from_pem(enable_as2(cluster))
    signer = key_pair("sender")
    add_partner(cluster, "acme", "ACME", signer.certificate.public_bytes(Encoding.PEM))
    content = os.urandom(200_000)
    address = MessageHeaders("ACME", OUR_ID, "<1@example.com>", MdnRequest(signed=True))
    message, body = write(content, Protection(signer, "sha256", ours, "aes256-cbc"), address=address)

    def warning_from(node):
        reply = post(as2_url(cluster, node), Entity(message.headers, body), cluster.ca)
        assert reply.status == 200, reply.body
        verdict = judge_mdn(parse_mdn(RawMdn(reply.headers, reply.body)), address.message_id, message.mic, [ours])
        assert verdict.outcome == Outcome.CONFIRMED, verdict
        return verdict.reason

    survivor = cluster.leader()
    victim = next(name for name in cluster.names if name != survivor)
    cluster.pin(victim)
    cluster.pin(survivor)
    assert not warning_from(victim)
    cluster.kill(victim)
    assert DUPLICATE in warning_from(survivor)
    (folder := tmp_path / "received").mkdir()
    cluster.sftp(survivor, f"get * {folder}", user="acme")
    assert [file.read_bytes() for file in folder.iterdir()] == [content]
