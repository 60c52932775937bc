"""raftmft https acme"""

from __future__ import annotations

import time
from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import DurationOrNone, read_text
from raftmft.cli.common.output import print_json, print_warnings, say, second
from raftmft.errors import NoQuorum, RaftmftError
from raftmft.text.display import one_line

_PATH = "/api/v1/https/acme"
POLL_S = 0.3
MAX_OUTAGES = 10
_no_wait = click.option("--no-wait", is_flag=True, help="Return at once. The order continues in the cluster.")


@click.group(cls=NodeGroup, epilog="Example: raftmft https acme show")
def acme() -> None:
    """Get and renew the certificate automatically.

    A certificate authority (CA) that speaks ACME, such as Let's Encrypt, issues one certificate for HTTPS and FTPS on
    all members. A host with the setting https_certificate keeps its own, until you remove that and restart its node.
    One member orders, through the host's proxy if it has one, and every member answers the TLS-ALPN-01 challenge.
    """


@acme.command(epilog="Example: raftmft https acme enable files.example.com --agree-terms")
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
@click.option("--directory", metavar="URL", help="The CA's ACME directory. The default is that of Let's Encrypt.")
@click.option(
    "--ca-file",
    type=click.Path(),
    help="PEM file with the only CAs to trust for that URL, or 'none' to trust those of the system again.",
)
@click.option("--contact", metavar="ADDRESS", help="The mail address at which the CA can reach you, or 'none'.")
@click.option("--agree-terms", is_flag=True, help="Agree to the CA's terms of service.")
@click.option(
    "--eab-kid",
    metavar="ID",
    help="External account binding: the key ID, or 'none'. Another ID registers a new account.",
)
@click.option(
    "--eab-key-file",
    type=click.Path(),
    help="External account binding: file that contains the HMAC key, or - for standard input.",
)
@click.option(
    "--key-type",
    type=click.Choice(["rsa", "ecdsa"]),
    help="The certificate's key. The default is rsa, which older clients need.",
)
@click.option(
    "--profile",
    metavar="NAME",
    help="A certificate profile that the CA offers, such as shortlived, or 'none' for its default.",
)
@click.option(
    "--dns-program",
    metavar="PATH",
    help="Validate by DNS with this program, which the setting commands must allow, or 'none'.",
)
@click.option(
    "--dns-wait", "dns_wait_s", type=DurationOrNone(), help="How long DNS records take to spread. The default is 60s."
)
@_no_wait
def enable(
    client: Client,
    output: str,
    names: tuple[str, ...],
    ca_file: str | None,
    eab_key_file: str | None,
    agree_terms: bool,
    no_wait: bool,
    **options: str | int | None,
) -> None:
    """Order a certificate for these names, and keep renewing it.

    The CA connects to port 443 of each NAME, unless you give --dns-program. Clients that trust only the cluster's CA
    will reject the new certificate. Run the command again to change the names or options; omitted options are kept.

    Another --directory or --eab-kid registers a new account and orders a certificate, whereas --contact only updates
    the account. With a new directory, give --agree-terms, --ca-file, the binding and the profile again. A binding is
    sent only to register, so it may be valid for one use. Some profiles omit the common name, which old clients
    may need.
    """
    body: dict[str, Any] = {
        name: "" if value == "none" else value for name, value in options.items() if value is not None
    }
    if ca_file is not None:
        body["ca"] = "" if ca_file == "none" else read_text(ca_file, "the CA file")
    if eab_key_file is not None:
        body["eab_key"] = read_text(eab_key_file, "the key file")
    if agree_terms:
        body["agree_terms"] = True
    _follow(client, output, client.call("PATCH", _PATH, {"names": list(names), **body}), no_wait)


