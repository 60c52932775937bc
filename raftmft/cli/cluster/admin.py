"""raftmft admin"""

from __future__ import annotations

import os
import shlex
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import Duration, read_text
from raftmft.cli.common.output import print_list, say
from raftmft.core.identity.admins.accounts import MAX_INVITATION_MS
from raftmft.core.identity.admins.tokens import ADMIN_ROLES
from raftmft.text.addresses import is_loopback_url

ROLE = click.Choice(ADMIN_ROLES)
TUNNEL = "RAFTMFT_ADMIN_TUNNEL"
"""The Helm chart sets this variable to the command that forwards the admin port to an administrator's machine."""
_ttl = click.option(
    "--ttl",
    type=Duration(MAX_INVITATION_MS // 86_400_000),
    default="1d",
    show_default=True,
    help="How long the link is valid, such as 30m or 2d.",
)


@click.group(cls=NodeGroup, epilog="Example: raftmft admin invite ann --role admin")
def admin() -> None:
    """Manage administrator accounts for the control panel.

    The audit log records their sign-ins and changes under the user admin:NAME, and failed sign-ins as login_refused.
    """


@admin.command(epilog="Example: raftmft admin add ann --role operator")
@click.argument("name")
@click.option(
    "--role",
    type=ROLE,
    required=True,
    help="viewer: read-only. operator: can also manage users, sessions and bans. admin: full access. "
    "manager: manages only the users of groups that list this account as a manager.",
)
def add(client: Client, output: str, name: str, role: str) -> None:
    """Add an administrator account.

    NAME is the name of the new account. It cannot sign in until its owner has opened a link from 'raftmft admin invite'
    and set up a password and one-time codes.
    """
    say(
        output,
        client.call("POST", "/api/v1/admins", {"name": name, "role": role}),
        f"administrator {name} added; to get the link for the first sign-in, run: raftmft admin invite "
        f"{shlex.quote(name)}",
    )


@admin.command(epilog="Example: raftmft admin invite ann --role admin")
@click.argument("name")
@click.option(
    "--role", type=ROLE, help="Create the account first, with this role. See 'raftmft admin add' for the roles."
)
@_ttl
def invite(client: Client, output: str, name: str, role: str | None, ttl: int) -> None:
    """Print the link for an administrator's first sign-in.

    NAME is the account. The link works once and replaces any earlier link. It is the only text on standard output.
    """
    if role and (name, role) not in [(one["name"], one["role"]) for one in client.get("/api/v1/admins")["admins"]]:
        client.call("POST", "/api/v1/admins", {"name": name, "role": role})
    _link(client, output, name, {"ttl_s": ttl})


@admin.command(cls=PreviewedCommand, epilog="Example: raftmft admin reset ann")
@click.argument("name")
@_ttl
def reset(client: Client, output: str, preview: Preview, name: str, ttl: int) -> None:
    """Reset an administrator's password and one-time codes.

    Use this after a password or phone is lost. It deletes the password and one-time codes of the account NAME, signs
    the account out, and prints a new invitation link.
    """
    # a reset removes a keeper just as a removal does
    preview.confirm("admin remove", f"Reset administrator {name}?", name=name)
    _link(client, output, name, {"ttl_s": ttl, "reset": True})


@admin.command("list", epilog="Example: raftmft admin list")
def list_admins(client: Client, output: str) -> None:
    """List the administrator accounts."""
    admins = client.get("/api/v1/admins")["admins"]
    print_list(
        output,
        admins,
        ("name", "role", "state", "signs in by", "last sign-in"),
        lambda one: (
            one["name"],
            one["role"],
            "enabled" if one["enabled"] else "disabled",
            one["signs_in_by"],
            one["last_sign_in"] or "never",
        ),
    )


@admin.command("set-role", epilog="Example: raftmft admin set-role ann viewer")
@click.argument("name")
@click.argument("role", type=ROLE)
def set_role(client: Client, output: str, name: str, role: str) -> None:
    """Change an administrator's role.

    NAME is the account, and the last argument is its new role, which takes effect immediately. See 'raftmft admin add'
    for the roles.
    """
    say(output, client.call("PATCH", _path(name), {"role": role}), f"{name} has the role {role}")


@admin.command(epilog="Example: raftmft admin disable ann")
@click.argument("name")
def disable(client: Client, output: str, name: str) -> None:
    """Disable an administrator account.

    The account NAME is signed out everywhere and cannot sign in until it is enabled again.
    """
    say(output, client.call("PATCH", _path(name), {"enabled": False}), f"administrator {name} disabled")


@admin.command(epilog="Example: raftmft admin enable ann")
@click.argument("name")
def enable(client: Client, output: str, name: str) -> None:
    """Enable a disabled administrator account.

    The account NAME can sign in again.
    """
    say(output, client.call("PATCH", _path(name), {"enabled": True}), f"administrator {name} enabled")


@admin.command(cls=PreviewedCommand, epilog="Example: raftmft admin remove ann")
@click.argument("name")
def remove(client: Client, output: str, preview: Preview, name: str) -> None:
    """Remove an administrator account.

    NAME is the account. Anyone who signs in through the identity provider gets a new account at the next sign-in, so
    disable such an account instead.
    """
    preview.confirm("admin remove", f"Remove administrator {name}?", name=name)
    say(output, client.call("DELETE", _path(name)), f"administrator {name} removed")


@admin.group(epilog="Example: raftmft admin oidc show")
def oidc() -> None:
    """Manage single sign-on with OpenID Connect."""


@oidc.command(
    "set",
    epilog="Example: raftmft admin oidc set https://login.example --client-id raftmft "
    "--secret-file secret.txt --grant sftp-admins=admin",
)
@click.argument("issuer")
@click.option(
    "--client-id", required=True, help="The client ID under which this cluster is registered at the provider."
)
@click.option(
    "--secret-file", type=click.Path(), help="File that contains the client secret. Omit it for a public client."
)
@click.option(
    "--grant",
    "grants",
    multiple=True,
    required=True,
    metavar="VALUE=ROLE",
    help="Give ROLE to anyone whose claim contains VALUE. Can be repeated.",
)
@click.option(
    "--claim",
    default="groups",
    show_default=True,
    help="The claim in the ID token or userinfo that --grant is matched against, such as roles.",
)
@click.option(
    "--scope", default="openid profile email", show_default=True, help="The scopes to request from the provider."
)
def set_provider(client: Client, output: str, secret_file: str | None, **provider: Any) -> None:
    """Set the OpenID Connect provider.

    ISSUER is the provider's issuer URL. Administrators who signed in through the previous provider are signed out. A
    userinfo response must be for the same subject, at most 1 MiB, and neither a redirect nor encrypted, and a signed
    one is verified. Otherwise the sign-in fails, the role is unchanged, and the node logs the reason.
    """
    secret = read_text(secret_file, "the secret file").strip() if secret_file else ""
    _tell_provider(output, client.call("PUT", "/api/v1/oidc", {**provider, "client_secret": secret}))


@oidc.command(epilog="Example: raftmft admin oidc show")
def show(client: Client, output: str) -> None:
    """Show the provider and the redirect URI that it must allow."""
    _tell_provider(output, client.get("/api/v1/oidc"))


@oidc.command("remove", epilog="Example: raftmft admin oidc remove")
def remove_provider(client: Client, output: str) -> None:
    """Remove the OpenID Connect provider.

    Administrators who signed in through it are signed out.
    """
    say(output, client.call("DELETE", "/api/v1/oidc"), "identity provider removed")


def _tell_provider(output: str, value: dict[str, Any]) -> None:
    found = value["provider"]
    text = (
        "no identity provider; see raftmft admin oidc set --help"
        if found is None
        else (
            f"{found['issuer']}, as client {found['client_id']}\n"
            f"roles by {found['claim']}: {', '.join(found['grants'])}"
        )
    )
    say(output, value, f"{text}\nredirect URI to allow at the provider: {value['redirect_uri']}")


def _link(client: Client, output: str, name: str, body: dict[str, Any]) -> None:
    value = client.call("POST", f"{_path(name)}/invitation", body)
    if output != "json":
        if (tunnel := os.environ.get(TUNNEL)) and is_loopback_url(value["link"]):
            click.echo(f"The link works while this command runs on the browser's machine: {tunnel}", err=True)
        click.echo(f"Send this link to {name}. It can be used once, until {value['expires']}:", err=True)
    say(output, value, value["link"])


def _path(name: str) -> str:
    return f"/api/v1/admins/{quote(name, safe='')}"
