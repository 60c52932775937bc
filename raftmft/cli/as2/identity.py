"""raftmft as2 identity"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.as2.profiles import NOTE, add_shared_commands, encoded, first_expiry, print_certificates, route, save
from raftmft.cli.backup.credentials import require_private, secret_line
from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.inputs import combined, is_interactive
from raftmft.cli.common.output import exit_if_json, print_table
from raftmft.cli.common.terms import print_problems, print_terms
from raftmft.cli.connections.options import prompted

KIND = "identity"
_ID_HELP = "Your AS2 ID, which is case-sensitive."
_key_options = combined(
    click.option(
        "--certificate-file",
        metavar="FILE",
        help="Import a certificate in PEM, DER, PKCS #7 or PKCS #12 format. Default: generate a self-signed one.",
    ),
    click.option("--key-file", metavar="FILE", help="Its RSA private key, unless the certificate's file contains it."),
    click.option("--passphrase-file", metavar="FILE", help="A file with the key's passphrase, or - to type it."),
    click.option("--bits", type=click.Choice([2048, 3072, 4096]), help="The size of a generated key. Default: 3072."),
    click.option(
        "--days",
        type=click.IntRange(1, 3660),
        metavar="N",
        help="How long a generated certificate is valid. Default: 730.",
    ),
)


@click.group(cls=NodeGroup, epilog="Example: raftmft as2 identity add main --id EXAMPLE")
def identity() -> None:
    """Manage your own AS2 IDs and their keys.

    One identity can serve all partners. Private keys are stored encrypted, and are never shown or exported. After
    'raftmft apply' in another cluster, an identity is therefore unusable until you provide its keys or activate a new
    certificate.
    """


certificate = add_shared_commands(
    identity,
    KIND,
    "main",
    (
        "All certificates of an identity decrypt, and the active one signs. "
        "For a rollover, add a certificate, send it to your partners, activate it at the agreed time, "
        "and later remove the old one."
    ),
)


@identity.command(epilog="Example: raftmft as2 identity add main --id EXAMPLE")
@click.argument("name")
@click.option("--id", required=True, metavar="AS2ID", help=_ID_HELP)
@_key_options
@NOTE
def add(client: Client, output: str, **values: Any) -> None:
    """Add an identity, with a new or an imported key.

    NAME identifies it in this cluster. Partners see only the AS2 ID and the certificate.
    """
    save(client, output, "POST", route(KIND), _with_files(**values), f"AS2 identity {values['name']} added")


@identity.command("set", epilog="Example: raftmft as2 identity set main --id EXAMPLE-PROD")
@click.argument("name")
@click.option("--id", metavar="AS2ID", help=_ID_HELP)
@NOTE
def set_identity(client: Client, output: str, name: str, **values: Any) -> None:
    """Change an identity.

    A new AS2 ID applies immediately to all partners of the identity NAME.
    """
    save(client, output, "PATCH", route(KIND, name), values, f"AS2 identity {name} changed")


@identity.command("list", epilog="Example: raftmft as2 identity list")
def list_identities(client: Client, output: str) -> None:
    """List the identities."""
    found = client.get(route(KIND))["identities"]
    exit_if_json(output, found)
    print_table(
        ("name", "as2 id", "partners", "expires"),
        [(one["name"], one["id"], len(one["used_by"]), first_expiry(one)) for one in found],
    )
    print_problems(KIND, "needs attention", *found)


@identity.command(epilog="Example: raftmft as2 identity show main")
@click.argument("name")
def show(client: Client, output: str, name: str) -> None:
    """Show an identity and its certificates.

    NAME is the identity.
    """
    one = client.get(route(KIND, name))
    exit_if_json(output, one)
    print_terms({"name": one["name"], "AS2 ID": one["id"], "partners": len(one["used_by"]), "note": one["note"]})
    print_certificates(one)
    print_problems(KIND, "needs attention", one)


@certificate.command("add", epilog="Example: raftmft as2 identity certificate add main")
@click.argument("name")
@_key_options
def add_certificate(client: Client, output: str, name: str, **values: Any) -> None:
    """Generate or import a further certificate.

    The identity NAME decrypts with it immediately, and signs the receipts for those messages with it. It signs
    everything else with it once you activate it, or once the active certificate has expired.
    """
    save(
        client,
        output,
        "POST",
        route(KIND, name, "certificates"),
        _with_files(**values),
        "certificate added; once your partners have it, run raftmft as2 identity certificate activate",
    )


def _with_files(
    certificate_file: str | None, key_file: str | None, passphrase_file: str | None, **values: Any
) -> dict[str, Any]:
    if passphrase_file:
        if not (certificate_file or key_file):
            raise click.UsageError("--passphrase-file is for an imported key; also give --certificate-file.")
        is_typed = passphrase_file == "-" and is_interactive()
        values["passphrase"] = prompted("Passphrase") if is_typed else secret_line(passphrase_file)
    elif key_file:
        require_private(key_file)
    return values | {"certificate": encoded(certificate_file), "key": encoded(key_file)}
