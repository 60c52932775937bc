"""raftmft replace-disk"""

from __future__ import annotations

import click

from raftmft.cli.common.output import exit_if_json, how_to_run, output_option
from raftmft.errors import ConfigError
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.volumes import WrongDisk, check_disks
from raftmft.server.offline.disk_replacement import accept_disks, check_replacement, why_no_copies


@click.command("replace-disk", epilog="Example: raftmft replace-disk --data-dir /var/lib/raftmft")
@click.option(
    "--data-dir",
    envvar="RAFTMFT_DATA_DIR",
    required=True,
    type=click.Path(readable=False),
    help="The member's data directory. Its node must be stopped.  [env: RAFTMFT_DATA_DIR]",
)
@click.option(
    "--accept-foreign-content",
    is_flag=True,
    help="Continue even if the disk has content of another member or cluster. The node later deletes all "
    "of it that this cluster does not need.",
)
@output_option
def replace_disk(data_dir: str, accept_foreign_content: bool, output: str) -> None:
    """Accept a new disk for this member's content.

    A node refuses to start if 'chunks' in its data directory is missing, empty, outdated or not its own, and stops if
    that disk is unmounted. 'raftmft doctor' gives the reason, and systemd retries until the disk is mounted. If the
    disk was replaced, mount the new one there and run this command. At its next start, the member copies its share of
    the content from the other members.

    The command deletes no content. To return to the old disk, mount it and run the command again.
    """
    member = DataDir(data_dir)
    warning = ""
    with member.replacing_member():
        try:
            if is_replaced := not _has_own_disks(member):
                check_replacement(member, accepts_foreign=accept_foreign_content)
                warning = why_no_copies(member)
                accept_disks(member)
        except OSError as error:
            raise ConfigError(
                f"{error.filename or member.chunks} cannot be used: {error.strerror}; fix this, then "
                "run the command again"
            ) from None
    if warning:
        click.echo(
            f"Warning: {warning}. Files that were only on the old disk are lost unless you restore them from a "
            "backup, so keep that disk; raftmft file list --damaged will list them.",
            err=True,
        )
    exit_if_json(output, {"directory": str(member.chunks), "replaced": is_replaced, "warning": warning or None})
    if not is_replaced:
        click.echo(f"{member.chunks} is already this member's content directory; nothing was changed.")
        return
    click.echo(
        f"{member.chunks} is now this member's content directory."
        + ("" if warning else " The node will copy its share from the other members.")
    )
    click.echo(how_to_run(member.path))


def _has_own_disks(member: DataDir) -> bool:
    try:
        check_disks(member)
    except WrongDisk, PermissionError:
        return False
    return True
