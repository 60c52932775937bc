"""The only file of a gateway: its own TLS key and certificate, the content of its token, and its cluster's id."""

from __future__ import annotations

import os
import ssl
from dataclasses import field
from pathlib import Path
from typing import Any

from raftmft.cluster.certificates import write_file
from raftmft.cluster.gateway_tls import gateway_context, new_identity
from raftmft.errors import ConfigError
from raftmft.gateway.cluster_choice import ClusterChoice
from raftmft.gateway.settings import FILE_NAME
from raftmft.immutable import immutable
from raftmft.node.host import families, jsonfile
from raftmft.wire.gateway_token import GatewayToken

KIND = "gateway"
FORMAT = 1


@immutable
class Identity:
    """`context` accepts only the members that have the key of the token's certificate."""

    name: str
    secret: bytes = field(repr=False)
    context: ssl.SSLContext
    clusters: ClusterChoice
    certificate: bytes = field(repr=False)
    key: bytes = field(repr=False)


def store(data_dir: Path, token: GatewayToken) -> None:
    """Creates a key for a token. The key stays if the token is the same as before. Raises ConfigError or OSError."""
    path = data_dir / FILE_NAME
    try:
        if jsonfile.read(path, KIND, FORMAT).get("secret") == token.secret.hex():
            return
    except FileNotFoundError, ValueError:
        pass
    if (data_dir / "raftmft.toml").exists():
        raise ConfigError(f"{data_dir} belongs to a member; run the gateway on a host without the cluster's data")
    data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    certificate, key = new_identity("gateway")
    _write(
        path,
        {
            "name": token.name,
            "secret": token.secret.hex(),
            "member_certificate": token.member_certificate.hex(),
            "certificate": certificate.hex(),
            "key": key.decode(),
            "clusters": [],
            "listen": default_listen(data_dir),
        },
    )


def default_listen(data_dir: Path) -> str:
    """Returns the default of --listen, which is chosen with the first token. A file without it means IPv4."""
    try:
        return str(jsonfile.read(data_dir / FILE_NAME, KIND, FORMAT).get("listen", families.ANY_IPV4))
    except OSError, ValueError:
        return families.default_listen()


def _write(path: Path, table: dict[str, Any]) -> None:
    """Keeps the file's owner, so that the service can still read it after root has run the gateway."""
    before = path.stat() if path.exists() else None
    write_file(path, jsonfile.render(KIND, FORMAT, table))
    if before is not None and os.geteuid() == 0 and before.st_uid != 0:
        os.chown(path, before.st_uid, before.st_gid, follow_symlinks=False)


def load(data_dir: Path) -> Identity:
    """Raises ConfigError or OSError."""
    path = data_dir / FILE_NAME
    try:
        table = jsonfile.read(path, KIND, FORMAT)
        certificate = bytes.fromhex(table["certificate"])
        key = table["key"].encode()
        context = gateway_context(certificate, key, bytes.fromhex(table["member_certificate"]))
        clusters = ClusterChoice(table["clusters"], lambda known: _write(path, {**table, "clusters": known}))
        return Identity(str(table["name"]), bytes.fromhex(table["secret"]), context, clusters, certificate, key)
    except FileNotFoundError:
        raise ConfigError(
            f"{data_dir} has no enrolled gateway; run 'raftmft gateway add NAME --address HOST' on a "
            "member, and give its token with --token"
        ) from None
    except AttributeError, KeyError, TypeError, ValueError, ssl.SSLError:
        raise ConfigError(
            f"{path} is damaged; run 'raftmft gateway token NAME' on a member, and give the new token with --token"
        ) from None
