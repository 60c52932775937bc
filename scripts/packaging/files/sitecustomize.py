"""Runs at the start of each Python process of the build: marks the build as in use, and finds the host's CAs."""

import fcntl
import os
import sys

CA_FILES = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu, Arch
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # RHEL, Fedora, Amazon Linux
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",  # SUSE
    "/etc/ssl/cert.pem",
)
CA_DIRECTORIES = ("/etc/pki/tls/certs", "/etc/ssl/certs")


def _mark_in_use() -> None:
    """Keeps a shared lock until the process ends, so that a later build does not remove this one (unpack.py)."""
    try:
        fcntl.flock(os.open(sys.base_prefix, os.O_RDONLY), fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError:
        pass  # a file system without locks, where nothing is removed either


def _use_host_cas() -> None:
    """The bundled OpenSSL has no CAs of its own, and does not know where this distribution keeps them."""
    for variable, paths in (("SSL_CERT_FILE", CA_FILES), ("SSL_CERT_DIR", CA_DIRECTORIES)):
        if variable not in os.environ and (found := next(filter(os.path.exists, paths), None)):
            os.environ[variable] = found


_mark_in_use()
_use_host_cas()
