"""What was found in SSH and in asyncssh so far, tried on the worker: one attack for each advisory.

CVE-2023-48795 (Terrapin), CVE-2023-46445 and -46446 (messages injected before the keys are in use), CVE-2018-7749
(requests without a login), CVE-2026-54591 (scp leaves its directory), GHSA-qr67-gv47-xwwh (a user name that is a path),
CVE-2002-20001 (D(HE)at: key exchanges that are dear to the server alone).
"""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path
from typing import Any

import asyncssh
import pytest
from asyncssh.constants import (
    MSG_CHANNEL_OPEN,
    MSG_EXT_INFO,
    MSG_IGNORE,
    MSG_NEWKEYS,
    MSG_SERVICE_REQUEST,
    MSG_USERAUTH_REQUEST,
)
from asyncssh.packet import Boolean, String, UInt32

from tests.support.worker.fake_node import FakeNode
from tests.support.worker.handshakes import is_refused, offer, sending

pytestmark = pytest.mark.slow

STRICT = b"kex-strict-s-v00@openssh.com"
CTR = {"encryption_algs": ["aes128-ctr"], "mac_algs": ["hmac-sha2-256-etm@openssh.com"]}
"""Packet numbers are part of these MACs, and of nothing in AES-GCM."""
PASSWORD = (String("anna"), String("ssh-connection"), String("password"), Boolean(False), String("anna-secret"))


def test_terrapin_strict_key_exchange_is_offered_and_vulnerable_ciphers_are_not(node: FakeNode) -> None:
    kex, _, *others = offer(node.port)
    assert STRICT in kex
    assert not [name for names in others for name in names if b"chacha20" in name or b"-cbc" in name]


def test_terrapin_an_ignored_message_before_the_keys_ends_the_connection(node: FakeNode) -> None:
    def inject(conn: Any) -> None:
        conn.send_packet(MSG_IGNORE, String(b""))

    is_refused(
        node,
        "Strict key exchange violation: unexpected packet type 2 received",
        sending(MSG_NEWKEYS, inject, strict=True),
    )


def test_terrapin_packet_counts_restart_with_the_keys(node: FakeNode) -> None:
    async def main() -> None:
        connection = await node.connect(**CTR)
        assert connection._strict_kex
        connection.close()

    asyncio.run(main())

    def counts_on(conn: Any) -> None:
        conn._send_seq += 3  # as many as were sent before: what a client does that never reset it

    is_refused(node, "MAC verification failed", sending(MSG_SERVICE_REQUEST, counts_on, strict=True), **CTR)


@pytest.mark.parametrize("strict", [True, False])
def test_cve_2023_46445_extensions_are_not_taken_before_the_keys(node: FakeNode, strict: bool) -> None:
    def inject(conn: Any) -> None:
        conn.send_packet(MSG_EXT_INFO, UInt32(1), String("server-sig-algs"), String("ssh-rsa"))

    is_refused(
        node,
        f"Unexpected packet type {MSG_EXT_INFO} received during key exchange",
        sending(MSG_NEWKEYS, inject, strict=strict),
    )


@pytest.mark.parametrize("strict", [True, False])
def test_cve_2023_46446_nobody_is_logged_in_before_the_keys(node: FakeNode, strict: bool) -> None:
    def inject(conn: Any) -> None:
        conn._kex_complete = True  # or the client would keep it back
        conn.send_packet(MSG_USERAUTH_REQUEST, *PASSWORD)

    is_refused(
        node,
        f"Unexpected packet type {MSG_USERAUTH_REQUEST} received during key exchange",
        sending(MSG_NEWKEYS, inject, strict=strict),
    )


def test_cve_2002_20001_no_key_exchange_costs_the_server_much_more_than_the_client(node: FakeNode) -> None:
    """Over 4096 bits a stranger's 30 connections a second would take more than a processor."""
    kex, *_ = offer(node.port)
    assert not [name for name in kex if b"group-exchange" in name or b"group17" in name or b"group18" in name]


def test_cve_2018_7749_no_channel_without_a_login(node: FakeNode) -> None:
    def inject(conn: Any) -> None:
        conn._auth_complete = True  # or the client would keep it back
        conn.send_packet(MSG_CHANNEL_OPEN, String("session"), UInt32(0), UInt32(1 << 20), UInt32(32768))
        conn._auth_complete = False

    is_refused(
        node, "Invalid request before authentication was complete", sending(MSG_USERAUTH_REQUEST, inject, strict=True)
    )


def test_cve_2026_54591_scp_stays_in_the_home(node: FakeNode) -> None:
    done = subprocess.run(
        [
            "scp",
            "-O",
            "-P",
            str(node.port),
            "-F",
            "/dev/null",
            "-i",
            str(node.key_file),
            "-o",
            "BatchMode=yes",
            "-o",
            f"UserKnownHostsFile={node.known_hosts}",
            "/etc/hostname",
            "anna@127.0.0.1:../../climbed",
        ],
        capture_output=True,
        timeout=60,
    )
    assert done.returncode == 0, done.stderr
    assert node.content("climbed") == Path("/etc/hostname").read_bytes()

    async def main() -> None:
        async with await node.connect() as connection:
            for name in (b"../fell", b"/fell", b".."):
                async with connection.create_process("scp -t .", encoding=None) as process:
                    assert await process.stdout.readexactly(1) == b"\0"
                    process.stdin.write(b"C0644 1 %s\n" % name)
                    assert await process.stdout.readexactly(1) in (b"\1", b"\2"), name

    asyncio.run(main())
    assert not node.has("fell")


def test_ghsa_qr67_a_user_name_is_not_treated_as_a_path(node: FakeNode) -> None:
    async def main() -> None:
        for name in ("../anna", "./anna", "anna/"):
            with pytest.raises(asyncssh.PermissionDenied):
                await node.connect(username=name)

    asyncio.run(main())
