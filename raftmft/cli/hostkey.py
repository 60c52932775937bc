"""raftmft hostkey"""

from __future__ import annotations

from typing import Any
from urllib.parse import urlencode

import click

from raftmft.cli.client import Client, node_options
from raftmft.cli.impact import Preview, previewed
from raftmft.cli.output import print_json, print_table
from raftmft.cli.people import Duration, passphrase, read_text
from raftmft.cli.suggestions import CommandGroup
from raftmft.errors import ConfigError

DEFAULT_OVERLAP = "30d"
SSH_PORT = 22
OLD_CLIENTS_NEED = {"ecdsa": "ecdsa-", "rsa": "ssh-rsa"}
"""Types for clients that do not know Ed25519 -> how the names of their keys begin."""
LEARNING = """\
OpenSSH's clients learn the new keys when they connect before these are used. With -o UserKnownHostsFile=FILE they do so
only if -o UpdateHostKeys=yes is given, too. All other clients need the lines of: raftmft hostkey known-hosts"""


@click.group(cls=CommandGroup, epilog="Example: raftmft hostkey import /etc/ssh/ssh_host_rsa_key")
def hostkey() -> None:
    """Manage the SSH host keys, by which clients know the servers. All nodes have the same ones."""


@hostkey.command("list", epilog="Example: raftmft hostkey list -o json")
@node_options
def list_keys(client: Client, output: str) -> None:
    """List host keys: current ones identify the servers, next ones are announced, previous ones are out of use."""
    value = client.get("/api/v1/hostkeys")
    _show(value, output)
    current = [key["type"] for key in value["host_keys"] if key["state"] == "current"]
    for kind, prefix in OLD_CLIENTS_NEED.items():
        if output == "table" and not any(name.startswith(prefix) for name in current):
            click.echo(f"There is no {kind.upper()} key, which old clients may need: raftmft hostkey add {kind}")


@hostkey.command("import", epilog="Example: raftmft hostkey import /etc/ssh/ssh_host_rsa_key")
@click.argument("file", type=click.Path())
@click.option("--passphrase-file", type=click.Path(), help="A file (0600) with the key's passphrase on one line.")
@node_options
@previewed
def import_key(client: Client, output: str, preview: Preview, file: str, passphrase_file: str | None) -> None:
    """Take over the identity of another server: FILE is its private host key, "-" standard input.

    It takes the place of the current key of the same type, at once: clients that know only that one are warned from
    then on. Import each key that the old server has; those of other types that nobody knows can be removed.
    """
    from raftmft.node.keys.sshkeys import read_ssh_key

    secret = None if passphrase_file is None else passphrase(passphrase_file, least=1).encode()
    try:
        text = read_text(file)
    except ConfigError as error:
        raise click.UsageError(str(error)) from None
    try:
        private, public_line = read_ssh_key(text.encode(), secret)
    except ConfigError as error:
        raise click.UsageError(f"{file}: {error}") from None
    preview.confirm("hostkey import", "Replace the host key?", type=public_line.split()[0])
    _show(client.call("POST", "/api/v1/hostkeys", {"private_key": private.decode()}), output)


@hostkey.command(epilog="Example: raftmft hostkey add ecdsa")
@click.argument("kind", metavar="TYPE", type=click.Choice(["ed25519", "ecdsa", "rsa"]))
@node_options
def add(client: Client, output: str, kind: str) -> None:
    """Make a host key of a TYPE, for clients that know no other. If there is one, it stays."""
    _show(client.call("POST", "/api/v1/hostkeys", {"type": kind}), output)


@hostkey.command(epilog="Example: raftmft hostkey rotate --overlap 14d")
@click.option("--overlap", type=Duration(least=0),
              help="How long clients can learn the new keys before they are used, like 14d; "
              f"0s: they are used at once, and clients are warned.  [default: {DEFAULT_OVERLAP}]")
@click.option("--now", is_flag=True, help="End the overlap of the rotation that is under way.")
@node_options
@previewed
def rotate(client: Client, output: str, preview: Preview, overlap: int | None, now: bool) -> None:
    """Replace the host keys. The new ones are announced first: OpenSSH's clients learn them by themselves whenever they
    connect, with UserKnownHostsFile=FILE only if UpdateHostKeys=yes is given, too. When the overlap is over, the new
    keys are used and the old ones are not.
    """
    if now and overlap is not None:
        raise click.UsageError("--now ends the rotation that is under way, --overlap begins one: give one of them.")
    preview.confirm("hostkey rotate", "Replace the host keys now?", now=now, overlap_s=overlap)
    if now:
        value = client.call("DELETE", "/api/v1/hostkeys/rotation")
    else:
        value = client.call("POST", "/api/v1/hostkeys/rotation", {} if overlap is None else {"overlap_s": overlap})
    _show(value, output)
    if output == "table" and any(key["state"] == "next" for key in value["host_keys"]):
        click.echo(LEARNING)


@hostkey.command(epilog="Example: raftmft hostkey remove SHA256:uNiVztksCsDhcc0u9e8BrSl1wnxDp8a9hxBBnMeF9nM")
@click.argument("fingerprint")
@node_options
@previewed
def remove(client: Client, output: str, preview: Preview, fingerprint: str) -> None:
    """Take a current key out of use, take an announced one back, or forget a previous one."""
    preview.confirm("hostkey remove", "Remove the host key?", fingerprint=fingerprint)
    _show(client.call("DELETE", f"/api/v1/hostkeys?{urlencode({'fingerprint': fingerprint})}"), output)


@hostkey.command("known-hosts", epilog="Example: raftmft hostkey known-hosts files.example > known_hosts")
@click.argument("names", metavar="[NAME]...", nargs=-1)
@node_options
def known_hosts(client: Client, output: str, names: tuple[str, ...]) -> None:
    """Print lines for clients' known_hosts, with current and next keys. NAME is what clients call the servers: a host,
    or [host]:port; without, all members' addresses.
    """
    if not names:
        names = tuple(member["host"] if member["sftp_port"] == SSH_PORT else f"[{member['host']}]:{member['sftp_port']}"
                      for member in client.get("/api/v1/members")["members"])
    keys = client.get("/api/v1/hostkeys")["host_keys"]
    lines = [f"{','.join(names)} {key['line']}" for key in keys if key["state"] != "previous"]
    print_json(lines) if output == "json" else click.echo("\n".join(lines))


def _show(value: dict[str, Any], output: str) -> None:
    keys = value["host_keys"]
    if output == "json":
        print_json(keys)
        return
    print_table(("type", "fingerprint", "state", "since", "current from"),
                [(k["type"], k["fingerprint"], k["state"], k["since"], k["current_from"] or "") for k in keys])
