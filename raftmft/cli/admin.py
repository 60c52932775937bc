"""raftmft admin"""

from __future__ import annotations

import shlex
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.client import Client, node_options
from raftmft.cli.impact import Preview, previewed
from raftmft.cli.output import print_json, print_table, say
from raftmft.cli.people import Duration, read_text
from raftmft.cli.suggestions import CommandGroup
from raftmft.core.identity.admins.accounts import MAX_INVITATION_MS
from raftmft.core.identity.admins.tokens import ADMIN_ROLES

ROLE = click.Choice(ADMIN_ROLES)
_ttl = click.option("--ttl", type=Duration(MAX_INVITATION_MS // 86_400_000), default="1d", show_default=True,
                    help="How long the link is valid, like 30m or 2d.")


@click.group(cls=CommandGroup, epilog="Example: raftmft admin invite ann --role admin")
def admin() -> None:
    """Manage who may sign in to the control panel."""


@admin.command(epilog="Example: raftmft admin add ann --role operator")
@click.argument("name")
@click.option("--role", type=ROLE, required=True,
              help="viewer looks; operator also steers users, sessions and bans; admin does everything; "
                   "manager only looks after the users of the groups that name it.")
@node_options
def add(client: Client, output: str, name: str, role: str) -> None:
    """Add an administrator. The person chooses password and one-time codes by an invitation."""
    say(output, client.call("POST", "/api/v1/admins", {"name": name, "role": role}),
        f"administrator {name} added; for the link to a first sign-in: raftmft admin invite {shlex.quote(name)}")


@admin.command(epilog="Example: raftmft admin invite ann --role admin")
@click.argument("name")
@click.option("--role", type=ROLE, help="Add the administrator first, with this role.")
@_ttl
@node_options
def invite(client: Client, output: str, name: str, role: str | None, ttl: int) -> None:
    """Print the link for a first sign-in, alone on its line. It works once; an earlier one works no more."""
    if role and (name, role) not in [(one["name"], one["role"]) for one in client.get("/api/v1/admins")["admins"]]:
        client.call("POST", "/api/v1/admins", {"name": name, "role": role})
    _link(client, output, name, {"ttl_s": ttl})


@admin.command(epilog="Example: raftmft admin reset ann")
@click.argument("name")
@_ttl
@node_options
@previewed
def reset(client: Client, output: str, preview: Preview, name: str, ttl: int) -> None:
    """For a lost password or phone: take both away, sign the person out, and print a new link."""
    preview.confirm("admin remove", f"Reset administrator {name}?", name=name)  # a keeper is lost in the same way
    _link(client, output, name, {"ttl_s": ttl, "reset": True})


@admin.command("list", epilog="Example: raftmft admin list")
@node_options
def list_admins(client: Client, output: str) -> None:
    """List the administrators."""
    admins = client.get("/api/v1/admins")["admins"]
    if output == "json":
        print_json(admins)
        return
    print_table(("name", "role", "state", "signs in by", "last sign-in"), [
        (one["name"], one["role"], "enabled" if one["enabled"] else "disabled", one["signs_in_by"],
         one["last_sign_in"] or "never") for one in admins])


@admin.command("set-role", epilog="Example: raftmft admin set-role ann viewer")
@click.argument("name")
@click.argument("role", type=ROLE)
@node_options
def set_role(client: Client, output: str, name: str, role: str) -> None:
    """Give an administrator another role, at once."""
    say(output, client.call("PATCH", _path(name), {"role": role}), f"{name} has the role {role}")


@admin.command(epilog="Example: raftmft admin disable ann")
@click.argument("name")
@node_options
def disable(client: Client, output: str, name: str) -> None:
    """Sign an administrator out everywhere, and forbid signing in."""
    say(output, client.call("PATCH", _path(name), {"enabled": False}), f"administrator {name} disabled")


@admin.command(epilog="Example: raftmft admin enable ann")
@click.argument("name")
@node_options
def enable(client: Client, output: str, name: str) -> None:
    """Let a disabled administrator sign in again."""
    say(output, client.call("PATCH", _path(name), {"enabled": True}), f"administrator {name} enabled")


@admin.command(epilog="Example: raftmft admin remove ann")
@click.argument("name")
@node_options
@previewed
def remove(client: Client, output: str, preview: Preview, name: str) -> None:
    """Remove an account. Somebody whom the identity provider vouches for gets a new one: disable those instead."""
    preview.confirm("admin remove", f"Remove administrator {name}?", name=name)
    say(output, client.call("DELETE", _path(name)), f"administrator {name} removed")


@admin.group(epilog="Example: raftmft admin oidc show")
def oidc() -> None:
    """Let administrators sign in at your identity provider (OpenID Connect)."""


@oidc.command("set", epilog="Example: raftmft admin oidc set https://login.example --client-id raftmft "
                            "--secret-file secret.txt --grant sftp-admins=admin")
@click.argument("issuer")
@click.option("--client-id", required=True, help="As the provider knows this cluster.")
@click.option("--secret-file", type=click.Path(), help="File with the client's secret; without: a public client.")
@click.option("--grant", "grants", multiple=True, required=True, metavar="VALUE=ROLE",
              help="Who has this value in the claim has this role; may be repeated.")
@click.option("--claim", default="groups", show_default=True, help="In the ID token or userinfo, like roles.")
@click.option("--scope", default="openid profile email", show_default=True, help="What the provider is asked for.")
@node_options
def set_provider(client: Client, output: str, secret_file: str | None, **provider: Any) -> None:
    """Name the provider. Whoever signed in by the one before is signed out."""
    secret = read_text(secret_file, "the secret's file").strip() if secret_file else ""
    _tell_provider(output, client.call("PUT", "/api/v1/oidc", {**provider, "client_secret": secret}))


@oidc.command(epilog="Example: raftmft admin oidc show")
@node_options
def show(client: Client, output: str) -> None:
    """Show the provider, and the address that it must allow for the way back."""
    _tell_provider(output, client.get("/api/v1/oidc"))


@oidc.command("remove", epilog="Example: raftmft admin oidc remove")
@node_options
def remove_provider(client: Client, output: str) -> None:
    """Let nobody sign in by the provider, and sign out who did."""
    say(output, client.call("DELETE", "/api/v1/oidc"), "nobody signs in by an identity provider any more")


def _tell_provider(output: str, value: dict[str, Any]) -> None:
    found = value["provider"]
    text = "no identity provider; see raftmft admin oidc set --help" if found is None else (
        f"{found['issuer']}, as client {found['client_id']}\nroles by {found['claim']}: {', '.join(found['grants'])}")
    say(output, value, f"{text}\nredirect URI to allow there: {value['redirect_uri']}")


def _link(client: Client, output: str, name: str, body: dict[str, Any]) -> None:
    value = client.call("POST", f"{_path(name)}/invitation", body)
    if output != "json":
        click.echo(f"For {name} to open in a browser, once, until {value['expires']}:", err=True)
    say(output, value, value["link"])


def _path(name: str) -> str:
    return f"/api/v1/admins/{quote(name, safe='')}"
