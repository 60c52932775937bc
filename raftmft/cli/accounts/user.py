"""raftmft user"""

from __future__ import annotations

import shlex
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.accounts.api_key import api_key
from raftmft.cli.accounts.importing.command import import_users
from raftmft.cli.accounts.invitations import invite, uninvite
from raftmft.cli.accounts.login_check import refusals
from raftmft.cli.accounts.rename import rename
from raftmft.cli.accounts.revoke import revoke
from raftmft.cli.accounts.totp import totp
from raftmft.cli.accounts.user_oidc import oidc
from raftmft.cli.accounts.user_overview import overview
from raftmft.cli.accounts.user_show import COLUMNS, key_limits_text, show, user_row
from raftmft.cli.backup.recreation import restore_user
from raftmft.cli.common.client import REMOVAL_TIMEOUT_S, Client, ConfirmedCommand, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import LAST_SECOND, Duration, Moment, Networks, new_password, public_keys
from raftmft.cli.common.output import exit_if_json, print_list, print_table, print_warnings, progress, say
from raftmft.cli.common.terms import ACCOUNT_HEADINGS, given, label, route, term_options
from raftmft.core.identity.access.fields import USER
from raftmft.core.identity.credentials.key_restrictions import parse_key_line
from raftmft.core.identity.credentials.public_keys import described
from raftmft.core.state import Refuse


@click.group(cls=NodeGroup, epilog="Example: raftmft user add acme --key acme.pub --quota 50GiB")
def user() -> None:
    """Manage SFTP users and their keys.

    A change takes effect on all nodes immediately.
    """


user.add_command(api_key)
user.add_command(totp)
user.add_command(invite)
user.add_command(uninvite)
user.add_command(oidc)
user.add_command(overview)
user.add_command(import_users)
user.add_command(restore_user)
user.add_command(rename)
user.add_command(revoke)
user.add_command(show)
user.add_command(refusals)


_must_change = click.option(
    "--must-change-password/--may-keep-password",
    default=None,
    help="Whether the user must choose a new password at the next password login.",
)


@user.command(
    cls=ConfirmedCommand,
    headings=ACCOUNT_HEADINGS,
    epilog="Example: echo secret | raftmft user add acme --password-stdin --key acme.pub",
)
@click.argument("name")
@click.option(
    "--password-stdin",
    is_flag=True,
    help="Read the password from standard input as one line. On a terminal, you are prompted for it.",
)
@click.option(
    "--key",
    "keys",
    multiple=True,
    type=click.Path(exists=True, dir_okay=False),
    help="File with one or more public keys. Can be repeated.",
)
@click.option("--read-only", is_flag=True, help="Allow the user to list and download, but not to change anything.")
@_must_change
@term_options(USER)
def add(client: Client, output: str, name: str, password_stdin: bool, keys: tuple[str, ...], **terms: Any) -> None:
    """Add a user with its own home directory.

    NAME is the login name. A user without a password or key is created, but can only log in with a certificate until
    you add one. Passwords can contain any character.
    """
    body = {"name": name, "keys": [line for file in keys for line in public_keys(file)], **given(terms)}
    if password_stdin:
        body["password"] = new_password()
    value = client.call("POST", "/api/v1/users", body)
    exit_if_json(output, value)
    click.echo(f"user {name} added")
    print_warnings(value.get("warnings", ()))
    if not keys and not password_stdin and body.get("protocols") != "as2" and not body.get("oidc_groups"):
        step = (
            f"invite the user: raftmft user invite {shlex.quote(name)}"
            if body.get("email")
            else f"add a key: raftmft user key add {shlex.quote(name)} FILE"
        )
        click.echo(f"{name} cannot log in yet, except with a certificate; {step}", err=True)


