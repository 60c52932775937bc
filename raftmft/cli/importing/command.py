"""raftmft user import"""

from __future__ import annotations

from datetime import UTC, datetime

import click

from raftmft.cli.client import Client, node_options
from raftmft.cli.output import print_json
from raftmft.text.display import counted

_FILE = click.Path(exists=True, dir_okay=False)


@click.command("import", epilog="Example: raftmft user import old-server/etc/passwd --dry-run")
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@click.option("--dry-run", is_flag=True, help="Say what would be done, and change nothing.")
@click.option("--ignore", multiple=True, metavar="WHAT",
              help="Do without this column, or this restriction that cannot be carried over; may be repeated.")
@click.option("--no-passwords", is_flag=True, help="Leave out all passwords and hashes.")
@click.option("--encoding", metavar="NAME", help="Of FILE, if it is neither Unicode nor Windows-1252, like cp1250.")
@click.option("--root", type=click.Path(exists=True, file_okay=False),
              help="For passwd: the copy of the old server's /. Usually the folder that etc is in.")
@click.option("--shadow", type=_FILE, help="For passwd: the shadow file, if it is not beside it.")
@click.option("--group-file", type=_FILE, help="For passwd: the group file, if it is not beside it.")
@click.option("--authorized-keys", multiple=True, metavar="PATTERN",
              help="For passwd: the old server's AuthorizedKeysFile, like /etc/ssh/keys/%u; may be repeated.")
@click.option("--min-uid", type=click.IntRange(min=1), metavar="N",
              help="For passwd: users and groups with a lower number are the system's; 1000 unless given.")
@node_options
def import_users(client: Client, output: str, file: str, dry_run: bool, ignore: tuple[str, ...], no_passwords: bool,
                 encoding: str | None, root: str | None, shadow: str | None, group_file: str | None,
                 authorized_keys: tuple[str, ...], min_uid: int | None) -> None:
    """Add the users of an old server or a table.

    FILE is a passwd file, a dump of SFTPGo or a CSV. All are added or none, and who is there already is left alone.
    """
    # Imported late, since every `raftmft user` command loads this module.
    from raftmft.cli.importing.findings import Findings
    from raftmft.cli.importing.reading import read
    from raftmft.cli.importing.sending import send
    from raftmft.cli.importing.unix import FIRST_UID, Tree

    found = Findings(datetime.now(UTC), frozenset(what.casefold() for what in ignore))
    read(found, file, Tree(root, shadow, group_file, authorized_keys, min_uid or FIRST_UID), encoding=encoding,
         with_passwords=not no_passwords)
    done = send(client, found, dry_run=dry_run)
    if output == "json":
        print_json(done)
        return
    for line in (*done["changes"], *done["skipped"]):
        click.echo(line)
    for line in done["remarks"]:
        click.echo(line, err=True)
    added, disabled = len(done["added"]), len(done["disabled"])
    click.echo(f"{counted(added, 'user')} {'would be added' if dry_run else 'added'}"
               + (f", {disabled} of them disabled" if disabled else "")
               + (f"; {len(found.users) - added} there already" if added < len(found.users) else ""))
