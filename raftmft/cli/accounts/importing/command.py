"""raftmft user import"""

from __future__ import annotations

from datetime import UTC, datetime

import click

from raftmft.cli.common.client import Client, NodeCommand
from raftmft.cli.common.output import exit_if_json
from raftmft.text.display import counted

_FILE = click.Path(exists=True, dir_okay=False)


@click.command("import", cls=NodeCommand, epilog="Example: raftmft user import old-server/etc/passwd --dry-run")
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@click.option("--dry-run", is_flag=True, help="Show what would be imported, without changing anything.")
@click.option("--ignore", multiple=True, metavar="WHAT",
              help="Ignore this CSV column, or this restriction that cannot be carried over. Can be repeated.")
@click.option("--no-passwords", is_flag=True, help="Do not import passwords or password hashes.")
@click.option("--encoding", metavar="NAME",
              help="The encoding of FILE, such as cp1250. Not needed for Unicode or Windows-1252.")
@click.option("--root", type=click.Path(exists=True, file_okay=False),
              help="For a passwd file: the directory with the copy of the old server's file system.  [default: the "
                   "parent of etc, or the directory of FILE]")
@click.option("--shadow", type=_FILE, help="For a passwd file: the shadow file.  [default: next to FILE]")
@click.option("--group-file", type=_FILE, help="For a passwd file: the group file.  [default: next to FILE]")
@click.option("--authorized-keys", multiple=True, metavar="PATTERN",
              help="For a passwd file: the old server's AuthorizedKeysFile, such as /etc/ssh/keys/%u. Can be repeated. "
                   " [default: .ssh/authorized_keys and .ssh/authorized_keys2]")
@click.option("--min-uid", type=click.IntRange(min=1), metavar="N",
              help="For a passwd file: skip users and groups with a lower ID as system accounts.  [default: 1000]")
def import_users(client: Client, output: str, file: str, dry_run: bool, ignore: tuple[str, ...], no_passwords: bool,
                 encoding: str | None, root: str | None, shadow: str | None, group_file: str | None,
                 authorized_keys: tuple[str, ...], min_uid: int | None) -> None:
    """Import users from OpenSSH, SFTPGo or a CSV file.

    FILE is a passwd file, an SFTPGo dump or a CSV file; the format is detected from its content. Either all users are
    added or none. Existing users are not changed, and files are not copied.

    A user with a restriction that cannot be carried over is imported as disabled, with a remark that explains why. Run
    with --dry-run first to read the remarks.
    """
    # Imported late, since every `raftmft user` command loads this module.
    from raftmft.cli.accounts.importing.reading import read
    from raftmft.cli.accounts.importing.sending import send
    from raftmft.cli.accounts.importing.unix import FIRST_UID, Tree
    from raftmft.features.accounts.importing.findings import Findings

    found = Findings(datetime.now(UTC), frozenset(what.casefold() for what in ignore))
    read(found, file, Tree(root, shadow, group_file, authorized_keys, min_uid or FIRST_UID), encoding=encoding,
         with_passwords=not no_passwords)
    done = send(client, found, dry_run=dry_run)
    exit_if_json(output, done)
    for line in (*done["changes"], *done["skipped"]):
        click.echo(line)
    for line in done["remarks"]:
        click.echo(line, err=True)
    added, disabled = len(done["added"]), len(done["disabled"])
    click.echo(f"{counted(added, 'user')} {'would be added' if dry_run else 'added'}"
               + (f", {disabled} of them disabled" if disabled else "")
               + (f"; {len(found.users) - added} already present" if added < len(found.users) else ""))
