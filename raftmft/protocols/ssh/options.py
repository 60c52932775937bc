"""What SSH connections are made of: the algorithms of each profile (`config set ssh.algorithms`), and the options.

modern   GCM first, AES-CTR for libssh2 and curl; no chacha20 (slow here, and OpenSSH's clients would prefer it), no
         CBC, no SHA-1. curve25519-sha256 leads, as it does in dropbear's list; the client's order decides in any case,
         so that the post-quantum exchange is used by all who prefer it.
fips     Only what FIPS 140-3 allows, as validated modules have it: no X25519, and no Ed25519 either: FIPS 186-5 has it,
         but clients that run in FIPS mode refuse it.
compat   modern, and SHA-1 where clients from before 2018 know nothing else: weaker. CBC and DSA stay out.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import asyncssh
from asyncssh.kex import get_kex_algs

from raftmft.core.identity.credentials.host_keys import COMPAT, FIPS, MODERN, TYPES
from raftmft.protocols.ssh.channel import WINDOW_BYTES
from raftmft.wire.worker.control import Settings

MAX_PKTSIZE = 261120
KEEPALIVES_MISSED = 3
"""As sshd's ClientAliveCountMax."""

ServerOptions = asyncssh.SSHServerConnectionOptions


@dataclass(frozen=True, slots=True)
class Algorithms:
    """Names as in RFC 4253, the preferred ones first. `signatures`: of host keys and of users' keys."""

    encryption: tuple[str, ...]
    macs: tuple[str, ...]
    kex: tuple[str, ...]
    signatures: tuple[str, ...]


_AES = ("aes128-gcm@openssh.com", "aes256-gcm@openssh.com", "aes128-ctr", "aes192-ctr", "aes256-ctr")
_SHA2 = ("hmac-sha2-256-etm@openssh.com", "hmac-sha2-512-etm@openssh.com", "hmac-sha2-256", "hmac-sha2-512")
_X25519 = ("curve25519-sha256", "curve25519-sha256@libssh.org", "mlkem768x25519-sha256")
# No group18: 54 ms of a processor for whoever connects (CVE-2002-20001).
_NIST = ("ecdh-sha2-nistp256", "ecdh-sha2-nistp384", "ecdh-sha2-nistp521", "diffie-hellman-group16-sha512",
         "diffie-hellman-group14-sha256")
_ED25519 = ("ssh-ed25519", "sk-ssh-ed25519@openssh.com")
_ECDSA_RSA = ("ecdsa-sha2-nistp256", "ecdsa-sha2-nistp384", "ecdsa-sha2-nistp521",
              "sk-ecdsa-sha2-nistp256@openssh.com", "rsa-sha2-256", "rsa-sha2-512")

PROFILES = {
    MODERN: Algorithms(_AES, _SHA2, _X25519 + _NIST, _ED25519 + _ECDSA_RSA),
    FIPS: Algorithms(_AES, _SHA2, _NIST, _ECDSA_RSA),
    COMPAT: Algorithms(_AES, (*_SHA2, "hmac-sha1"), (
        *_X25519, *_NIST, "diffie-hellman-group-exchange-sha256", "diffie-hellman-group14-sha1"),
        (*_ED25519, *_ECDSA_RSA, "ssh-rsa")),
}


def server_options(settings: Settings, banner: str, make_server: Callable[[], asyncssh.SSHServer]) -> ServerOptions:
    """The options of all connections that begin from now on; each has its own time to log in (server.py: Client).

    Raises KeyError for an unknown profile of algorithms, and ValueError for a key that cannot be read.
    """
    algorithms = PROFILES[settings.algorithms]
    # They were checked when they came into the cluster; an RSA key takes a third of a second.
    used, announced = (sorted((asyncssh.import_private_key(key, unsafe_skip_rsa_key_validation=True)
                               for key in keys), key=lambda key: TYPES.index(key.get_algorithm()))
                       for keys in (settings.host_keys, settings.next_host_keys))
    options = ServerOptions(
        server_factory=make_server, server_host_keys=[*used, *announced], send_server_host_keys=True,
        server_version=banner, encryption_algs=algorithms.encryption, mac_algs=algorithms.macs,
        kex_algs=[name for name in algorithms.kex if name.encode() in get_kex_algs()],
        signature_algs=algorithms.signatures, compression_algs=None, login_timeout=0,
        keepalive_interval=settings.keepalive_s, keepalive_count_max=KEEPALIVES_MISSED,
        line_editor=False, encoding=None, window=WINDOW_BYTES,
        max_pktsize=MAX_PKTSIZE, allow_pty=False, agent_forwarding=False, x11_forwarding=False, allow_scp=False,
        gss_host=None, host_based_auth=False, kbdint_auth=True, public_key_auth=True, password_auth=True)
    # asyncssh would use every key that it may tell of, and SHA-1 with RSA keys.
    identity = {key.public_data for key in used}
    for name, pair in list(options.server_host_keys.items()):
        if pair.public_data not in identity or name.decode() not in algorithms.signatures:
            del options.server_host_keys[name]
    for data, pair in list(options.all_server_host_keys.items()):
        if not any(name.decode() in algorithms.signatures for name in pair.host_key_algorithms):
            del options.all_server_host_keys[data]
    return options
