"""The options of SSH connections, and the algorithms of each profile (`config set ssh.algorithms`).

- modern: AES-GCM, then AES-CTR for libssh2 and curl. It omits CBC, SHA-1 and chacha20, which is slow here and which
  OpenSSH's clients would prefer. curve25519-sha256 comes first, as in Dropbear's list. The client's order decides, so
  every client that prefers the post-quantum key exchange gets it. UMAC-128 is offered if the system has the Nettle
  library. UMAC-64 is omitted because of its short tag.
- fips: only what FIPS 140-3 allows and validated modules implement. It omits X25519, and also Ed25519, which FIPS 186-5
  includes but clients in FIPS mode refuse.
- compat: modern plus SHA-1, for clients from before 2018 that support nothing else. It is weaker, but still omits CBC
  and DSA.
"""

from __future__ import annotations

from collections.abc import Callable

import asyncssh
from asyncssh.kex import get_kex_algs
from asyncssh.mac import get_mac_algs

from raftmft.core.identity.credentials.host_keys import COMPAT, FIPS, MODERN, TYPES
from raftmft.immutable import immutable
from raftmft.protocols.ssh import umac
from raftmft.protocols.ssh.channel import WINDOW_BYTES
from raftmft.wire.worker.control import Settings

MAX_PKTSIZE = 261120
KEEPALIVES_MISSED = 3
"""The same as sshd's ClientAliveCountMax."""

ServerOptions = asyncssh.SSHServerConnectionOptions


@immutable
class Algorithms:
    """Algorithm names as in RFC 4253, in order of preference. `signatures` applies to host keys and user keys."""

    encryption: tuple[str, ...]
    macs: tuple[str, ...]
    kex: tuple[str, ...]
    signatures: tuple[str, ...]


_AES = ("aes128-gcm@openssh.com", "aes256-gcm@openssh.com", "aes128-ctr", "aes192-ctr", "aes256-ctr")
_SHA2 = ("hmac-sha2-256-etm@openssh.com", "hmac-sha2-512-etm@openssh.com", "hmac-sha2-256", "hmac-sha2-512")
_UMAC = (umac.NAME,) if umac.IS_AVAILABLE and umac.NAME.encode() in get_mac_algs() else ()
_X25519 = ("curve25519-sha256", "curve25519-sha256@libssh.org", "mlkem768x25519-sha256")
# group18 is omitted because any unauthenticated client could use 54 ms of CPU time with it (CVE-2002-20001).
_NIST = (
    "ecdh-sha2-nistp256",
    "ecdh-sha2-nistp384",
    "ecdh-sha2-nistp521",
    "diffie-hellman-group16-sha512",
    "diffie-hellman-group14-sha256",
)
_ED25519 = ("ssh-ed25519", "sk-ssh-ed25519@openssh.com")
_ECDSA_RSA = (
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    "sk-ecdsa-sha2-nistp256@openssh.com",
    "rsa-sha2-256",
    "rsa-sha2-512",
)

PROFILES = {
    MODERN: Algorithms(_AES, _SHA2 + _UMAC, _X25519 + _NIST, _ED25519 + _ECDSA_RSA),
    FIPS: Algorithms(_AES, _SHA2, _NIST, _ECDSA_RSA),
    COMPAT: Algorithms(
        _AES,
        (*_SHA2, *_UMAC, "hmac-sha1"),
        (*_X25519, *_NIST, "diffie-hellman-group-exchange-sha256", "diffie-hellman-group14-sha1"),
        (*_ED25519, *_ECDSA_RSA, "ssh-rsa"),
    ),
}


def server_options(settings: Settings, banner: str, make_server: Callable[[], asyncssh.SSHServer]) -> ServerOptions:
    """Returns the options for new connections. The login timeout is set per connection, from `AcceptedClient.limit_s`.

    Raises KeyError for an unknown algorithm profile, and ValueError for a key that cannot be read.
    """
    algorithms = PROFILES[settings.algorithms]
    # The keys were validated when they were added to the cluster. Validating an RSA key takes a third of a second.
    used, announced = (
        sorted(
            (asyncssh.import_private_key(key, unsafe_skip_rsa_key_validation=True) for key in keys),
            key=lambda key: TYPES.index(key.get_algorithm()),
        )
        for keys in (settings.host_keys, settings.next_host_keys)
    )
    options = ServerOptions(
        server_factory=make_server,
        server_host_keys=[*used, *announced],
        send_server_host_keys=True,
        server_version=banner,
        encryption_algs=algorithms.encryption,
        mac_algs=algorithms.macs,
        kex_algs=[name for name in algorithms.kex if name.encode() in get_kex_algs()],
        server_host_key_algs=algorithms.signatures,
        pubkey_signature_algs=algorithms.signatures,
        compression_algs=None,
        login_timeout=0,
        # The node limits the connections that have not logged in, and server.py limits attempts and channels.
        max_startups=None,
        max_auth_tries=None,
        max_sessions=None,
        keepalive_interval=settings.keepalive_s,
        keepalive_count_max=KEEPALIVES_MISSED,
        line_editor=False,
        encoding=None,
        window=WINDOW_BYTES,
        max_pktsize=MAX_PKTSIZE,
        allow_pty=False,
        agent_forwarding=False,
        x11_forwarding=False,
        allow_scp=False,
        gss_host=None,
        host_based_auth=False,
        kbdint_auth=True,
        public_key_auth=True,
        password_auth=True,
    )
    # asyncssh would also use the keys that are only announced.
    identity = {key.public_data for key in used}
    for name, pair in list(options.server_host_keys.items()):
        if pair.public_data not in identity:
            del options.server_host_keys[name]
    return options