@user.command("list", epilog="Example: raftmft user list --unused 90d")
@click.option("--contains", metavar="TEXT", help="Only users with this text in their name, display name or address.")
@click.option(
    "--unused",
    type=Duration(),
    help="Only users without a session, a run of a pull job or a visit to a link in this period, like 90d. "
    "Accounts that were created in the period are omitted.",
)
def list_users(client: Client, output: str, contains: str | None, unused: int | None) -> None:
    """List the users.

    Files and space count only the home, not shared folders. An enabled user who cannot log in by any protocol is
    marked, but login hours, bans, session limits and the answers of LDAP directories are not checked for that.
    """
    users = client.get("/api/v1/users", contains=contains, unused_s=unused)["users"]
    used = [field for field in ("display_name", "email") if any(u.get(field) for u in users)]
    print_list(
        output, users, (*COLUMNS, *map(label, used)), lambda u: (*user_row(u), *(u[field] or "-" for field in used))
    )


@user.command(epilog="Example: raftmft user sheet acme --address files.example.com:22 > acme.txt")
@click.argument("name")
@click.option(
    "--address",
    metavar="HOST[:PORT]",
    help="The address that the partner connects to, such as that of a load balancer.  [default: the option "
    "sftp.public_address, or the members' addresses]",
)
def sheet(client: Client, output: str, name: str, address: str | None) -> None:
    """Print a connection sheet to send to a partner.

    The sheet of the user NAME has the host, port, host key fingerprints, folders, limits and an example command. It
    never contains a password. Nor does it have notes or group names. During a rotation, it includes the next host keys,
    and for an AS2 partner the URL, both IDs and your certificates.
    """
    value = client.get(f"{route(USER, name)}/sheet", address=address)
    exit_if_json(output, value)
    click.echo(value["text"], nl=False)
    for line in value["warnings"]:
        click.echo(f"warning: {line}", err=True)


@user.command(
    "set",
    cls=ConfirmedCommand,
    headings=ACCOUNT_HEADINGS,
    epilog="Example: raftmft user set acme --quota 100GiB --max-sessions 8",
)
@click.argument("name")
@click.option(
    "--password-stdin",
    is_flag=True,
    help="Read the new password from standard input as one line. On a terminal, you are prompted for it.",
)
@click.option("--read-only/--read-write", default=None, help="Whether the user is limited to listing and downloading.")
@_must_change
@term_options(USER)
def set_user(client: Client, output: str, name: str, password_stdin: bool, **terms: Any) -> None:
    """Change the settings of a user.

    NAME is the user. Settings that you omit are kept. A new password leaves keys, links and most sessions valid, so the
    command lists them. To end them, use 'raftmft user revoke'. --email does not change the name, so a former address
    that is also the name still signs in.
    """
    body = given(terms)
    if password_stdin:
        body["password"] = new_password()
    if not body:
        raise click.UsageError("nothing to set: give at least one option, like --quota 100GiB.")
    _change(client, output, name, body, "changed")


@user.command(cls=PreviewedCommand, epilog="Example: raftmft user disable acme")
@click.argument("name")
def disable(client: Client, output: str, preview: Preview, name: str) -> None:
    """Disable a user and end its sessions.

    The user NAME cannot log in until it is enabled again. No files are deleted.
    """
    preview.confirm("user disable", f"Disable user {name}?", name=name)
    _change(client, output, name, {"enabled": False}, "disabled")


@user.command(epilog="Example: raftmft user enable acme")
@click.argument("name")
def enable(client: Client, output: str, name: str) -> None:
    """Enable a disabled user.

    The user NAME can log in again.
    """
    _change(client, output, name, {"enabled": True}, "enabled")


def _change(client: Client, output: str, name: str, body: dict[str, Any], done: str) -> None:
    value = client.call("PATCH", f"/api/v1/users/{quote(name, safe='')}", body)
    exit_if_json(output, value)
    click.echo(f"user {name} {done}")
    print_warnings(value.get("warnings", ()))


@user.command(cls=PreviewedCommand, epilog="Example: raftmft user remove acme --yes")
@click.argument("name")
def remove(client: Client, output: str, preview: Preview, name: str) -> None:
    """Remove a user, and move its files to the trash.

    NAME is the user. The command always asks for confirmation unless --yes is given. Its preview lists what will still
    refer to the name, and warns of privately received files.
    """
    preview.confirm("user remove", f"Remove user {name} and all its files?", always_ask=True, name=name)
    with progress("removing"):
        value = client.call("DELETE", f"/api/v1/users/{quote(name, safe='')}", timeout_s=REMOVAL_TIMEOUT_S)
    say(output, value, "\n".join([f"user {name} removed", *value["trash"]]))


