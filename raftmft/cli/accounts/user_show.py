"""raftmft user show"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.accounts.invitations import print_invitation
from raftmft.cli.accounts.login_check import print_login_check
from raftmft.cli.accounts.totp import totp_text
from raftmft.cli.common.client import Client, NodeCommand
from raftmft.cli.common.output import exit_if_json, print_json, print_table, second, usage_text
from raftmft.cli.common.terms import label, print_terms, route, value_text
from raftmft.core.identity.access.fields import DEFAULTS, USER
from raftmft.core.identity.access.rights import WORDS
from raftmft.text.display import counted

COLUMNS = ("name", "uid", "login", "keys", "password", "home", "shared folders", "sessions", "access", "last login")
MAX_LISTED_FOLDERS = 3


def user_row(u: dict[str, Any]) -> tuple[Any, ...]:
    """Returns the cells of a user in the table of `user list`."""
    state = u["state"]
    folders = u["shared_folders"]
    usage = f"{counted(u['files'], 'file')}, {usage_text(u)}" if u["files"] else usage_text(u)
    uses_home = u["has_home"] or u["files"] or u["used_bytes"]
    return (
        u["name"],
        u["uid"],
        "enabled, cannot log in" if state == "enabled" and u["login_problem"] else state,
        len(u["keys"]),
        "yes" if u["has_password"] else "no",
        usage if uses_home else "none",
        ",".join(folders) or "-" if len(folders) <= MAX_LISTED_FOLDERS else counted(len(folders), "folder"),
        f"{u['sessions']} of {u['max_sessions'] or 'unlimited'}",
        "read only" if u["read_only"] else "read and write",
        f"{u['last_login']} from {u['last_address']}" if u["last_login"] else "-",
    )


@click.command(cls=NodeCommand, epilog="Example: raftmft user show acme --effective /inbox/a.csv")
@click.argument("name")
@click.argument("path", required=False)
@click.option(
    "--effective",
    is_flag=True,
    help="Show the rights and limits that apply, including those from groups, and where each comes from.",
)
@click.option("--address", metavar="IP", help="Check logins from this client address, against networks and bans.")
def show(client: Client, output: str, name: str, path: str | None, effective: bool, address: str | None) -> None:
    """Show a user, and whether it can log in.

    NAME is the user. PATH is a path as the user sees it; if it is given, the effective rights at that path are shown.
    Otherwise, the settings are followed by whether each protocol admits the user, the reasons with their fixes, and
    recent refused logins. The check covers the account's status, limits, credentials, second factor, LDAP, ports, a
    pause after a restore, and bans of the user's recent addresses.
    """
    if effective or path is not None:
        if address:
            raise click.UsageError("--address checks logins, not rights: omit PATH and --effective.")
        (print_json if output == "json" else _print_effective)(client.get(f"{route(USER, name)}/effective", path=path))
        return
    value = client.get(f"/api/v1/users/{quote(name, safe='')}")
    check = client.get(f"{route(USER, name)}/login-check", address=address)
    exit_if_json(output, value | {"login_check": check})
    print_table(COLUMNS, [user_row(value)])
    click.echo(totp_text(value))
    _print_password(value)
    print_invitation(value)
    for key in value["keys"]:
        click.echo(f"key {key['fingerprint']} {key_limits_text(key)}")
    print_terms(
        {field: value.get(field) for field in DEFAULTS[USER]},
        ("enabled", "read_only", "keys", "quota_bytes", "max_sessions"),
    )
    print_login_check(check)


def _print_password(user: dict[str, Any]) -> None:
    if expires := user["password_expires"]:
        changed = f"changed {second(user['password_changed'])}, " if user["password_changed"] else ""
        click.echo(f"password {changed}{'expired' if user['password_expired'] else 'expires'} {second(expires)}")


def _print_effective(value: dict[str, Any]) -> None:
    def source(rule: dict[str, Any]) -> str:
        who = f"group {', '.join(rule['groups'])}" if rule["groups"] else "user"
        return who if rule["rule"] == rule["path"] else f"{who}, at {rule['rule']}"

    print_table(
        ("path", "folder", "rights", "rule of"),
        [
            (
                rule["path"],
                rule["folder"] or "(home)",
                "all" if len(rule["rights"]) == len(WORDS) else ",".join(rule["rights"]) or "none",
                source(rule),
            )
            for rule in value["rules"]
        ],
    )
    click.echo(f"\nprotocols: {', '.join(value['protocols']) or 'none, so the user cannot log in'}")
    if value["start_directory"] != "/":
        print_terms({"start_directory": value["start_directory"]})
    if value["limits"]:
        click.echo()
        print_table(
            ("limit", "value", "of"),
            [(label(one["limit"]), value_text(one["limit"], one["value"]), one["of"]) for one in value["limits"]],
        )


def key_limits_text(key: dict[str, Any]) -> str:
    """Describes from which networks and until when a key is accepted."""
    return f"from {','.join(key['from']) or 'anywhere'}, until {key['expires'] or 'removed'}"
