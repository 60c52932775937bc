"""What the SFTP client accepts of a server's groups, host keys and signatures, and what it says if it does not."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import asyncssh
import pytest
from asyncssh import kex_dh
from asyncssh.constants import MSG_GLOBAL_REQUEST
from asyncssh.packet import Boolean, String

from raftmft.outbound.push_link import CredentialsRefused, ServerError
from raftmft.outbound.remote.sftp import NAMES
from raftmft.outbound.sftp.link import Login
from raftmft.outbound.sftp.login import OptionNames, UnknownHostKey, log_in
from raftmft.outbound.sftp.tolerance import start_sftp

pytestmark = pytest.mark.slow

HOST = "127.0.0.1"
HOST_KEY = asyncssh.generate_private_key("ssh-ed25519")
RSA_KEY = asyncssh.generate_private_key("ssh-rsa")
EXCHANGE = "diffie-hellman-group-exchange-sha256"
ADVICE = "ask its operator for a group of 2048 bits or more"
OPTION = "give the connection --legacy-algorithms"


class Partner(asyncssh.SSHServer):
    """An SFTP server that accepts RSA_KEY. `options` are those of asyncssh.listen."""

    def __init__(self) -> None:
        self.options: dict[str, Any] = {}
        self.connection: Any = None
        self.after_login: Callable[[Any], None] = lambda connection: None

    def connection_made(self, conn: Any) -> None:
        self.connection = conn

    def visit(self, names: OptionNames = NAMES, **changes: Any) -> None:
        """Logs in with these changes to the Login, and sends a request."""
        asyncio.run(asyncio.wait_for(self._visit(names, changes), 60))

    async def _visit(self, names: OptionNames, changes: dict[str, Any]) -> None:
        async with asyncssh.listen(
            HOST,
            0,
            server_factory=lambda: self,
            server_host_keys=[HOST_KEY],
            authorized_client_keys=asyncssh.import_authorized_keys(public_line(RSA_KEY)),
            gss_host=None,
            sftp_factory=True,
            **self.options,
        ) as server:
            login = Login(
                addresses=[HOST],
                port=server.get_port(),
                pins=[HOST_KEY.get_fingerprint()],
                user="acme",
                password="",
                key=RSA_KEY.export_private_key().decode(),
                passphrase="",
                ssh_rsa=False,
            )
            async with await log_in(replace(login, **changes), names) as connection:
                sftp = await start_sftp(connection)
                self.after_login(self.connection)
                await sftp.realpath(".")


def public_line(key: asyncssh.SSHKey) -> str:
    return key.export_public_key().decode().strip()


def refusal(partner: Partner, names: OptionNames = NAMES, **changes: Any) -> str:
    with pytest.raises(ServerError) as error:
        partner.visit(names, **changes)
    return str(error.value)


@pytest.fixture
def partner() -> Partner:
    return Partner()


@pytest.fixture
def weak_partner(partner: Partner, monkeypatch: pytest.MonkeyPatch) -> Partner:
    """Sends a group of 1024 bits, whatever size is requested."""
    monkeypatch.setattr(kex_dh, "_dh_gex_groups", [(2048, kex_dh._group1_g, kex_dh._group1_p)])
    partner.options["kex_algs"] = [EXCHANGE]
    return partner


def test_a_group_of_2048_bits_needs_no_option(partner: Partner) -> None:
    partner.options["kex_algs"] = [EXCHANGE]
    partner.visit()


def test_a_group_of_1024_bits_needs_legacy_algorithms(weak_partner: Partner) -> None:
    text = f"the server's Diffie-Hellman group has only 1024 bits; {ADVICE}, or {OPTION} to accept it"
    assert refusal(weak_partner) == text
    weak_partner.visit(legacy_algorithms=True)
    assert refusal(weak_partner, ssh_rsa=True) == text


def test_the_option_is_not_named_to_a_caller_without_it(weak_partner: Partner) -> None:
    assert refusal(weak_partner, replace(NAMES, allow_legacy="")).endswith(f"1024 bits; {ADVICE}")


@pytest.mark.parametrize("legacy", [False, True])
def test_a_smaller_group_is_never_accepted(
    weak_partner: Partner, monkeypatch: pytest.MonkeyPatch, legacy: bool
) -> None:
    monkeypatch.setattr(kex_dh, "_dh_gex_groups", [(2048, 2, (1 << 1023) - 361)])
    assert refusal(weak_partner, legacy_algorithms=legacy).endswith(f"has only 1023 bits; {ADVICE}")


def test_a_server_that_refuses_to_send_a_large_group_needs_legacy_algorithms(
    weak_partner: Partner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kex_dh, "_dh_gex_groups", [(1024, kex_dh._group1_g, kex_dh._group1_p)])
    text = f"the server sent no Diffie-Hellman group of at least 2048 bits; {ADVICE}, or {OPTION}"
    assert refusal(weak_partner) == text
    weak_partner.visit(legacy_algorithms=True)


def test_a_fixed_group_is_used_instead_of_a_weak_one(weak_partner: Partner) -> None:
    weak_partner.options["kex_algs"].append("diffie-hellman-group14-sha256")
    weak_partner.visit()


def test_a_pinned_public_key_does_not_hide_host_keys_of_other_types(partner: Partner) -> None:
    partner.visit(pins=[public_line(HOST_KEY)])
    partner.visit(pins=[public_line(RSA_KEY), HOST_KEY.get_fingerprint()])
    for pinned in (RSA_KEY, asyncssh.generate_private_key("ssh-ed25519")):
        with pytest.raises(UnknownHostKey) as error:
            partner.visit(pins=[public_line(pinned)])
        assert error.value.fingerprint == HOST_KEY.get_fingerprint()


@pytest.mark.parametrize("announces_algorithms", [True, False])
def test_the_login_signs_with_sha1_only_if_that_is_allowed(
    partner: Partner, monkeypatch: pytest.MonkeyPatch, announces_algorithms: bool
) -> None:
    if not announces_algorithms:
        monkeypatch.setattr(asyncssh.SSHServerConnection, "_send_ext_info", lambda connection: None)
    partner.options["pubkey_signature_algs"] = ["ssh-rsa"]
    with pytest.raises(CredentialsRefused, match="--ssh-rsa if it accepts only SHA-1 signatures"):
        partner.visit()
    partner.options["max_auth_tries"] = 1
    partner.visit(ssh_rsa=True)


def test_a_server_may_send_other_packets_during_a_key_exchange(partner: Partner) -> None:
    def rekey(connection: Any) -> None:
        connection._send_kexinit()
        connection._kexinit_sent = True
        connection._send_packet(MSG_GLOBAL_REQUEST, (String("keepalive@openssh.com"), Boolean(False)))

    partner.after_login = rekey
    partner.visit()
