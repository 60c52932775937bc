"""Opens a node's listening sockets before anything else starts, so that a port conflict changes nothing."""

from __future__ import annotations

import os
import socket
from pathlib import Path

from raftmft.cluster.listener import BACKLOG, open_port
from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.node.host import families
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.text.addresses import address_text

MAX_SOCKET_PATH_BYTES = 107
FIRST_UNPRIVILEGED_PORT = 1024


@immutable
class Listeners:
    """A node's sockets. Those for clients are only bound until `listen_for_clients` is called."""

    sftp: socket.socket
    peer: socket.socket
    admin: socket.socket
    admin_unix: socket.socket
    https: socket.socket | None = None
    ftp: socket.socket | None = None
    ftp_implicit: socket.socket | None = None

    def listen_for_clients(self) -> None:
        """Lets clients connect. Raises ConfigError if another program has begun to listen on a port meanwhile."""
        for listener in filter(None, (self.sftp, self.https, self.ftp, self.ftp_implicit)):
            try:
                listener.listen(BACKLOG)
            except OSError as error:
                raise ConfigError(
                    f"port {listener.getsockname()[1]} cannot be opened: {error.strerror}; stop the "
                    "program that uses it"
                ) from None

    def close(self) -> None:
        """Closes all sockets. It may be called more than once."""
        for listener in filter(
            None, (self.sftp, self.peer, self.admin, self.admin_unix, self.https, self.ftp, self.ftp_implicit)
        ):
            listener.close()


def open_listeners(settings: Settings, data_dir: DataDir) -> Listeners:
    """Opens all listening sockets. Raises a ConfigError that names the setting and the port."""

    def tcp(setting: str, host: str, port: int, listens: bool = False) -> socket.socket:
        try:
            return open_port(host, port, listens=listens)
        except OSError as error:
            if families.is_address_error(error):
                key = "admin_listen" if setting == "admin_port" else "listen"
                raise ConfigError(
                    f"{setting} {address_text(host, port)} cannot be opened: {error.strerror}; set {key} "
                    f"in {data_dir.path}/raftmft.toml to an address of this host"
                ) from None
            raise ConfigError(
                f"{setting} {address_text(host, port)} cannot be opened: {error.strerror}; choose "
                f"another port in {data_dir.path}/raftmft.toml, or "
                f"{privilege_advice(error, port) or 'stop the program that uses it'}"
            ) from None

    optional = [
        tcp(key, settings.listen, settings.tcp_ports[key]) if key in settings.tcp_ports else None
        for key in ("https_port", "ftp_port", "ftp_implicit_port")
    ]
    return Listeners(
        tcp("sftp_port", settings.listen, settings.sftp_port),
        tcp("peer_port", settings.listen, settings.peer_port, listens=True),
        tcp("admin_port", settings.admin_listen, settings.admin_port, listens=True),
        listen_unix(data_dir.admin_socket),
        *optional,
    )


def privilege_advice(error: OSError, port: int) -> str:
    """Returns how to get permission for a port below 1024 if that is the cause of the error, or else ""."""
    if isinstance(error, PermissionError) and port < FIRST_UNPRIVILEGED_PORT:
        return "run the node with the capability CAP_NET_BIND_SERVICE, as its systemd unit does"
    return ""


def listen_unix(path: Path) -> socket.socket:
    """Returns a listening Unix socket with mode 0600, replacing one from an earlier run. Raises ConfigError."""
    if len(os.fsencode(path)) > MAX_SOCKET_PATH_BYTES:
        raise ConfigError(
            f"{path} is too long for a Unix socket ({MAX_SOCKET_PATH_BYTES} bytes); use a shorter data directory"
        )
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    before = os.umask(0o177)
    try:
        listener.bind(str(path))
    except OSError as error:
        listener.close()
        raise ConfigError(f"{path} cannot be created: {error.strerror}") from None
    finally:
        os.umask(before)
    listener.listen(64)
    return listener
