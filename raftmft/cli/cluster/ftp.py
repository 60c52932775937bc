"""raftmft ftp"""

from __future__ import annotations

from typing import Any, BinaryIO
from urllib.parse import quote

import click

from raftmft.cli.cluster.https import print_certificate
from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.output import exit_if_json, print_table
from raftmft.core.options import MAX_CERTIFICATES_CHARS
from raftmft.text.certificate_lists import pem_of
from raftmft.text.display import one_line
from raftmft.text.encodings import text_of_bytes

CLIENT_CAS = "/api/v1/ftp/client-cas"
_DER_START = b"\x30\x82"


@click.group(cls=NodeGroup, epilog="Example: raftmft ftp show")
def ftp() -> None:
    """Show the FTPS ports, and manage the CAs of client certificates.

    To turn FTPS on, set ftp_port in each host's raftmft.toml and restart the node. FTPS uses the same certificate as
    HTTPS; 'raftmft https ca' prints the CA that clients must trust.
    """


@ftp.command(epilog="Example: raftmft ftp show -o json")
def show(client: Client, output: str) -> None:
    """Show the FTP ports, options and certificate."""
    about = client.get("/api/v1/ftp")
    exit_if_json(output, about)
    print_table(("member", "explicit TLS", "implicit TLS", "passive ports", "advertised"),
                list(map(_row, about["members"])))
    for member in about["members"]:
        if member["unavailable"]:
            click.echo(one_line(f"{member['name']} refuses clients: {member['unavailable']}"))
    for option in about["options"]:
        click.echo(f"{option['key']}: {option['value'] or 'not set'}")
    click.echo(f"client CAs: {one_line('; '.join(one['subject'] for one in about['client_cas'])) or 'none'}")
    print_certificate(about)


def _row(member: dict[str, Any]) -> tuple[str, ...]:
    if not member["is_known"]:
        return member["name"], "no response", "", "", ""
    advertised = member["advertise"] or ("auto" if member["passive_ports"] else "")
    return (member["name"], member["explicit"] or "off", member["implicit"] or "off", member["passive_ports"] or "",
            advertised)


@ftp.group("client-ca", epilog="Example: raftmft ftp client-ca list")
def client_ca() -> None:
    """Manage the CAs that may issue FTPS client certificates.

    A certificate is accepted only for the user whose name is its common name, or who lists it in --ftp-certificates.
    The password is always needed too.
    """


@client_ca.command("list", epilog="Example: raftmft ftp client-ca list -o json")
def list_cas(client: Client, output: str) -> None:
    """List the trusted CAs."""
    _print_cas(client.get(CLIENT_CAS), output)


@client_ca.command(epilog="Example: raftmft ftp client-ca add partners-ca.crt")
@click.argument("file", type=click.File("rb"))
def add(client: Client, output: str, file: BinaryIO) -> None:
    """Trust a CA.

    FILE contains its certificate in PEM or DER format. From then on, the nodes ask every FTPS client for a certificate.
    """
    data = file.read(MAX_CERTIFICATES_CHARS + 1)
    text = pem_of(data) if data.startswith(_DER_START) else text_of_bytes(data, other="latin-1")
    if "PRIVATE KEY-----" in text:
        raise click.UsageError("the file contains a private key; give only the CA's certificate.")
    _print_cas(client.call("POST", CLIENT_CAS, {"certificate": text}), output)


@client_ca.command(cls=PreviewedCommand, epilog="Example: raftmft ftp client-ca remove SHA256:9f86d081...")
@click.argument("fingerprint")
def remove(client: Client, output: str, preview: Preview, fingerprint: str) -> None:
    """Stop trusting a CA.

    FINGERPRINT is from 'raftmft ftp client-ca list'. Sessions that have already begun continue.
    """
    preview.confirm("ftp client-ca remove", "Stop trusting this CA?", name=fingerprint)
    _print_cas(client.call("DELETE", f"{CLIENT_CAS}/{quote(fingerprint, safe='')}"), output)


def _print_cas(answer: dict[str, Any], output: str) -> None:
    exit_if_json(output, answer["client_cas"])
    if not answer["client_cas"]:
        click.echo("No CA is trusted, so clients are not asked for a certificate.")
    for one in answer["client_cas"]:
        click.echo(f"{one_line(one['subject'])}, valid until {one['expires']}\n  {one['fingerprint']}")
