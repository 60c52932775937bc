"""raftmft join"""

from __future__ import annotations

from pathlib import Path

import click

from raftmft.cli.common.container import container_of
from raftmft.cli.common.host_options import host_options
from raftmft.cli.common.inputs import read_text
from raftmft.cli.common.key_rotation import warn_of_rotation
from raftmft.cli.common.output import exit_if_json, how_to_run, output_option, warn_of_unused
from raftmft.cluster.listener import open_port
from raftmft.core.pause import NOTICE
from raftmft.core.sqlite_version import require_sqlite
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.former_member import cluster_id_of, kept_members
from raftmft.node.host.preflight import check_host
from raftmft.node.host.settings import Settings
from raftmft.node.host.volumes import claim_disks
from raftmft.server.auto.maintenance import join_token
from raftmft.server.offline.joining import join_cluster
from raftmft.text.addresses import address_of
from raftmft.wire.token import JoinToken, find_token


@click.command(epilog="Example: raftmft join --token-file join.token --data-dir /var/lib/raftmft --advertise 10.0.0.2")
@click.argument("member", metavar="[HOST:PEERPORT]", required=False)
@click.option(
    "--token",
    "text",
    metavar="TOKEN",
    help="The join token. Other users of this host can see it in the process list, so prefer --token-file.",
)
@click.option(
    "--token-file",
    envvar="RAFTMFT_TOKEN_FILE",
    type=click.Path(),
    help="File that contains the join token.  [env: RAFTMFT_TOKEN_FILE]",
)
@click.option(
    "--replace",
    is_flag=True,
    help="Replace the dead member with the same name, if there is one, and keep its zone. Once this host is "
    "admitted, an existing data directory is reset, except for its chunks and settings.",
)
@click.option("--no-check", is_flag=True, help="Join even if the cluster cannot reach the --advertise address yet.")
@host_options
@output_option
def join(
    data_dir: Path,
    settings: Settings,
    member: str | None,
    text: str | None,
    token_file: str | None,
    replace: bool,
    no_check: bool,
    output: str,
) -> None:
    """Join this host to an existing cluster.

    Get a token with 'raftmft token create' on an existing member. The token contains the members' addresses;
    HOST:PEERPORT is an address to try before those. The command returns once the host is admitted. The cluster keeps
    serving clients while the new member catches up.

    Use --replace if the member lost its disk, if its journal or state is damaged, or if the cluster was recovered
    without it. The node has lost its Raft state, so it rejoins under the same name with a new identity. Replacing a
    member rotates the cluster key, so run 'raftmft key export' again afterward.

    In a container of 'raftmft node --auto', no token or address is needed.
    """
    require_sqlite()
    if text is not None:
        warn_of_unused("with --token", "token_file")
    token = _token(text, token_file, data_dir)
    if member is not None:
        address_of(member)
    made = DataDir(data_dir)
    check_host(settings, made)
    is_used = replace and made.path.is_dir() and any(made.path.iterdir())
    kept_before = kept_members(made)
    old_cluster_id = cluster_id_of(made) if is_used else None
    with (
        open_port(settings.listen, settings.peer_port) as port,
        made.replacing_member() if is_used else made.made() as clear,
    ):
        claim_disks(made)
        admitted = join_cluster(
            token,
            settings,
            made,
            clear or (lambda: None),
            replace=replace,
            first=member,
            listening=None if no_check else port,
        )
    if old_cluster_id not in (None, admitted.cluster_id) and not admitted.is_paused:
        click.echo(
            f"Warning: {made.path} belonged to another cluster. When the node starts, it deletes all content "
            f"that this cluster does not refer to; copy {made.chunks} first if you need it.",
            err=True,
        )
    if replace:
        warn_of_rotation("Replacing a member")
    exit_if_json(
        output,
        {
            "cluster": admitted.cluster,
            "name": settings.name,
            "id": admitted.member,
            "mode": admitted.mode,
            "data_dir": str(data_dir),
            "paused": admitted.is_paused,
        },
    )
    click.echo(f"{settings.name} is admitted to the cluster {admitted.cluster} (mode {admitted.mode}).")
    if admitted.is_paused:
        click.echo(NOTICE)
    for folder in set(kept_members(made)).difference(kept_before):
        click.echo(
            f"This disk may have files that are newer than the backup. Their content is kept until the cluster "
            f"is resumed. The former member's state and keys are in {folder}; delete that when you do not need "
            "them."
        )
    click.echo(how_to_run(data_dir))


def _token(text: str | None, token_file: str | None, data_dir: Path) -> JoinToken:
    if text is None:
        if not token_file:
            if container := container_of(data_dir):
                return join_token(container)
            raise click.UsageError(
                "no token specified; give --token-file or --token. Create a token with raftmft token create."
            )
        text = read_text(token_file, "the token file", other="cp1252")
    return find_token(text)
