"""Which certificates a chain of endorsements makes trusted. Forged, cut, looped and borrowed chains are rejected."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.cluster import certificates as certs
from raftmft.cluster.succession import archive_chain, chain_of, full_chain, objection, succeed
from raftmft.wire.peer import MAX_CERTIFICATE, MAX_ENDORSEMENTS, MAX_FULL_CHAIN, MAX_SIGNATURE

pytestmark = pytest.mark.slow

NOW = datetime(2026, 3, 1, tzinfo=timezone.utc)
AUTHORITY = certs.make_authority("c", now=NOW)
CLUSTER = "c0ffee"
MEMBER = "id-n1"


def after(
    old: certs.IssuedCertificate,
    member: str = MEMBER,
    cluster: str = CLUSTER,
    now: datetime = NOW,
    new: certs.IssuedCertificate | None = None,
) -> certs.IssuedCertificate:
    """`old`, renewed once."""
    new = new or certs.issue_member(AUTHORITY, member, now=now)
    return certs.IssuedCertificate(succeed(old, new.certificate, cluster, member), new.key)


def line_of(count: int) -> list[certs.IssuedCertificate]:
    """A member's certificates, each but the first with its chain."""
    line = [certs.issue_member(AUTHORITY, MEMBER, now=NOW)]
    while len(line) < count:
        line.append(after(line[-1]))
    return line


LINE = line_of(4)
OTHER = certs.issue_member(AUTHORITY, "id-n2", now=NOW)


def judge(
    shown: certs.IssuedCertificate,
    known: dict[str, bool],
    member: str = MEMBER,
    cluster: str = CLUSTER,
    chain: tuple[tuple[bytes, bytes], ...] | None = None,
) -> str:
    return objection(
        cluster,
        member,
        certs.der_of_pem(shown.certificate),
        chain_of(shown.certificate) if chain is None else chain,
        known.get,
    )


@pytest.mark.parametrize("missed", [1, 2, 3])
def test_a_member_that_lists_a_predecessor_accepts_any_number_of_missed_renewals(missed: int) -> None:
    assert judge(LINE[3], {LINE[3 - missed].fingerprint: True}) == ""


def test_a_member_that_lists_no_certificate_of_the_chain_accepts_none() -> None:
    assert "no certificate that" in judge(LINE[3], {OTHER.fingerprint: True})
    assert "no certificate that" in judge(LINE[0], {OTHER.fingerprint: True}), "the authority's signature alone"


def test_the_newest_known_certificate_in_a_chain_decides() -> None:
    for bad in (3, 2, 1):
        known = {LINE[0].fingerprint: True, LINE[bad].fingerprint: False}
        assert "retired, revoked" in judge(LINE[3], known), bad
    assert judge(LINE[3], {LINE[0].fingerprint: False, LINE[2].fingerprint: True}) == "", "retired, as it goes"
    stolen = after(LINE[1])
    assert judge(stolen, {LINE[0].fingerprint: True}) == ""
    assert "revoked" in judge(stolen, {LINE[0].fingerprint: True, LINE[1].fingerprint: False})


def test_a_forged_truncated_or_reordered_chain_is_refused() -> None:
    known = {LINE[0].fingerprint: True}
    chain = chain_of(LINE[3].certificate)
    assert judge(LINE[3], known, chain=chain) == ""
    flipped = bytearray(chain[0][1])
    flipped[-1] ^= 1
    for what, bad, reason in [
        ("none", (), "no certificate that"),
        ("without its begin", chain[1:], "no certificate that"),
        ("without its end", chain[:-1], "forged"),
        ("without its middle", (chain[0], chain[2]), "forged"),
        ("in another order", (chain[1], chain[0], chain[2]), "forged"),
        ("signature damaged", ((chain[0][0], bytes(flipped)), *chain[1:]), "forged"),
        ("signature empty", ((chain[0][0], b""), *chain[1:]), "forged"),
        ("signature of another", ((chain[0][0], chain[1][1]), *chain[1:]), "forged"),
        ("certificate damaged", ((chain[0][0][:-1], chain[0][1]), *chain[1:]), "forged"),
        ("no certificate", ((b"junk", chain[0][1]), *chain[1:]), "forged"),
    ]:
        assert reason in judge(LINE[3], known, chain=bad), what
    thief = after(certs.IssuedCertificate(LINE[0].certificate, OTHER.key))
    assert "forged" in judge(thief, known), "the listed certificate without its key"
    assert "no certificate that" in judge(after(OTHER), known), "a key of the authority's that is not this member's"


