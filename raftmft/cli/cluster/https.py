"""raftmft https"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.cluster.acme import acme
from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.output import exit_if_json, print_table, say
from raftmft.text.display import one_line

_SOURCES = {
    "site": "from the setting https_certificate",
    "cluster": "issued by the cluster (see raftmft https ca)",
    "acme": "issued by ACME (see raftmft https acme show)",
}


@click.group(cls=NodeGroup, epilog="Example: raftmft https show")
def https() -> None:
    """Show the HTTPS port and its certificate.

    The port serves the web client, links and the file API. To turn it on, set https_port in each host's raftmft.toml
    and restart the node.

    The log omits TLS handshakes that look like health checks: those that send nothing, are reset without an alert, or
    close right afterward, as some clients also do if the certificate has the wrong name.
    """


https.add_command(acme)


@https.command(epilog="Example: raftmft https show -o json")
def show(client: Client, output: str) -> None:
    """Show the members' HTTPS addresses and this node's certificate.

    Members share connections only within a certificate group, whose certificates have the same names and root CA.

    Clients that need RSA get a second, 2048-bit certificate of the cluster, which is created on first use. That needs
    a quorum: without one, they get the previous RSA certificate, or their handshake fails. All members share its key,
    which changes every 30 days and with the CA, but not with an upgrade or a rotation of the cluster key.
    """
    about = client.get("/api/v1/https")
    exit_if_json(output, about)
    print_table(
        ("member", "url", "certificate group"),
        [(one["name"], one["url"] or "off", one["certificate_group"] or "none") for one in about["members"]],
    )
    click.echo(f"public URL: {about['public_url'] or 'not set (option https.public_url)'}")
    print_certificate(about)


def print_certificate(about: dict[str, Any]) -> None:
    """Prints the `certificate` and `problem` of an API response."""
    if certificate := about["certificate"]:
        click.echo(f"certificate of this node: {_SOURCES[certificate['source']]}, valid until {certificate['expires']}")
        click.echo(f"names: {one_line(', '.join(certificate['names']))}")
    if about["problem"]:
        click.echo(f"problem: {one_line(about['problem'])}")


@https.command(epilog="Example: raftmft https ca > https-ca.crt")
def ca(client: Client, output: str) -> None:
    """Print the CA certificate that HTTPS clients must trust.

    This CA issues the port's certificate unless you use ACME or the setting https_certificate. It is the same on all
    members, and contains no secret. Give it to clients, as in 'curl --cacert https-ca.crt'. While the CA is
    being rotated (see 'raftmft ca status'), the output is a bundle of the new and the previous CA.

    The certificate names the hosts of https.public_url and ftp.public_address, all members' advertise addresses,
    certificate_names and localhost, which any client can read. It is replaced when these change and every 30 days, so
    clients should trust the CA instead of pinning the certificate.

    This CA is not the one in keys/ca.crt, so the port's key cannot impersonate a member. Removing a member and
    'raftmft recover' keep it, but a cluster that is restored from a backup has a new CA, which the clients need.
    """
    certificate = client.get("/api/v1/https")["ca"]
    say(output, {"ca": certificate}, certificate.rstrip("\n"))
