"""raftmft folder"""

from __future__ import annotations

from typing import Any
from urllib.parse import urlencode

import click

from raftmft.cli.common.client import REMOVAL_TIMEOUT_S, Client, ConfirmedCommand, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.output import exit_if_json, print_list, print_table, print_warnings, progress, say, usage_text
from raftmft.cli.common.terms import given, print_terms, route, term_options
from raftmft.core.identity.access.fields import FOLDER, Fields, grant_text
from raftmft.core.identity.access.rights import SETS, WORDS

_user = click.option("--user", metavar="NAME", help="The user that the grant applies to.")
_group = click.option("--group", metavar="NAME", help="The group that the grant applies to.")


@click.group(cls=NodeGroup, epilog="Example: raftmft folder grant inbox --group partners --rights drop-box")
def folder() -> None:
    """Manage shared folders and the rights in them.

    A grant mounts a folder for a user or group, with a set of rights. If several grants cover a file, the one with the
    longest path applies, and a user's own grant takes precedence over those of its groups. Anything that is not granted
    is denied.
    """


@folder.command(epilog="Example: raftmft folder add inbox --quota 500GiB")
@click.argument("name")
@term_options(FOLDER)
def add(client: Client, output: str, name: str, **terms: Any) -> None:
    """Create an empty shared folder.

    NAME is the name of the new folder. Nobody can access it until you run 'raftmft folder grant'.
    """
    say(
        output,
        client.call("POST", "/api/v1/folders", {"name": name, **given(terms)}),
        f"folder {name} added; give access to it with raftmft folder grant",
    )


@folder.command("list", epilog="Example: raftmft folder list")
def list_folders(client: Client, output: str) -> None:
    """List the shared folders."""
    folders = client.get("/api/v1/folders")["folders"]
    print_list(
        output,
        folders,
        ("name", "files", "used", "grants", "note"),
        lambda one: (one["name"], one["files"], usage_text(one), len(one["grants"]), one["note"]),
    )


@folder.command(epilog="Example: raftmft folder show inbox")
@click.argument("name")
def show(client: Client, output: str, name: str) -> None:
    """Show a shared folder and its grants.

    NAME is the folder.
    """
    value = client.get(route(FOLDER, name))
    exit_if_json(output, value)
    print_terms({**value, "used": usage_text(value)}, ("grants", "used_bytes", "partial_bytes", "quota_bytes"))
    columns = ["at", "path", "rights"]
    if any(one.get("subdirectory") for one in value["grants"]):
        columns.append("subdirectory")
    if any(one.get("sees_others") for one in value["grants"]):
        columns.append("sees others")
        value["grants"] = [one | {"sees others": "yes" if one.get("sees_others") else ""} for one in value["grants"]]
    print_table(
        ("who", *columns),
        [(f"{one['kind']} {one['name']}", *(one.get(column, "") for column in columns)) for one in value["grants"]],
    )


@folder.command("set", epilog="Example: raftmft folder set inbox --max-files 100000")
@click.argument("name")
@term_options(FOLDER)
def set_folder(client: Client, output: str, name: str, **terms: Any) -> None:
    """Change the settings of a shared folder.

    NAME is the folder. Settings that you omit are kept.
    """
    say(output, client.call("PATCH", route(FOLDER, name), given(terms, needed=True)), f"folder {name} changed")


@folder.command(cls=PreviewedCommand, epilog="Example: raftmft folder remove inbox")
@click.argument("name")
@click.option("--force", is_flag=True, help="Also remove its files, which go to the trash.")
def remove(client: Client, output: str, preview: Preview, name: str, force: bool) -> None:
    """Remove a shared folder and its grants.

    If the folder NAME contains files, --force is required.
    """
    path = route(FOLDER, name) + "?force=true" * force
    preview.confirm("folder remove", f"Remove folder {name}?", name=name, force=force)
    with progress("removing"):
        value = client.call("DELETE", path, timeout_s=REMOVAL_TIMEOUT_S)
    say(output, value, "\n".join([f"folder {name} removed", *value["trash"]]))


@folder.command(
    cls=ConfirmedCommand, epilog="Example: raftmft folder grant reports --user acme --at /outbox --rights pick-up"
)
@click.argument("name")
@_user
@_group
@click.option(
    "--rights",
    required=True,
    metavar="RIGHTS",
    help=f"Comma-separated rights ({', '.join(WORDS)}) or presets ({', '.join(SETS)}).",
)
@click.option(
    "--at",
    metavar="PATH",
    help="The path at which users see the folder; / replaces their home.  [default: the current mount point, or /NAME]",
)
@click.option(
    "--path", metavar="PATH", help="Apply the rights only to this path inside the folder and everything below it."
)
@click.option(
    "--subdirectory",
    metavar="TEXT",
    help="Mount only this directory of the folder, and create it if needed. {user} is replaced by the user's "
    "name.  [default: the current setting, or the whole folder]",
)
def grant(client: Client, output: str, name: str, **which: Any) -> None:
    """Give a user or group access to a shared folder.

    Mounts the folder NAME for --user or --group. The rights replace any that were granted earlier for the same path.
    A grant that covers the own directories of other users needs a confirmation, which also applies to later users.
    """
    who = _who(which)
    value = client.call("POST", f"{route(FOLDER, name)}/grants", given(which))
    say(output, value, f"{who} has {grant_text(value)}")
    print_warnings(value.get("warnings", ()))


@folder.command(cls=PreviewedCommand, epilog="Example: raftmft folder revoke reports --user acme")
@click.argument("name")
@_user
@_group
@click.option("--at", metavar="PATH", help="Revoke only the grants at this mount point.")
@click.option("--path", metavar="PATH", help="Revoke only the grant for this path inside the folder.")
def revoke(client: Client, output: str, preview: Preview, name: str, **which: Any) -> None:
    """Revoke a user's or group's access to a shared folder.

    Removes the matching grants for the folder NAME. A user keeps any access that it has through a group. No files are
    deleted.
    """
    who = _who(which)
    path = f"{route(FOLDER, name)}/grants?{urlencode(given(which))}"
    preview.confirm("folder revoke", f"Revoke the grant of {name} to {who}?", name=name, **which)
    say(output, client.call("DELETE", path), f"grant of {name} to {who} revoked")


def _who(which: Fields) -> str:
    if (which["user"] is None) == (which["group"] is None):
        raise click.UsageError("give either --user or --group.")
    if "" in which.values():
        raise click.UsageError("an option is empty; give it a value or omit it.")
    return f"user {which['user']}" if which["user"] else f"group {which['group']}"