def test_a_chain_is_bound_to_one_member_and_cluster() -> None:
    known = {LINE[0].fingerprint: True}
    assert "another member or cluster" in judge(LINE[1], known, member="id-n2")
    assert "another member or cluster" in judge(LINE[1], known, cluster="f00d")
    taken = after(OTHER, MEMBER)  # a member vouches for a certificate in another's name
    assert "belongs to another member" in judge(taken, {OTHER.fingerprint: False})
    assert "another member" in judge(taken, {OTHER.fingerprint: True}, member="id-n2")


def test_cyclic_and_overlong_chains_are_refused() -> None:
    one, two = (certs.issue_member(AUTHORITY, MEMBER, now=NOW) for _ in range(2))
    (forth,), (back,) = chain_of(after(one, new=two).certificate), chain_of(after(two, new=one).certificate)
    assert "cycle" in judge(two, {}, chain=(forth, back, forth))
    myself = chain_of(after(one, new=one).certificate)
    assert "cycle" in judge(one, {LINE[0].fingerprint: True}, chain=myself)
    line = line_of(MAX_ENDORSEMENTS + 3)
    chain = chain_of(line[-1].certificate)
    assert len(chain) == MAX_ENDORSEMENTS, "a member keeps the last few"
    assert judge(line[-1], {line[2].fingerprint: True}) == ""
    assert "no certificate that" in judge(line[-1], {line[1].fingerprint: True})
    whole = chain[:1] * (MAX_FULL_CHAIN + 1)
    assert "more than" in judge(line[-1], {line[0].fingerprint: True}, chain=whole)


def test_an_expired_certificate_endorses_its_successor_while_it_is_listed() -> None:
    second = after(LINE[0], now=NOW + timedelta(days=4000))
    assert judge(second, {LINE[0].fingerprint: True}) == ""
    assert "revoked" in judge(second, {LINE[0].fingerprint: False})


def test_the_archive_extends_a_chain_unless_it_is_damaged_or_of_another_identity(tmp_path: Path) -> None:
    files = certs.CertificateFiles(tmp_path / "ca.crt", tmp_path / "node.crt", tmp_path / "node.key")
    line = line_of(2 * MAX_ENDORSEMENTS + 3)
    for count, issued in enumerate(line):
        files.certificate.write_bytes(issued.certificate)
        for _ in range(2):  # a renewal may be interrupted and repeated
            assert len(full_chain(files)) == count
            archive_chain(files)
    assert judge(line[-1], {line[0].fingerprint: True}, chain=full_chain(files)) == ""
    files.certificate.write_bytes(LINE[2].certificate)
    assert full_chain(files) == chain_of(LINE[2].certificate)
    files.certificate.write_bytes(line[-1].certificate)
    (tmp_path / "node.endorsements").write_bytes(b"damaged")
    assert full_chain(files) == chain_of(line[-1].certificate)


def test_a_certificate_file_stays_usable_with_its_chain_appended(tmp_path: Path) -> None:
    files = certs.CertificateFiles(tmp_path / "ca.crt", tmp_path / "node.crt", tmp_path / "node.key")
    certs.write_member_files(files, AUTHORITY.certificate, LINE[3])
    assert certs.load_member(files) == LINE[3] and len(chain_of(files.certificate.read_bytes())) == 3
    certs.server_context(files)
    alone = LINE[3].certificate.split(b"-----BEGIN RAFTMFT")[0]
    assert certs.fingerprint_of_pem(alone) == LINE[3].fingerprint and chain_of(alone) == ()
    assert all(
        len(der) <= MAX_CERTIFICATE * 0.7 and len(signature) <= MAX_SIGNATURE
        for der, signature in chain_of(LINE[3].certificate)
    ), "with room for longer names"


@pytest.mark.parametrize("junk", [b"", b"!!!!", b"AAAA", b"kcQBYQ==", b"ksQBYcQBYg==", b"wA=="])
def test_a_damaged_chain_is_read_as_empty(junk: bytes) -> None:
    block = b"-----BEGIN RAFTMFT ENDORSEMENT-----\n" + junk + b"\n-----END RAFTMFT ENDORSEMENT-----\n"
    assert chain_of(LINE[1].certificate + block) == ()
    assert len(chain_of(LINE[1].certificate)) == 1
    assert chain_of(LINE[0].certificate + LINE[1].certificate[len(LINE[0].certificate) :] * 9) == ()


@given(st.lists(st.tuples(st.binary(max_size=200), st.binary(max_size=100)), max_size=MAX_ENDORSEMENTS + 2))
def test_random_chains_are_refused(chain: list[tuple[bytes, bytes]]) -> None:
    assert judge(LINE[1], {LINE[0].fingerprint: True}, chain=tuple(chain))
