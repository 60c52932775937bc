"""raftmft mail"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import read_text
from raftmft.cli.common.output import print_json, print_warnings, say
from raftmft.errors import RaftmftError
from raftmft.text.display import one_line

_PATH = "/api/v1/mail"
TEST_LIMIT_S = 90.0
_FILES = ("password", "client_secret", "refresh_token", "ca")
_OAUTH = ("tenant", "token_url", "client_id", "scope")


@click.group(cls=NodeGroup, epilog="Example: raftmft mail show")
def mail() -> None:
    """Set and test the cluster's mail server.

    It sends invitations, password resets and links, and the mail of rules that name no server of their own.

    A 4xx reply to AUTH counts as an outage, and a 5xx as a refused login. A refusal of MAIL, codes such as 4.3.2,
    5.1.8, 5.1.90, 5.2.0 and 5.4.5, and 5.2.2 after DATA count against the sender. A policy's 5.7.x to RCPT is retried.
    A message fails with codes such as 5.1.1, 5.1.2 and 5.1.10, with 5.2.1, 5.2.2 or a plain 550, 551 or 553 to RCPT,
    and with any other 5xx after DATA.
    """


@mail.command(
    "set",
    headings={"OAuth": "--tenant --token-url --client-* --refresh-token-file --scope"},
    epilog="Example: raftmft mail set --server smtp.example.com --from files@example.com --user files "
    "--password-file password.txt",
)
@click.option("--server", metavar="HOST[:PORT]", help="The SMTP server.")
@click.option("--from", "sender", metavar="ADDRESS", help="The sender's address.")
@click.option(
    "--tls",
    type=click.Choice(["starttls", "implicit", "no"]),
    help="The encryption: starttls (port 587, the default), implicit (465) or no (25).",
)
@click.option(
    "--ca-file",
    type=click.Path(),
    help="PEM file with the only CAs to trust, or 'none' to trust those of the system again.",
)
@click.option("--user", help="The user for the login. With OAuth, the default is the sender's address.")
@click.option("--password-file", type=click.Path(), help="File that contains the password, or - for standard input.")
@click.option("--tenant", help="OAuth with Microsoft 365: the ID or domain of the tenant.")
@click.option("--token-url", metavar="URL", help="OAuth with another provider: its token endpoint.")
@click.option("--client-id", help="OAuth: the client ID.")
@click.option("--client-secret-file", type=click.Path(), help="OAuth: file that contains the client secret.")
@click.option("--refresh-token-file", type=click.Path(), help="OAuth: file that contains a refresh token, for Google.")
@click.option("--scope", help="OAuth: the scope. With --tenant, the default is that of Exchange Online.")
@click.option("--no-login", is_flag=True, help="Remove the user, the OAuth settings and their secrets.")
def set_server(client: Client, output: str, sender: str | None, no_login: bool, **options: Any) -> None:
    """Set the mail server, or change some of its settings.

    If you change the server, its encryption or the login, give the secrets again. Messages that are waiting after an
    error are retried immediately. Giving the original refresh token again does not replace a rotated one.

    A password is sent with AUTH PLAIN, LOGIN or CRAM-MD5, and an OAuth token with XOAUTH2.
    """
    body = dict.fromkeys(("user", *_OAUTH), "") if no_login else {}
    for name in _FILES:
        if (file := options.pop(f"{name}_file")) is not None:
            body[name] = "" if file == "none" else read_text(file, f"the {name.replace('_', ' ')} file")
    body |= {name: value for name, value in {**options, "from": sender}.items() if value is not None}
    _print(output, client.call("PATCH", _PATH, body))


@mail.command(epilog="Example: raftmft mail show")
def show(client: Client, output: str) -> None:
    """Show the mail server and the numbers of messages."""
    _print(output, client.get(_PATH))


@mail.command(epilog="Example: raftmft mail test ops@example.com")
@click.argument("address")
def test(client: Client, output: str, address: str) -> None:
    """Send a test message and show the server's answer.

    The member that receives the command sends the message to ADDRESS once, without the queue.
    """
    result = client.call("POST", f"{_PATH}/test", {"to": address}, timeout_s=TEST_LIMIT_S)
    if result["ok"]:
        say(output, result, one_line(f"the server accepted the message from {result['member']}: {result['answer']}"))
        return
    if output == "json":
        print_json(result)
    raise RaftmftError(one_line(f"{result['member']} could not send the message: {result['answer']}"))


@mail.command(cls=PreviewedCommand, epilog="Example: raftmft mail remove --dry-run")
def remove(client: Client, output: str, preview: Preview) -> None:
    """Remove the mail server and its secrets."""
    preview.confirm("mail remove", "Remove the mail server?")
    say(output, client.call("DELETE", _PATH), "the mail server was removed")


def _print(output: str, value: dict[str, Any]) -> None:
    server = value["server"]
    counts = value["messages"]
    lines = ["no mail server; see raftmft mail set --help"]
    if server is not None:
        encryption = {"starttls": "STARTTLS", "implicit": "implicit TLS", "no": "unencrypted"}[server["tls"]]
        lines = [
            f"server: {server['server']} ({encryption}{', own CA' if server['ca'] else ''})",
            f"from: {server['from']}",
            f"login: {_login(server)}",
            f"public URL: {value['public_url'] or 'not set'}",
        ]
    if value["link_rule"]:
        lines.append(f"links use the mail action of the rule {value['link_rule']} (option links.mail_rule)")
    hint = "; see raftmft event list --rule :mail" if counts["waiting"] or counts["failed"] else ""
    lines.append(
        f"messages: {counts['done']} accepted by the mail server, {counts['waiting']} waiting, "
        f"{counts['failed']} failed{hint}"
    )
    say(output, value, "\n".join(map(one_line, lines)))
    print_warnings(value["problems"])


def _login(server: dict[str, Any]) -> str:
    if not server["client_id"]:
        return f"{server['user']} with a password" if server["user"] else "none"
    provider = f"the tenant {server['tenant']}" if server["tenant"] else server["token_url"]
    return f"{server['user'] or server['from']} with OAuth, as client {server['client_id']} of {provider}"
