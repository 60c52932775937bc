"""raftmft join"""

from __future__ import annotations

from pathlib import Path

import click

from raftmft.cli.host_options import host_options
from raftmft.cli.output import how_to_run, print_json
from raftmft.cli.people import read_text
from raftmft.cluster.listener import open_port
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.preflight import check_host
from raftmft.node.host.settings import Settings
from raftmft.node.offline.joining import join_cluster
from raftmft.text.addresses import address_of
from raftmft.wire.token import JoinToken, find_token


@click.command(epilog="Example: raftmft join --token-file join.token --data-dir /var/lib/raftmft --advertise 10.0.0.2")
@click.argument("member", metavar="[HOST:PEERPORT]", required=False)
@click.option("--token", "text", metavar="T", help="The token; others may see it in the list of processes.")
@click.option("--token-file", envvar="RAFTMFT_TOKEN_FILE", type=click.Path(), help="A file that holds the token.")
@click.option("--replace", is_flag=True, help="Take the place of the dead member of this name, if there is one. A "
              "member's directory is made anew, but for its chunks and settings, once this host is admitted.")
@click.option("--no-check", is_flag=True, help="Join although the cluster cannot reach --advertise yet.")
@host_options
@click.option("-o", "--output", type=click.Choice(["table", "json"]), default="table", show_default=True)
def join(data_dir: Path, settings: Settings, member: str | None, text: str | None, token_file: str | None,
         replace: bool, no_check: bool, output: str) -> None:
    """Have this host admitted to a cluster; returns when it is. HOST:PEERPORT is asked before the token's addresses.

    With --replace also a host whose member lost its disk, or whose journal or state is damaged, or whose cluster was
    recovered without it: it comes back as another member of the same name, so that it never votes with forgotten state.
    """
    token = _token(text, token_file)
    if member is not None:
        address_of(member)
    made = DataDir(data_dir)
    check_host(settings, made)
    is_used = replace and made.path.is_dir() and any(made.path.iterdir())
    with open_port(settings.listen, settings.peer_port) as port, made.made_anew() if is_used else made.made() as clear:
        admitted = join_cluster(token, settings, made, clear or (lambda: None), replace=replace, first=member,
                                listening=None if no_check else port)
    if output == "json":
        print_json({"cluster": admitted.cluster, "name": settings.name, "id": admitted.member, "mode": admitted.mode,
                    "data_dir": str(data_dir)})
        return
    click.echo(f"{settings.name} is admitted to the cluster {admitted.cluster} (mode {admitted.mode}).")
    click.echo(how_to_run(data_dir))


def _token(text: str | None, token_file: str | None) -> JoinToken:
    if text is None:
        if not token_file:
            raise click.UsageError("which token? Give --token-file or --token; raftmft token create makes one.")
        text = read_text(token_file, "the token file", other="cp1252")
    return find_token(text)
