"""raftmft user-ca"""

from __future__ import annotations

from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import public_key
from raftmft.cli.common.output import print_list, say

PATH = "/api/v1/user-cas"


@click.group("user-ca", cls=NodeGroup, epilog="Example: raftmft user-ca add users_ca.pub")
def user_ca() -> None:
    """Authenticate users with OpenSSH certificates.

    A user can log in with a certificate (ssh-keygen -s) that is signed by a trusted certificate authority (CA) and
    lists the user's name as a principal. A change takes effect on all nodes immediately.
    """


@user_ca.command(epilog="Example: raftmft user-ca add users_ca.pub --name staff")
@click.argument("file", type=click.Path(exists=True, dir_okay=False))
@click.option("--name", help="A name for the CA.  [default: the name of FILE without its extension]")
def add(client: Client, output: str, file: str, name: str | None) -> None:
    """Trust a certificate authority.

    FILE contains the CA's public key. User certificates that it signed are accepted from now on.
    """
    body = {"name": name or Path(file).stem, "key": public_key(file)}
    value = client.call("POST", PATH, body)
    say(output, value, f"authority {body['name']} added: {value['fingerprint']}")


@user_ca.command("list", epilog="Example: raftmft user-ca list -o json")
def list_cas(client: Client, output: str) -> None:
    """List the certificate authorities and their revocations."""
    rows = client.get(PATH)["user_cas"]
    print_list(
        output,
        rows,
        ("name", "fingerprint", "since", "by", "revoked"),
        lambda r: (r["name"], r["fingerprint"], r["since"], r["by"], ", ".join(r["revoked"])),
    )


@user_ca.command(cls=PreviewedCommand, epilog="Example: raftmft user-ca remove staff")
@click.argument("name")
def remove(client: Client, output: str, preview: Preview, name: str) -> None:
    """Stop trusting a certificate authority.

    Certificates signed by the CA NAME are rejected from now on. Existing sessions continue.
    """
    preview.confirm("user-ca remove", f"Remove authority {name}?", name=name)
    value = client.call("DELETE", f"{PATH}/{quote(name, safe='')}")
    say(output, value, f"authority {name} removed")


@user_ca.command(epilog="Example: raftmft user-ca revoke staff --serial 17")
@click.argument("name")
@click.option(
    "--serial", type=click.IntRange(min=1), metavar="N", help="Revoke the certificate with this serial number."
)
@click.option("--key-id", metavar="TEXT", help="Revoke the certificates with this key ID (ssh-keygen -I).")
@click.option("--key", metavar="FINGERPRINT", help="Revoke the certificates for the key with this SHA256 fingerprint.")
@click.option("--lift", is_flag=True, help="Undo the revocation.")
def revoke(
    client: Client, output: str, name: str, serial: int | None, key_id: str | None, key: str | None, lift: bool
) -> None:
    """Revoke user certificates.

    Select certificates of the CA NAME with one of --serial, --key-id and --key. Existing sessions continue.
    """
    given = {"serial": serial, "key_id": key_id, "key": key}
    body: dict[str, Any] = {field: value for field, value in given.items() if value is not None}
    if len(body) != 1:
        raise click.UsageError("give one of --serial, --key-id, --key.")
    value = client.call("POST", f"{PATH}/{quote(name, safe='')}/revoked", {**body, "lift": lift})
    say(output, value, "revocation lifted" if lift else "revoked")