@acme.command(epilog="Example: raftmft https acme show")
def show(client: Client, output: str) -> None:
    """Show the certificate, its next renewal, and any problem.

    It includes the CA's renewal window. The cluster asks for that as often as the CA says, between every minute and
    every day. Several orders within a week delay an early replacement by up to a day. While the CA works on an order,
    the cluster follows a Retry-After of up to an hour, and asks every 30 seconds if it is longer.
    """
    about = client.get(_PATH)
    _print(output, about)
    if about["problem"] and output != "json":
        click.echo(f"problem: {one_line(about['problem'])}")


@acme.command(epilog="Example: raftmft https acme renew")
@click.option("--new-account", is_flag=True, help="Also replace the account and its key, as after the theft of a host.")
@click.option("--keep-account", is_flag=True, help="Withdraw a --new-account that the CA has not accepted.")
@_no_wait
def renew(client: Client, output: str, new_account: bool, keep_account: bool, no_wait: bool) -> None:
    """Order a new certificate with a new key now.

    This is refused while it would exceed a rate limit of the CA. The current certificate is used until the new one
    arrives. If the member that runs an order fails, another continues it. After a failure, the longer waits between
    automatic retries shrink to a sixteenth of the remaining time, but not below an hour.

    A deactivated account needs --new-account, but one that the CA has lost is registered again automatically.
    """
    body = {"new_account": new_account} | ({"keep_account": True} if keep_account else {})
    _follow(client, output, client.call("POST", f"{_PATH}/renew", body), no_wait)


@acme.command(cls=PreviewedCommand, epilog="Example: raftmft https acme disable --dry-run")
def disable(client: Client, output: str, preview: Preview) -> None:
    """Stop using ACME, and delete its certificate and keys."""
    preview.confirm("https acme disable", "Disable ACME?")
    say(output, client.call("DELETE", _PATH), "ACME is off")


def _follow(client: Client, output: str, about: dict[str, Any], no_wait: bool) -> None:
    """Prints each step to standard error until the order has ended. Raises RaftmftError if it has failed."""
    shown = None
    outages = 0
    warnings = about["warnings"]
    while about["state"] == "ordering" and not no_wait:
        if (order := about["order"]) and order != shown and output != "json":
            click.echo(one_line(f"{order['member']}: {order['step']}"), err=True)
            shown = order
        time.sleep(POLL_S)
        try:
            about = client.get(_PATH)
        except NoQuorum:
            if (outages := outages + 1) > MAX_OUTAGES:
                raise
    about["warnings"] = list(dict.fromkeys(warnings + about["warnings"]))
    if about["state"] in ("valid", "ordering"):
        _print(output, about)
        return
    if output == "json":
        print_json(about)
    print_warnings(about["warnings"])
    raise RaftmftError(one_line(f"no certificate was issued: {about['problem'] or 'ACME was disabled'}"))


def _print(output: str, about: dict[str, Any]) -> None:
    settings = about["settings"]
    certificate = about["certificate"]
    order = about["order"]
    if settings is None:
        say(output, about, "ACME is off; see raftmft https acme enable --help")
        return
    lines = [
        f"state: {about['state']}",
        f"names: {', '.join(settings['names'])}",
        f"directory: {settings['directory']}",
        f"account: {about['account_url'] or 'none yet'}",
        "challenge: " + (f"DNS-01 with {settings['dns_program']}" if settings["dns_program"] else "TLS-ALPN-01"),
        "certificate: "
        + (
            f"for {', '.join(certificate['names'])}, valid until {second(certificate['expires'])}"
            if certificate
            else "none yet"
        ),
        f"order: {order['step']}, on {order['member']}" if order else f"next order: {second(about['next_order'])}",
    ]
    if settings.get("profile"):
        lines.insert(3, f"profile: {settings['profile']}")
    if window := about["renewal_window"]:
        lines.append(
            f"the CA's renewal window: {second(window['start'])} to {second(window['end'])}"
            + (window["explanation_url"] and f"; see {window['explanation_url']}")
        )
    say(output, about, "\n".join(map(one_line, lines)))
    print_warnings(about["warnings"])
