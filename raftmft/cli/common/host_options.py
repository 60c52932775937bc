"""The options of `init`, `join` and `restore`: a member's data directory, name and addresses."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from raftmft.cli.common.container import container_of
from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.errors import ConfigError
from raftmft.node.host import families
from raftmft.node.host.settings import FILE_NAME, Settings, load, parse, render
from raftmft.text.addresses import host_of, is_ipv6, without_brackets
from raftmft.text.display import clipped
from raftmft.text.passive import DEFAULT_PORTS

PORT = click.IntRange(1, 65535)
_SETTINGS = (
    "name",
    "advertise",
    "zone",
    "listen",
    "sftp_port",
    "https_port",
    "ftp_port",
    "ftp_implicit_port",
    "ftp_passive_ports",
    "ftp_advertise",
    "peer_port",
    "gossip_port",
    "admin_port",
    "wrap_secret",
)


def host_options[F: Callable[..., Any]](command: F) -> F:
    """Adds the options to a command, which gets `data_dir: Path` and `settings: Settings`.

    If the command's `replace` option is set, the data directory's settings are kept, except for the given options.
    In a container without --advertise, a command that has this option gets them from the environment instead.
    """

    @click.option(
        "--data-dir",
        envvar="RAFTMFT_DATA_DIR",
        required=True,
        type=click.Path(readable=False),
        help="The data directory for this member. It must be empty or not exist yet.  [env: RAFTMFT_DATA_DIR]",
    )
    @click.option("--name", help="The member's name.  [default: the advertised host]")
    @click.option(
        "--advertise",
        metavar="HOST",
        help="The IP address or DNS name at which other members reach this host.  [required]",
    )
    @click.option(
        "--zone", default="", help="The rack or site of this host. Copies are placed in different zones where possible."
    )
    @click.option("--listen", metavar="ADDR", help="The address to listen on.  [default: all addresses, 0.0.0.0 or ::]")
    @click.option("--sftp-port", type=PORT, default=2222, show_default=True, help="TCP port for SFTP clients.")
    @click.option(
        "--https-port",
        type=click.IntRange(0, 65535),
        default=0,
        help="TCP port for the web client, links and the file API.  [default: off]",
    )
    @click.option(
        "--ftp-port",
        type=click.IntRange(0, 65535),
        default=0,
        help="TCP port for FTPS with explicit TLS, usually 21.  [default: off]",
    )
    @click.option(
        "--ftp-implicit-port",
        type=click.IntRange(0, 65535),
        default=0,
        help="TCP port for FTPS with implicit TLS, usually 990.  [default: off]",
    )
    @click.option(
        "--ftp-passive-ports",
        metavar="LOW-HIGH",
        default=DEFAULT_PORTS,
        show_default=True,
        help="TCP ports for FTP's data connections.",
    )
    @click.option(
        "--ftp-advertise",
        metavar="[NETWORK=]HOST",
        multiple=True,
        help="The IPv4 address or DNS name for FTP's data connections, such as that of a NAT gateway. Repeat "
        "it for different client networks.  [default: the address that the client has dialed]",
    )
    @click.option(
        "--peer-port", type=PORT, default=7400, show_default=True, help="TCP port for traffic between members."
    )
    @click.option(
        "--gossip-port",
        type=PORT,
        default=7400,
        show_default=True,
        help="UDP port for failure detection between members.",
    )
    @click.option(
        "--admin-port",
        type=PORT,
        default=7480,
        show_default=True,
        help="TCP port for the admin API and control panel, bound to loopback.",
    )
    @click.option(
        "--wrap-secret",
        metavar="SOURCE",
        default="",
        help="Encrypt this host's keys with the secret from credential:NAME (systemd), file:/PATH or "
        "'program:/PATH ARGUMENTS'.  [default: not encrypted]",
    )
    @functools.wraps(command)
    def wrapped(data_dir: str, **rest: Any) -> Any:
        options = {name: rest.pop(name) for name in _SETTINGS}
        options["ftp_advertise"] = ", ".join(options["ftp_advertise"])
        has_address = options["advertise"] is not None
        if not has_address and "replace" in rest and (container := container_of(Path(data_dir))):
            settings = container.settings
            if options["wrap_secret"] not in ("", settings.wrap_secret):
                raise click.UsageError("in a container, set RAFTMFT_SET_WRAP_SECRET instead of --wrap-secret.")
        elif rest.get("replace") and (stored := _stored(Path(data_dir), is_optional=has_address)):
            settings = _updated(stored, options)
        elif has_address:
            settings = host_settings(**options)
        else:
            raise click.UsageError("Missing option '--advertise'.")
        if settings.wrap_secret:
            from raftmft.node.host.datadir import DataDir
            from raftmft.node.keys.unlocking import unlock_new

            unlock_new(DataDir(data_dir), settings)
        return command(data_dir=Path(data_dir).absolute(), settings=settings, **rest)

    return wrapped  # type: ignore[return-value]


def _stored(data_dir: Path, *, is_optional: bool) -> Settings | None:
    """Returns the directory's settings, if it has any. Damaged ones raise ConfigError unless they are optional."""
    try:
        return load(data_dir) if os.path.exists(data_dir / FILE_NAME) else None
    except ConfigError as error:
        if not is_optional:
            raise
        click.echo(f"Warning: {error}; using only the given options", err=True)
        return None


def _updated(stored: Settings, options: dict[str, Any]) -> Settings:
    """Returns the stored settings with those options that the user has given."""
    source_of = click.get_current_context().get_parameter_source
    given = {name: value for name, value in options.items() if source_of(name) is not ParameterSource.DEFAULT}
    if "advertise" in given:
        host = host_of(given["advertise"])
        if stored.listen == stored.advertise:
            given.setdefault("listen", host)
        elif stored.listen == families.ANY_IPV4 and (host != stored.advertise or is_ipv6(host)):
            given.setdefault("listen", None)
        if stored.admin_listen == families.LOOPBACK_IPV4:
            given["admin_listen"] = families.loopback()
    return host_settings(**asdict(stored) | given) if given else stored


def host_settings(
    name: str | None,
    advertise: str,
    listen: str | None,
    *,
    sftp_port: int,
    peer_port: int,
    gossip_port: int,
    admin_port: int,
    **others: Any,
) -> Settings:
    """Returns the settings for these options. `others` are further fields of Settings. Raises ConfigError."""
    host = host_of(advertise)
    name = name if name is not None else "ip6-" + host.replace(":", "-") if is_ipv6(host) else host
    if user_name_problem(name):
        raise ConfigError(f"--name {clipped(name, 64)!r} is not valid: give {NAME_RULE}")
    others.setdefault("admin_listen", families.loopback())
    settings = Settings(
        name,
        host,
        without_brackets(listen or "") or _default_listen(host),
        sftp_port,
        peer_port,
        gossip_port,
        admin_port=admin_port,
        **others,
    )
    return parse(render(settings), "these options")


def _default_listen(advertise: str) -> str:
    listen = families.default_listen(advertise, resolves=True)
    if listen == families.ANY_IPV6 and families.own_versions() == {4, 6}:
        click.echo(
            f"Note: {advertise} needs IPv6, so the node will listen on both IPv6 and IPv4; check that the "
            "firewall covers both",
            err=True,
        )
    return listen
