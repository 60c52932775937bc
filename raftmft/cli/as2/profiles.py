"""The commands and the output that identities and partners have in common."""

from __future__ import annotations

import base64
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import Moment, read_bytes
from raftmft.cli.common.output import exit_if_json, print_table, print_warnings, say, second
from raftmft.text.display import one_line

ROUTES = {"identity": "/api/v1/as2/identities", "partner": "/api/v1/as2/partners"}
MAX_FILE_BYTES = 64 << 10
LIMIT_S = 90.0
NOTE = click.option("--note", metavar="TEXT", help="A note for administrators.")


def route(kind: str, *parts: str) -> str:
    """Returns the path of a profile, or of something below it."""
    return "/".join([ROUTES[kind], *(quote(part or " ", safe="") for part in parts)])


def encoded(file: str | None) -> str | None:
    """Returns a file as the API takes it."""
    return None if file is None else base64.b64encode(read_bytes(file, most_bytes=MAX_FILE_BYTES)).decode()


def save(client: Client, output: str, method: str, path: str, values: dict[str, Any], done: str) -> None:
    """Sends the values that are not None, and prints the result."""
    body = {name: value for name, value in values.items() if value is not None}
    if method == "PATCH" and not body:
        raise click.UsageError("nothing to set: give at least one option.")
    saved = client.call(method, path, body or None, timeout_s=LIMIT_S)
    print_warnings([*saved["warnings"], *saved["problems"]])
    exit_if_json(output, saved)
    click.echo(one_line(done))
    if method != "PATCH":
        print_certificates(saved)


def print_certificates(profile: dict[str, Any]) -> None:
    """Prints a table of the certificates."""
    print_table(
        ("fingerprint", "state", "usage", "expires", "subject"),
        [
            (
                one["fingerprint"],
                f"{one['state']} {second(one['active_from'])}".strip(),
                one["usage"],
                one["expires"][:10],
                one["subject"],
            )
            for one in profile["certificates"]
        ],
    )


def first_expiry(profile: dict[str, Any]) -> str:
    """Returns the date on which the first certificate expires."""
    return min((str(one["expires"][:10]) for one in profile["certificates"]), default="")


def add_shared_commands(group: click.Group, kind: str, example: str, explanation: str) -> click.Group:
    """Adds `remove` and `certificate` to the group of a kind. Returns `certificate`, which `explanation` describes."""
    words = f"Example: raftmft as2 {kind}"
    certificate = NodeGroup(
        "certificate",
        help=f"Add, activate and remove certificates.\n\n{explanation}",
        epilog=f"{words} certificate activate {example} 3fa81c07",
    )
    group.add_command(certificate)

    @group.command(
        cls=PreviewedCommand,
        epilog=f"{words} remove {example} --dry-run",
        help=f"Remove an AS2 {kind} that nothing uses.\n\nNAME is the {kind}. Files and evidence are kept.",
    )
    @click.argument("name")
    def remove(client: Client, output: str, preview: Preview, name: str) -> None:
        preview.confirm(f"as2 {kind} remove", one_line(f"Remove the AS2 {kind} {name}?"), name=name)
        say(output, client.call("DELETE", route(kind, name)), f"AS2 {kind} {name} removed")

    @certificate.command(epilog=f"{words} certificate activate {example} 3fa81c07 --at '2027-03-01 08:00'")
    @click.argument("name")
    @click.argument("fingerprint")
    @click.option("--at", type=Moment(), help="The time of the switch, in UTC unless it has an offset. Default: now.")
    def activate(client: Client, output: str, name: str, fingerprint: str, at: str | None) -> None:
        """Use a certificate for sending, now or from a given time.

        FINGERPRINT, or its first 8 digits, selects a certificate of NAME. The others are still accepted. To cancel a
        scheduled switch, activate the active certificate again.
        """
        save(
            client,
            output,
            "POST",
            route(kind, name, "certificates", fingerprint, "activate"),
            {"at": at},
            f"AS2 {kind} {name} changed",
        )

    @certificate.command("remove", cls=PreviewedCommand, epilog=f"{words} certificate remove {example} 3fa81c07")
    @click.argument("name")
    @click.argument("fingerprint")
    def remove_certificate(client: Client, output: str, preview: Preview, name: str, fingerprint: str) -> None:
        """Stop accepting a certificate.

        FINGERPRINT, or its first 8 digits, selects a certificate of NAME.
        """
        preview.confirm(f"as2 {kind} certificate remove", "Remove the certificate?", name=name, fingerprint=fingerprint)
        save(client, output, "DELETE", route(kind, name, "certificates", fingerprint), {}, "certificate removed")

    @certificate.command(epilog=f"{words} certificate export {example} > {example}.crt")
    @click.argument("name")
    @click.argument("fingerprint", required=False)
    def export(client: Client, output: str, name: str, fingerprint: str | None) -> None:
        """Print a public certificate in PEM format.

        FINGERPRINT, or its first 8 digits, selects a certificate of NAME. It is needed if there are several.
        """
        prefix = "SHA256:" + (fingerprint or "").lower().replace(":", "").removeprefix("sha256")
        found = [one for one in client.get(route(kind, name))["certificates"] if one["fingerprint"].startswith(prefix)]
        if len(found) != 1:
            raise click.UsageError(f"{len(found)} certificates match; give a fingerprint from raftmft as2 {kind} show.")
        say(output, found[0], found[0]["pem"].strip())

    return certificate
