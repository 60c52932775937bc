"""raftmft directory"""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.client import Client, node_options
from raftmft.cli.impact import Preview, previewed
from raftmft.cli.output import print_json, print_table, say
from raftmft.cli.people import Duration, new_password, read_text
from raftmft.cli.suggestions import CommandGroup
from raftmft.text.display import counted

PATH = "/api/v1/directories"
_FIELDS = (
    click.option("--server", "servers", multiple=True, metavar="URL",
                 help="ldaps://HOST, or ldap://HOST for StartTLS; may be repeated."),
    click.option("--kind", type=click.Choice(["ldap", "ad"]), help="ad for Active Directory.  [default: ldap]"),
    click.option("--plain/--no-plain", default=None, help="Send passwords to ldap:// servers without TLS."),
    click.option("--ca-file", metavar="FILE", help="The servers' authority, in PEM.  [default: those of the host]"),
    click.option("--base", metavar="DN", help="Where to search for users."),
    click.option("--filter", metavar="FILTER", help="What a user's entry must match, beside its name."),
    click.option("--bind-dn", metavar="DN", help="The account that searches."),
    click.option("--bind-password-stdin", is_flag=True, help="Read that account's password from standard input."),
    click.option("--bind-pattern", metavar="TEXT", help="Bind as the user, like uid={user},dc=example,dc=com."),
    click.option("--name-attribute", metavar="NAME", help="Has the user's name.  [default: uid; ad: sAMAccountName]"),
    click.option("--key-attribute", metavar="NAME", help="Has its public keys.  [default: sshPublicKey]"),
    click.option("--group-base", metavar="DN", help="Search for groups here, in place of reading memberOf."),
    click.option("--group-filter", metavar="FILTER", help="Finds a user's groups, like (member={dn})."),
    click.option("--group-map", multiple=True, metavar="GROUP=DN",
                 help="Members of DN are in the cluster's GROUP; may be repeated."),
    click.option("--require-group/--no-require-group", default=None, help="Let in only members of a mapped group."),
    click.option("--template", multiple=True, metavar="FIELD=VALUE",
                 help="A field of new accounts, like quota_bytes=10GiB; may be repeated."),
    click.option("--cache", "cache_seconds", type=Duration(1, 0), metavar="TIME",
                 help="How long an answer counts; 0s for no cache.  [default: 60s]"),
    click.option("--timeout", "timeout_seconds", type=Duration(1), metavar="TIME",
                 help="How long each server may take.  [default: 5s]"),
    click.option("--note", metavar="TEXT", help="A line for other administrators."),
)
_EXAMPLE = "Example: raftmft directory add corp --server ldaps://ldap.example.com --base dc=example,dc=com"


def _with_fields(command: Any) -> Any:
    for option in reversed(_FIELDS):
        command = option(command)
    return command


@click.group(cls=CommandGroup, epilog=_EXAMPLE)
def directory() -> None:
    """Let users in by LDAP or Active Directory. Their accounts are made at the first login."""


@directory.command(epilog=_EXAMPLE)
@click.argument("name")
@_with_fields
@node_options
def add(client: Client, output: str, name: str, **given: Any) -> None:
    """Add a directory."""
    value = client.call("POST", PATH, {"name": name, **_body(**given)})
    say(output, value, f"directory {name} added; try it: raftmft directory test {name} --user NAME")


@directory.command("list", epilog="Example: raftmft directory list -o json")
@node_options
def list_directories(client: Client, output: str) -> None:
    """List the directories, in the order in which they are asked."""
    rows = client.get(PATH)["directories"]
    if output == "json":
        print_json(rows)
        return
    print_table(("name", "kind", "servers", "cache", "note"),
                [(r["name"], r["kind"], " ".join(r["servers"]), f"{r['cache_seconds']}s", r["note"]) for r in rows])


@directory.command(epilog="Example: raftmft directory show corp")
@click.argument("name")
@node_options
def show(client: Client, output: str, name: str) -> None:
    """Show one directory, without its bind password."""
    value = client.get(_path(name))
    count = value["ca_certificate"].count("BEGIN")
    shown = value | {"ca_certificate": counted(count, "certificate") if count else "those of the host"}
    say(output, value, "\n".join(
        f"{field:<18} {one if isinstance(one, str) else json.dumps(one)}" for field, all_ in shown.items()
        for one in (all_ if isinstance(all_, list) else [all_]) if one != ""))


@directory.command("set", epilog="Example: raftmft directory set corp --cache 5m")
@click.argument("name")
@_with_fields
@node_options
def set_directory(client: Client, output: str, name: str, **given: Any) -> None:
    """Change a directory; what you do not give stays. A list is replaced as a whole, and "" empties a field."""
    if not (body := _body(**given)):
        raise click.UsageError("nothing to set: give at least one option, like --cache 5m.")
    say(output, client.call("PATCH", _path(name), body), f"directory {name} changed")


@directory.command(epilog="Example: raftmft directory remove corp")
@click.argument("name")
@node_options
@previewed
def remove(client: Client, output: str, preview: Preview, name: str) -> None:
    """Remove a directory. Its users can log in no more; their accounts and files stay."""
    preview.confirm("directory remove", f"Remove directory {name}?", name=name)
    say(output, client.call("DELETE", _path(name)), f"directory {name} removed")


@directory.command("test", epilog="Example: raftmft directory test corp --user anna")
@click.argument("name")
@click.option("--user", metavar="NAME", help="Look this user up.")
@click.option("--password-stdin", is_flag=True, help="Try the user's password, from standard input.")
@node_options
def try_directory(client: Client, output: str, name: str, user: str | None, password_stdin: bool) -> None:
    """Ask each server from this node, past the cache. No account is made. Exits with 1 if anything is wrong."""
    body = ({"user": user} if user else {}) | ({"password": new_password()} if password_stdin else {})
    value = client.call("POST", f"{_path(name)}/test", body, timeout_s=60)
    lines = []
    for server in value["servers"]:
        lines.append(f"{server['url']}: {server['problem'] or 'ok'} ({server['took_ms']} ms)")
        if server["dn"]:
            lines += [f"  entry  {server['dn']}", f"  groups {', '.join(server['groups']) or 'none'}",
                      *(f"  key    {key}" for key in server["keys"]),
                      *(f"  key left out: {why}" for why in server["bad_keys"])]
    say(output, value, "\n".join([*lines, *value["problems"]]))
    if not value["ok"]:
        raise SystemExit(1)


def _path(name: str) -> str:
    return f"{PATH}/{quote(name, safe='')}"


def _body(ca_file: str | None, bind_password_stdin: bool, **given: Any) -> dict[str, Any]:
    body = {field: value for field, value in given.items() if value not in (None, ())}
    if ca_file is not None:
        body["ca_certificate"] = ca_file and read_text(ca_file, "the authority's file", other="cp1252")
    if bind_password_stdin:
        body["bind_password"] = new_password()
    return body
