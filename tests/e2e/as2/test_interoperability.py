"""Files are exchanged with pyas2lib and libas2 in both directions. `./scripts/soak as2` tries every combination."""

from __future__ import annotations

import base64
import itertools
import json
import os
import subprocess
import zlib
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from pyasn1.codec.ber.decoder import decode
from pyasn1_modules import rfc3274, rfc5652

from tests.support.as2.peers import LIBAS2, PYAS2LIB, Entity, Peer, Terms, post, running_peer
from tests.support.as2.setup import as2_url, enable_as2, introduce
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.tiers import scaled

EVERY_CASE = [
    (implementation, Terms(signing, encryption, compress, *mdn))
    for implementation, signing, encryption, compress, mdn in itertools.product(
        (PYAS2LIB, LIBAS2),
        ("", "sha1", "sha256", "sha384", "sha512"),
        ("", "3des", "aes128-cbc", "aes192-cbc", "aes256-cbc"),
        (False, True),
        [("", False), *itertools.product(("sync", "async"), (False, True))],
    )
    if not (implementation == LIBAS2 and compress)
]  # libas2 has no compression
SOME_CASES = [
    (PYAS2LIB, Terms()),
    (PYAS2LIB, Terms("sha1", "3des", compress=True, mdn="async")),
    (PYAS2LIB, Terms("", "", signed_mdn=False)),
    (LIBAS2, Terms()),
    (LIBAS2, Terms("sha512", "", mdn="async")),
]
NUMBERS = itertools.count()

pytestmark = pytest.mark.parametrize(("implementation", "terms"), scaled(SOME_CASES, EVERY_CASE), ids=str)


@pytest.fixture(scope="module")
def peers(tmp_path_factory) -> Iterator[dict[str, Peer]]:
    with ExitStack() as stack:
        yield {
            name: stack.enter_context(running_peer(name, tmp_path_factory.mktemp(name), name.upper()))
            for name in (PYAS2LIB, LIBAS2)
        }


@pytest.fixture(scope="module")
def site(module_clusters, peers: dict[str, Peer]) -> Cluster:
    cluster = module_clusters(scaled(1, 3))
    enable_as2(cluster)
    cluster.run("config", "set", "rules.allowed_hosts", "127.0.0.1")
    for name, peer in peers.items():
        introduce(cluster, name, peer, "--allow-unsigned", "--allow-unencrypted", "--legacy-algorithms")
        cluster.run("connection", "add", name, peer.url, "--as2-partner", name)
        cluster.run(
            "rule",
            "add",
            name,
            "--on",
            "upload",
            "--names",
            f"for-{name}-*",
            "--attempts",
            "1",
            "--do",
            f"push connection={name}",
        )
    return cluster


@pytest.fixture
def peer(peers: dict[str, Peer], implementation: str, terms: Terms) -> Peer:
    peers[implementation].terms = terms
    return peers[implementation]


def node_of(site: Cluster, number: int) -> str:
    return site.names[number % len(site.names)]


def test_we_receive_a_file(site: Cluster, peer: Peer, implementation: str, terms: Terms, tmp_path: Path) -> None:
    number = next(NUMBERS)
    name = f"order {number}.edi"
    content = os.urandom((900, 90_000, 1_200_000, 3)[number % 4]) + b"\r\n\n\r~"
    reply = post(as2_url(site, node_of(site, number)), peer.build(name, content), site.ca)
    assert reply.status == 200, reply.body
    assert bool(reply.body) == (terms.mdn == "sync")
    if terms.mdn == "async":
        wait_for("our MDN", peer.mdns.qsize)
        reply = peer.mdns.get()
    if terms.mdn:
        assert peer.judge(reply) == "processed", reply.body
    if terms.mdn and terms.signed_mdn:
        assert b"; processed\r\n" in verified(mime_of(reply), peer, tmp_path)
    site.sftp(node_of(site, number - 1), f'get "{name}" {tmp_path}/stored\n', user=implementation)
    assert (tmp_path / "stored").read_bytes() == content


def test_we_send_a_file(site: Cluster, peer: Peer, implementation: str, terms: Terms, tmp_path: Path) -> None:
    number = next(NUMBERS)
    content = os.urandom(40_000) + b"\r\n\n\r~"
    (file := tmp_path / f"for-{implementation}-{number}.edi").write_bytes(content)
    site.run("connection", "set", implementation, *options_of(implementation, terms))
    site.sftp(node_of(site, number), f"put {file}\n")

    wait_for("our message", peer.received.qsize)
    received = peer.received.get()
    assert (received.error, received.name, received.content) == ("", file.name, content)
    assert opened_by_openssl(received.message, peer, tmp_path) == content
    if terms.mdn == "async":
        assert post(as2_url(site, node_of(site, number - 1)), received.mdn, site.ca).status == 200

    def ended():
        events = json.loads(site.run("event", "list", "--rule", implementation, "--limit", "1", "-o", "json").stdout)
        return [one for one in events if one["facts"]["name"] == file.name and one["state"] in ("done", "failed")]

    (event,) = wait_for("the end of the delivery", ended)
    assert event["state"] == "done", event["error"]


def options_of(implementation: str, terms: Terms) -> list[str]:
    return [
        "--as2-signing",
        terms.signing or "none",
        "--as2-mdn",
        terms.mdn or "none",
        "--as2-encryption",
        terms.encryption.replace("3des", "3des-cbc") or "none",
        "--as2-compress" if terms.compress else "--no-as2-compress",
        "--as2-signed-mdn" if terms.signed_mdn else "--as2-unsigned-mdn",
        *(["--as2-oaep", "--as2-base64"] if implementation == LIBAS2 else []),
    ]


def cms(data: bytes, *options: str | Path) -> bytes:
    return subprocess.check_output(["openssl", "cms", "-binary", "-crlfeol", *options], input=data)


def mime_of(entity: Entity) -> bytes:
    names = filter(entity.header, ("Content-Type", "Content-Transfer-Encoding"))
    return "".join(f"{name}: {entity.header(name)}\r\n" for name in names).encode() + b"\r\n" + entity.body


def body_of(mime: bytes) -> bytes:
    head, _, body = mime.partition(b"\r\n\r\n")
    return base64.b64decode(body) if b"Encoding: base64" in head else body


def verified(mime: bytes, peer: Peer, folder: Path) -> bytes:
    (ours := folder / "ours.pem").write_text(peer.their_certificate)
    return cms(mime, "-verify", "-nointern", "-certfile", ours, "-CAfile", ours)


def opened_by_openssl(message: Entity, peer: Peer, folder: Path) -> bytes:
    mime = mime_of(message)
    if peer.terms.encryption:
        mime = cms(
            body_of(mime), "-decrypt", "-inform", "DER", "-inkey", peer.key_file, "-recip", peer.certificate_file
        )
    if peer.terms.compress:  # Debian's OpenSSL is built without zlib
        outer, _ = decode(body_of(mime), rfc5652.ContentInfo())
        compressed, _ = decode(outer["content"], rfc3274.CompressedData())
        mime = zlib.decompress(bytes(compressed["encapContentInfo"]["eContent"]))
    return body_of(verified(mime, peer, folder) if peer.terms.signing else mime)
