"""raftmft ftp"""

from __future__ import annotations

from typing import IO, Any, BinaryIO
from urllib.parse import quote

import click

from raftmft.cli.cluster.https import print_certificate
from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import as_usage_error
from raftmft.cli.common.output import exit_if_json, print_list, print_table, print_warnings, say, second
from raftmft.cli.common.terms import route
from raftmft.core.identity.access.fields import USER
from raftmft.core.options import MAX_CERTIFICATES_CHARS
from raftmft.text.certificate_lists import pem_of
from raftmft.text.display import one_line
from raftmft.text.encodings import text_of_bytes

CLIENT_CAS = "/api/v1/ftp/client-cas"
CLIENT_CERTS = "/api/v1/ftp/client-certs"
_DER_START = b"\x30\x82"


@click.group(cls=NodeGroup, epilog="Example: raftmft ftp show")
def ftp() -> None:
    """Show the FTPS ports, and manage client certificates.

    To turn FTPS on, set ftp_port in each host's raftmft.toml and restart the node. FTPS uses the same certificate as
    HTTPS; 'raftmft https ca' prints the CA that clients must trust. Changes of the ftp options and of the certificate
    apply to new sessions. Active mode bypasses load balancers, and many clients refuse a connection from an address
    that they have not dialed.

    Logins have the same limits and bans as SFTP, but login.max_startups and login.rate_per_address are counted
    separately. A user who must change the password is refused, with a reply that says so.
    """


@ftp.command(epilog="Example: raftmft ftp show -o json")
def show(client: Client, output: str) -> None:
    """Show the FTP ports, options and certificate.

    To see how a client has logged in, run 'raftmft sessions list' or read its audit record. The method is password,
    password+totp, password+certificate or 'password without TLS', and the protocol is always ftps. Failed data
    connections are logged by the node that the client has dialed.
    """
    about = client.get("/api/v1/ftp")
    exit_if_json(output, about)
    columns = ("explicit TLS", "implicit TLS", "passive ports", "advertised")
    print_table(("member", *columns), list(map(_row, about["members"])))
    if gateways := about["gateways"]:
        unknown = {"passive_ports": "unknown", "advertise": "unknown"}
        print_table(("gateway", *columns), [_row(one if one["passive_ports"] else one | unknown) for one in gateways])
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
    return (
        member["name"],
        member["explicit"] or "off",
        member["implicit"] or "off",
        member["passive_ports"] or "",
        advertised,
    )


@ftp.group("client-ca", epilog="Example: raftmft ftp client-ca list")
def client_ca() -> None:
    """Manage the CAs that may issue FTPS client certificates.

    A certificate is accepted only for the user whose name is its common name, or who lists it in --ftp-certificates.
    The password is always needed too. Unlike a one-time code, a certificate suits unattended transfers.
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
    answer = client.call("POST", CLIENT_CAS, {"certificate": _text_of(file, "CA")})
    print_warnings(answer.get("warnings", ()))
    _print_cas(answer, output)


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
        usage = "" if one["has_client_usage"] else ", lacks the clientAuth usage"
        click.echo(f"{one_line(one['subject'])}, valid until {one['expires']}{usage}\n  {one['fingerprint']}")


@ftp.group("client-cert", epilog="Example: raftmft ftp client-cert list")
def client_cert() -> None:
    """Accept certificates that lack the clientAuth usage.

    Certificates from public CAs are often not issued for client authentication. FTPS counts such a certificate only
    if it is accepted for the user. The password is always needed too. If the user needs no certificate, one without
    that usage is ignored. Such certificates fail in the handshake on a host whose Python hides OpenSSL's functions or
    forbids the callbacks of ctypes, which 'raftmft doctor' reports.
    """


@client_cert.command("list", epilog="Example: raftmft ftp client-cert list -o json")
def list_certificates(client: Client, output: str) -> None:
    """List the accepted certificates.

    They are inactive while 'raftmft ftp client-ca list' is empty, because no client is then asked for a certificate.
    In that case, add the partner's certificate to that list, without its issuers. Do not add the public CA.
    """
    print_list(
        output,
        client.get(CLIENT_CERTS)["certificates"],
        ("user", "state", "expires", "fingerprint"),
        lambda one: (one["user"], one["state"], second(one["expires"]), one["fingerprint"]),
    )


@client_cert.command(epilog="Example: raftmft ftp client-cert accept acme acme.crt")
@click.argument("user")
@click.argument("certificate")
def accept(client: Client, output: str, user: str, certificate: str) -> None:
    """Accept one certificate for one user.

    CERTIFICATE is a file in PEM or DER format, or the id that 'raftmft user show' prints after a refused login. Its
    issuer is not checked, so confirm the fingerprint with the partner first. If USER has --ftp-certificates, the
    fingerprint is added to those, and omitting it there later revokes the certificate. Its dates still apply.
    """
    if not certificate.upper().startswith("SHA256:"):
        certificate = _text_of(click.File("rb").convert(certificate, None, click.get_current_context()), "partner")
    answer = client.call("POST", _route_of(user), {"certificate": certificate})
    print_warnings(answer["warnings"])
    say(
        output,
        answer,
        f"Accepted {answer['fingerprint']} for {one_line(answer['user'])}.\n"
        f"It expires at {second(answer['expires'])}. Its renewal must be accepted too.",
    )


@client_cert.command(
    "remove", cls=PreviewedCommand, epilog="Example: raftmft ftp client-cert remove acme SHA256:9f86d081..."
)
@click.argument("user")
@click.argument("fingerprint")
def remove_certificate(client: Client, output: str, preview: Preview, user: str, fingerprint: str) -> None:
    """Stop accepting a certificate.

    USER and FINGERPRINT are from 'raftmft ftp client-cert list'. Removing its CA does not have this effect.
    """
    if not fingerprint or "/" in fingerprint:
        raise click.UsageError("give a fingerprint from raftmft ftp client-cert list.")
    preview.confirm("ftp client-cert remove", "Stop accepting this certificate?", name=user, fingerprint=fingerprint)
    answer = client.call("DELETE", f"{_route_of(user)}/{quote(fingerprint, safe='')}")
    print_warnings(answer["warnings"])
    say(output, answer, "The certificate is no longer accepted. To end existing sessions, run raftmft sessions kill.")


def _route_of(user: str) -> str:
    return f"{CLIENT_CERTS}/{route(USER, user).rpartition('/')[2]}"


def _text_of(file: IO[bytes], owner: str) -> str:
    data = file.read(MAX_CERTIFICATES_CHARS + 1)
    with as_usage_error(ValueError, "the certificate file: "):
        text = pem_of(data) if data.startswith(_DER_START) else text_of_bytes(data)
    if "PRIVATE KEY-----" in text:
        raise click.UsageError(f"the file contains a private key; give only the {owner}'s certificate.")
    return text
