"""raftmft gateway run, and raftmft gateway install. Both work on the gateway's own host, without a node."""

from __future__ import annotations

import logging
from dataclasses import fields
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from raftmft.cli.common.inputs import combined, read_text
from raftmft.cli.common.output import output_option, say
from raftmft.gateway.settings import GatewaySettings, option_of
from raftmft.logs.lines import LineFormatter, log_what_nobody_catches

if TYPE_CHECKING:
    from raftmft.gateway.identity import Identity

DATA_DIR = "/var/lib/raftmft-gateway"
_DEFAULTS = GatewaySettings()
_PORT = click.IntRange(0, 65535)


def _setting(name: str, text: str, **options: Any) -> Any:
    default = getattr(_DEFAULTS, name)
    return click.option(option_of(name), default=default, show_default=bool(default), help=text, **options)


_options = combined(
    click.option("--token", envvar="RAFTMFT_GATEWAY_TOKEN",
                 help="The token from 'raftmft gateway add'. Only the first start needs it.  [env: "
                      "RAFTMFT_GATEWAY_TOKEN]"),
    click.option("--token-file", metavar="FILE", help="Read the token from this file, or from standard input with -."),
    click.option("--data-dir", default=DATA_DIR, show_default=True, type=click.Path(resolve_path=True, path_type=Path),
                 help="The directory for the gateway's own key."),
    _setting("listen", "The address of the ports for clients. Use :: for IPv6 and IPv4.", metavar="ADDR"),
    _setting("sftp_port", "TCP port for SFTP and scp clients. With 0, it is off.", type=_PORT),
    _setting("https_port", "TCP port for the web client, links and the file API.  [default: off]", type=_PORT),
    _setting("ftp_port", "TCP port for FTPS with explicit TLS, usually 21.  [default: off]", type=_PORT),
    _setting("ftp_implicit_port", "TCP port for FTPS with implicit TLS, usually 990.  [default: off]", type=_PORT),
    _setting("ftp_passive_ports", "TCP ports for FTP's data connections.", metavar="LOW-HIGH"),
    _setting("ftp_advertise", "The IPv4 address or DNS name for FTP's data connections behind NAT, or a list as in the "
                              "setting ftp_advertise.  [default: the address that the client has dialed]",
             metavar="HOST"),
    _setting("member_listen", "The address of the port that members dial.  [default: that of --listen]",
             metavar="ADDR"),
    _setting("member_port", "TCP port that members dial.", type=click.IntRange(1, 65535)),
    _setting("max_connections", "The most connections of clients. One address may have a quarter of them.",
             type=click.IntRange(1, 1_000_000)),
    _setting("drain_timeout", "How long connections get to finish after SIGTERM, in seconds.",
             type=click.IntRange(0, 3600)),
    click.option("--log-format", type=click.Choice(["text", "json"]), default="text", show_default=True,
                 help="Whether each log line is plain text or a JSON object."))


@click.command(epilog="Example: raftmft gateway run --token-file token.txt --sftp-port 22 --https-port 443")
@_options
def run(token: str | None, token_file: str | None, data_dir: Path, log_format: str, **options: Any) -> None:
    """Run this host's gateway in the foreground.

    A port for clients accepts connections only while a connected member serves its protocol. SIGTERM or SIGINT stops
    the gateway gracefully, and a second signal stops it immediately.
    """
    from raftmft.gateway import main

    settings = GatewaySettings(**options)
    identity = _identity(token, token_file, data_dir)
    handler = logging.StreamHandler()
    handler.setFormatter(LineFormatter("gateway", as_json=log_format == "json"))
    logging.basicConfig(level=logging.INFO, handlers=[handler], force=True)
    log_what_nobody_catches()
    main.run(settings, identity)


@click.command(epilog="Example: raftmft gateway install --token-file token.txt --sftp-port 22 --https-port 443")
@_options
@click.option("--print", "only_print", is_flag=True, help="Print the service unit without installing anything.")
@output_option
def install(token: str | None, token_file: str | None, data_dir: Path, log_format: str, only_print: bool, output: str,
            **options: Any) -> None:
    """Set up this host's gateway as a systemd service.

    Stores the token, and writes a unit that calls 'raftmft gateway run' with the other options. This requires root, and
    does not start the service. To change an option, repeat the command with all of them, but without the token.
    """
    from raftmft.cli.server import systemd

    settings = GatewaySettings(**options)
    words = [f"{option_of(one.name)}={getattr(settings, one.name)}" for one in fields(settings)
             if getattr(settings, one.name) != one.default]
    unit = systemd.gateway_unit(data_dir, [*words, f"--log-format={log_format}"], settings.drain_timeout)
    if only_print:
        return say(output, {"unit": unit}, unit.rstrip())
    path = systemd.install_gateway(data_dir, unit, lambda: _identity(token, token_file, data_dir))
    say(output, {"file": str(path), "unit": unit},
        f"{path} is installed. Next: systemctl enable {path.stem}, then systemctl restart {path.stem}")


def _identity(token: str | None, token_file: str | None, data_dir: Path) -> Identity:
    from raftmft.gateway import identity
    from raftmft.wire.gateway_token import decode

    if token and token_file:
        raise click.UsageError("give either --token or --token-file")
    if token or token_file:
        identity.store(data_dir, decode(read_text(token_file, "the token") if token_file else token or ""))
    return identity.load(data_dir)