@user.group(epilog="Example: raftmft user key add acme acme.pub")
def key() -> None:
    """Manage a user's public keys."""


@key.command("add", epilog="Example: raftmft user key add acme acme.pub --from 192.0.2.0/24 --expires 2027-03-01")
@click.argument("name")
@click.argument("file", type=click.Path(exists=True, dir_okay=False))
@click.option(
    "--from",
    "source",
    type=Networks(),
    metavar="NETWORKS",
    help="Accept the key only from these networks, such as 192.0.2.0/24,!192.0.2.7.",
)
@click.option(
    "--expires",
    type=Moment(LAST_SECOND),
    metavar="TIME",
    help="When the key expires (UTC), such as 2027-03-01 (the end of that day), 2027-03-01T18:00:00Z or 30d.",
)
def add_key(client: Client, output: str, name: str, file: str, source: str | None, expires: str | None) -> None:
    """Add public keys to a user.

    Adds each key in FILE that the user NAME does not have yet. As in authorized_keys, a key can be preceded by the
    options from="..." and expiry-time="...", which work like --from and --expires.

    Networks must be IP addresses, and an expiry-time without a time of day means the start of that day. Options that
    apply to every user anyway, such as restrict and no-pty, are accepted. Other options and private keys are refused. A
    key that a mail program has wrapped or quoted is accepted.
    """
    path = f"/api/v1/users/{quote(name, safe='')}/keys"
    limits = {"from": source, "expires": expires}
    lines = public_keys(file)
    if len(lines) > 1:
        lines = _not_yet(client.get(path)["keys"], lines)
    for line in lines:
        value = client.call("POST", path, {"key": line, **given(limits)})
        say(output, value, f"key {value['fingerprint']} added to {name}")


def _not_yet(known: list[dict[str, Any]], lines: list[str]) -> list[str]:
    """Returns the lines of the new keys, without duplicates. Validates all of them before any is added."""
    found = {key["fingerprint"]: "" for key in known}
    for line in lines:
        try:
            fingerprint = parse_key_line(line)[1]
        except Refuse as refusal:
            raise click.UsageError(f"{refusal.rejection.text}; no key was added.") from None
        if fingerprint in found:
            click.echo(f"key {fingerprint} already exists", err=True)
        else:
            found[fingerprint] = line
    return [line for line in found.values() if line]


@key.command("list", epilog="Example: raftmft user key list acme")
@click.argument("name")
def list_keys(client: Client, output: str, name: str) -> None:
    """List a user's public keys.

    Shows the type, size, fingerprint, comment and limits of each key of the user NAME. JSON output includes the whole
    key.
    """
    keys = client.get(f"/api/v1/users/{quote(name, safe='')}/keys")["keys"]
    exit_if_json(output, keys)
    rows = [
        (kind, bits, k["fingerprint"], comment, key_limits_text(k) if k["from"] or k["expires"] else "")
        for k in keys
        for kind, bits, comment in [described(k["key"])]
    ]
    count = 5 if any(row[-1] for row in rows) else 4
    print_table(("type", "bits", "fingerprint", "comment", "limits")[:count], [row[:count] for row in rows])


@key.command("remove", cls=PreviewedCommand, epilog="Example: raftmft user key remove acme SHA256:...")
@click.argument("name")
@click.argument("fingerprint")
def remove_key(client: Client, output: str, preview: Preview, name: str, fingerprint: str) -> None:
    """Remove a public key from a user.

    NAME is the user, and FINGERPRINT is from 'raftmft user key list'.
    """
    preview.confirm("user key remove", "Remove the key?", name=name, fingerprint=fingerprint)
    value = client.call(
        "DELETE", f"/api/v1/users/{quote(name, safe='')}/keys?fingerprint={quote(fingerprint, safe='')}"
    )
    say(output, value, f"key removed from {name}")
