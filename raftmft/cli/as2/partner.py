"""raftmft as2 partner"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.as2.profiles import NOTE, add_shared_commands, encoded, first_expiry, print_certificates, route, save
from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.inputs import Size, combined, read_text
from raftmft.cli.common.output import exit_if_json, print_table, print_warnings, say, second, size_text
from raftmft.cli.common.terms import print_problems, print_terms

KIND = "partner"
_ID_HELP = "The partner's AS2 ID, which is case-sensitive."
_FILE_HELP = "The partner's certificate in PEM, DER or PKCS #7 format. The CAs of a chain are ignored."
_USAGE = click.option(
    "--usage",
    type=click.Choice(["both", "signing", "encryption"]),
    help="What the partner uses the certificate for. Default: what the certificate declares.",
)
_settings = combined(
    click.option("--identity", metavar="NAME", help="Your identity for this partner. Default: the only one."),
    click.option(
        "--user",
        metavar="NAME",
        help="Received files are uploads of this user, whose protocols must include "
        "as2. Without a user, or with '', you can only send.",
    ),
    click.option("--directory", metavar="PATH", help="Where received files go, as the user sees it. Default: /."),
    click.option(
        "--if-exists",
        type=click.Choice(["rename", "replace", "refuse"]),
        help="What happens to a received file whose name is taken. Default: rename.",
    ),
    click.option("--max-size", type=Size(), help="The maximum size of a received message. Default: 4GiB."),
    click.option("--mdn-url", metavar="URL", help="The only URL to which asynchronous receipts (MDNs) go, or 'none'."),
    click.option(
        "--mdn-ca-file",
        "mdn_ca",
        metavar="FILE",
        help="The CAs to trust for that URL, in PEM, or 'none'.",
        callback=lambda _, __, file: file if file in (None, "", "none") else read_text(file),
    ),
    click.option(
        "--allow-unsigned/--no-allow-unsigned",
        default=None,
        help="Accept unsigned messages, which anyone who knows the AS2 IDs can forge.",
    ),
    click.option(
        "--allow-unencrypted/--no-allow-unencrypted", default=None, help="Accept messages that only TLS encrypts."
    ),
    click.option(
        "--allow-expired/--no-allow-expired",
        default=None,
        help="Keep using the partner's certificates after their expiry.",
    ),
    click.option(
        "--legacy-algorithms/--no-legacy-algorithms",
        default=None,
        help="Also accept SHA-1, MD5, 3DES and RSA keys below 2048 bits.",
    ),
    click.option(
        "--requested-mic/--no-requested-mic",
        default=None,
        help="Compute the MIC in receipts with the digest that the partner requests, not with that of its signature.",
    ),
    NOTE,
)
_EXAMPLE = "Example: raftmft as2 partner add acme --id ACME --certificate-file acme.crt --user acme"
_HEADINGS = {"Receipts": "--mdn-* --requested-mic", "Security exceptions": "--allow-* --legacy-algorithms"}


@click.group(cls=NodeGroup, epilog=_EXAMPLE)
def partner() -> None:
    """Manage AS2 partners and their certificates.

    By default, a partner must sign and encrypt its messages. To send to it, add a connection with --as2-partner.
    """


certificate = add_shared_commands(
    partner,
    KIND,
    "acme",
    (
        "All unexpired signing certificates of a partner are accepted, and messages are encrypted to the active one. "
        "For a rollover, add the new certificate, activate it at the agreed time, and later remove the old one."
    ),
)


@partner.command(headings=_HEADINGS, epilog=_EXAMPLE)
@click.argument("name")
@click.option("--id", required=True, metavar="AS2ID", help=_ID_HELP)
@click.option("--certificate-file", metavar="FILE", help=_FILE_HELP)
@_USAGE
@_settings
def add(client: Client, output: str, certificate_file: str | None, **values: Any) -> None:
    """Add a partner.

    NAME identifies it in this cluster. Confirm the printed fingerprint with the partner, and send it the output of
    'raftmft as2 partner sheet'. The directory is created if the user has that right. --max-size applies after
    decompression.
    """
    save(
        client,
        output,
        "POST",
        route(KIND),
        values | {"certificate": encoded(certificate_file)},
        f"AS2 partner {values['name']} added",
    )


@partner.command("set", headings=_HEADINGS, epilog="Example: raftmft as2 partner set acme --directory /orders")
@click.argument("name")
@click.option("--id", metavar="AS2ID", help=_ID_HELP)
@click.option("--clear-repeats", is_flag=True, help="Clear the report of repeated messages, as any change does.")
@_settings
def set_partner(client: Client, output: str, name: str, clear_repeats: bool, **values: Any) -> None:
    """Change a partner.

    NAME is the partner. Settings that you omit are kept.
    """
    if clear_repeats and values["id"] is None:  # saving any field clears the report, even with its present value
        values["id"] = client.get(route(KIND, name))["id"]
    save(client, output, "PATCH", route(KIND, name), values, f"AS2 partner {name} changed")


@partner.command("list", epilog="Example: raftmft as2 partner list")
def list_partners(client: Client, output: str) -> None:
    """List the partners, and recent requests with unknown IDs."""
    found = client.get(route(KIND))["partners"]
    exit_if_json(output, found)
    print_table(
        ("name", "as2 id", "identity", "user", "connections", "expires"),
        [
            (one["name"], one["id"], one["identity"], one["user"], ", ".join(one["used_by"]), first_expiry(one))
            for one in found
        ],
    )
    print_problems(KIND, "needs attention", *found)
    _print_unknown_senders(client)


@partner.command(epilog="Example: raftmft as2 partner show acme")
@click.argument("name")
def show(client: Client, output: str, name: str) -> None:
    """Show a partner, its certificates and its problems.

    NAME is the partner. Its latest 20 refusals are shown for a week. The audit log has all as login_refused.
    """
    one = client.get(route(KIND, name))
    exit_if_json(output, one)
    print_terms(
        {
            "name": one["name"],
            "AS2 ID": one["id"],
            "identity": one["identity"],
            "user": one["user"] or "none, so its messages are refused",
            "connections": ", ".join(one["used_by"]),
            "max_size": size_text(one["max_size"]),
            "MDN URL": one["mdn_url"],
            "MDN CA": one["mdn_ca"] and "configured",
            **{
                key: one.get(key)
                for key in (
                    "directory",
                    "if_exists",
                    "allow_unsigned",
                    "allow_unencrypted",
                    "allow_expired",
                    "legacy_algorithms",
                    "requested_mic",
                    "note",
                )
            },
        }
    )
    print_certificates(one)
    print_problems(KIND, "needs attention", one)
    _print_refusals("Refused messages and receipts", one["refusals"])
    _print_unknown_senders(client)


def _print_unknown_senders(client: Client) -> None:
    _print_refusals("Requests that matched no partner", client.get("/api/v1/as2/unknown-senders")["refusals"])


def _print_refusals(title: str, rows: list[dict[str, Any]]) -> None:
    if rows:
        click.echo(f"\n{title}:")
        print_table(
            ("last refused", "address", "count", "cause"),
            [(second(row["last"]), row["address"], row["count"], row["cause"]) for row in rows],
        )


@partner.command(epilog="Example: raftmft as2 partner sheet acme > acme.txt")
@click.argument("name")
def sheet(client: Client, output: str, name: str) -> None:
    """Print the connection sheet to send to a partner.

    It has the URL, AS2 IDs, certificates and algorithms that the partner NAME needs, and no secret.
    """
    found = client.get(route(KIND, name, "sheet"))
    say(output, found, found["text"].rstrip())
    print_warnings(found["warnings"])


@certificate.command("add", epilog="Example: raftmft as2 partner certificate add acme --certificate-file new.crt")
@click.argument("name")
@click.option("--certificate-file", required=True, metavar="FILE", help=_FILE_HELP)
@_USAGE
def add_certificate(client: Client, output: str, name: str, certificate_file: str, usage: str | None) -> None:
    """Add a further certificate of a partner.

    The partner NAME can sign with it immediately. Messages are encrypted to it once you activate it, or as soon as no
    valid certificate is active. Add a renewed certificate even if its key is unchanged.
    """
    body = {"certificate": encoded(certificate_file), "usage": usage}
    save(
        client,
        output,
        "POST",
        route(KIND, name, "certificates"),
        body,
        "certificate added; messages are encrypted to the active one, see raftmft as2 partner certificate activate",
    )
