"""Checks a host's ports, limits and paths before a member is created, and manages the process's capabilities."""

from __future__ import annotations

import ctypes
import resource
import socket
from contextlib import ExitStack

from raftmft.cluster.listener import open_port
from raftmft.errors import ConfigError
from raftmft.node.host import families
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.node.host.sockets import MAX_SOCKET_PATH_BYTES
from raftmft.text.addresses import address_text

LEAST_FILES = 256
_PR_CAP_AMBIENT = 47
_PR_CAP_AMBIENT_RAISE = 2
_PR_CAP_AMBIENT_CLEAR_ALL = 4
_CAP_NET_BIND_SERVICE = 10


def check_host(settings: Settings, data_dir: DataDir) -> None:
    """Raises ConfigError unless a node with these settings could run on this host now."""
    raise_file_limit()
    if len(bytes(data_dir.admin_socket)) > MAX_SOCKET_PATH_BYTES:
        raise ConfigError(f"the path {data_dir.path} is too long for the admin socket; use a shorter data directory")
    with ExitStack() as opened:  # Keeps all ports open together, to detect a port that is used twice.
        for what, host, port, kind in (
            ("sftp-port", settings.listen, settings.sftp_port, socket.SOCK_STREAM),
            ("peer-port", settings.listen, settings.peer_port, socket.SOCK_STREAM),
            ("admin-port", settings.admin_listen, settings.admin_port, socket.SOCK_STREAM),
            ("https-port", settings.listen, settings.https_port, socket.SOCK_STREAM),
            ("ftp-port", settings.listen, settings.ftp_port, socket.SOCK_STREAM),
            ("ftp-implicit-port", settings.listen, settings.ftp_implicit_port, socket.SOCK_STREAM),
            ("gossip-port", settings.listen, settings.gossip_port, socket.SOCK_DGRAM),
        ):
            if not port:
                continue
            try:
                opened.enter_context(open_port(host, port, kind))
            except OSError as error:
                protocol = " (UDP)" if kind == socket.SOCK_DGRAM else ""
                advice = f"give another --{what} or --listen, or stop the program that uses the port"
                if families.is_address_error(error):
                    setting = "admin_listen in raftmft.toml" if what == "admin-port" else "--listen"
                    advice = f"set {setting} to an address of this host"
                raise ConfigError(
                    f"{address_text(host, port)}{protocol} cannot be opened: {error.strerror}; {advice}"
                ) from None


def raise_file_limit() -> None:
    """Raises the soft limit on open files to the hard limit. Raises ConfigError if that is too low."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < LEAST_FILES:
        raise ConfigError(
            f"at most {hard} open files are allowed; raise the limit to {LEAST_FILES} or more (ulimit -n, "
            f"or LimitNOFILE= in the unit)"
        )
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def keep_capabilities() -> None:
    """Keeps child processes from inheriting ambient capabilities, because workers handle unauthenticated clients.

    The node may have one for opening ports below 1024 (AmbientCapabilities= in a systemd unit).
    """
    # See capabilities(7). The call fails on kernels without ambient capabilities, which have none to inherit.
    ctypes.CDLL(None).prctl(_PR_CAP_AMBIENT, _PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)


def pass_on_capabilities() -> None:
    """Reverts `keep_capabilities` before the node re-executes itself. Has no effect without the capability."""
    ctypes.CDLL(None).prctl(_PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE, _CAP_NET_BIND_SERVICE, 0, 0)
