"""raftmft hostkey"""

from __future__ import annotations

from typing import Any
from urllib.parse import urlencode

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import Duration, as_usage_error, passphrase, read_text
from raftmft.cli.common.output import print_list, say
from raftmft.errors import ConfigError

DEFAULT_OVERLAP = "30d"
SSH_PORT = 22
OLD_CLIENTS_NEED = {"ecdsa": "ecdsa-", "rsa": "ssh-rsa"}
"""Key types for clients without Ed25519 support -> the prefix of their algorithm names."""
LEARNING = """\
OpenSSH clients learn the new keys if they connect during the overlap. With -o UserKnownHostsFile=FILE, they also need
-o UpdateHostKeys=yes. For all other clients, distribute the output of: raftmft hostkey known-hosts"""


@click.group(cls=NodeGroup, epilog="Example: raftmft hostkey import /etc/ssh/ssh_host_rsa_key")
def hostkey() -> None:
    """Manage the SSH host keys.

    Clients identify the server by these keys. All nodes use the same Ed25519, ECDSA and RSA keys, and a change applies
    to new connections immediately.
    """


@hostkey.command("list", epilog="Example: raftmft hostkey list -o json")
def list_keys(client: Client, output: str) -> None:
    """List the SSH host keys.

    A key's state is current (in use), next (announced to clients during a rotation) or previous (out of use).
    """
    value = client.get("/api/v1/hostkeys")
    _show(value, output)
    current = [key["type"] for key in value["host_keys"] if key["state"] == "current"]
    for kind, prefix in OLD_CLIENTS_NEED.items():
        if output == "table" and not any(name.startswith(prefix) for name in current):
            click.echo(f"There is no {kind.upper()} key, which old clients may need: raftmft hostkey add {kind}")


@hostkey.command("import", cls=PreviewedCommand, epilog="Example: raftmft hostkey import /etc/ssh/ssh_host_rsa_key")
@click.argument("file", type=click.Path())
@click.option("--passphrase-file", type=click.Path(), help="File (mode 0600) with the key's passphrase on one line.")
def import_key(client: Client, output: str, preview: Preview, file: str, passphrase_file: str | None) -> None:
    """Import the host key of another server.

    FILE is the other server's private host key, or - for standard input. It immediately replaces the current key of the
    same type, so clients that know only the replaced key will show a warning.

    Import every key that the old server has. Keys of other types can then be removed if no client knows them.
    """
    from raftmft.node.keys.sshkeys import read_ssh_key

    secret = None if passphrase_file is None else passphrase(passphrase_file, least=1).encode()
    with as_usage_error(ConfigError):
        text = read_text(file)
    with as_usage_error(ConfigError, f"{file}: "):
        private, public_line = read_ssh_key(text.encode(), secret)
    preview.confirm("hostkey import", "Replace the host key?", type=public_line.split()[0])
    _show(client.call("POST", "/api/v1/hostkeys", {"private_key": private.decode()}), output)


@hostkey.command(epilog="Example: raftmft hostkey add ecdsa")
@click.argument("kind", metavar="TYPE", type=click.Choice(["ed25519", "ecdsa", "rsa"]))
def add(client: Client, output: str, kind: str) -> None:
    """Generate a host key of another type.

    TYPE is ed25519, ecdsa or rsa. Use this for clients that support none of the current key types. An existing key of
    this type is kept.
    """
    _show(client.call("POST", "/api/v1/hostkeys", {"type": kind}), output)


@hostkey.command(cls=PreviewedCommand, epilog="Example: raftmft hostkey rotate --overlap 14d")
@click.option(
    "--overlap",
    type=Duration(least=0),
    help="How long the new keys are announced before they are used, such as 14d. With 0s they are used "
    f"immediately, and clients show a warning.  [default: {DEFAULT_OVERLAP}]",
)
@click.option("--now", is_flag=True, help="End the overlap of the current rotation, and switch to the new keys.")
def rotate(client: Client, output: str, preview: Preview, overlap: int | None, now: bool) -> None:
    """Replace the host keys after an overlap period.

    The new keys are announced first, and replace the old keys when the overlap ends. OpenSSH clients learn them
    automatically if they connect in that time; clients that set UserKnownHostsFile also need UpdateHostKeys=yes. Give
    other clients the output of 'raftmft hostkey known-hosts'.
    """
    if now and overlap is not None:
        raise click.UsageError("--now ends the current rotation and --overlap starts a new one; give only one of them.")
    preview.confirm("hostkey rotate", "Replace the host keys now?", now=now, overlap_s=overlap)
    if now:
        value = client.call("DELETE", "/api/v1/hostkeys/rotation")
    else:
        value = client.call("POST", "/api/v1/hostkeys/rotation", {} if overlap is None else {"overlap_s": overlap})
    _show(value, output)
    if output == "table" and any(key["state"] == "next" for key in value["host_keys"]):
        click.echo(LEARNING)


@hostkey.command(
    cls=PreviewedCommand, epilog="Example: raftmft hostkey remove SHA256:uNiVztksCsDhcc0u9e8BrSl1wnxDp8a9hxBBnMeF9nM"
)
@click.argument("fingerprint")
def remove(client: Client, output: str, preview: Preview, fingerprint: str) -> None:
    """Remove a host key.

    FINGERPRINT is from 'raftmft hostkey list'. A current key is taken out of use, an announced key is withdrawn, and a
    previous key is deleted.
    """
    preview.confirm("hostkey remove", "Remove the host key?", fingerprint=fingerprint)
    _show(client.call("DELETE", f"/api/v1/hostkeys?{urlencode({'fingerprint': fingerprint})}"), output)


@hostkey.command("known-hosts", epilog="Example: raftmft hostkey known-hosts files.example > known_hosts")
@click.argument("names", metavar="[NAME]...", nargs=-1)
def known_hosts(client: Client, output: str, names: tuple[str, ...]) -> None:
    """Print known_hosts lines for clients.

    The lines cover the current and next keys. Each NAME is a name that clients connect to, written as HOST or
    [HOST]:PORT. The default is the addresses of all members.
    """
    if not names:
        names = tuple(
            member["host"] if member["sftp_port"] == SSH_PORT else f"[{member['host']}]:{member['sftp_port']}"
            for member in client.get("/api/v1/members")["members"]
        )
    keys = client.get("/api/v1/hostkeys")["host_keys"]
    lines = [f"{','.join(names)} {key['line']}" for key in keys if key["state"] != "previous"]
    say(output, lines, "\n".join(lines))


def _show(value: dict[str, Any], output: str) -> None:
    keys = value["host_keys"]
    print_list(
        output,
        keys,
        ("type", "fingerprint", "state", "since", "current from"),
        lambda k: (k["type"], k["fingerprint"], k["state"], k["since"], k["current_from"] or ""),
    )
