"""raftmft init"""

from __future__ import annotations

from pathlib import Path

import click

from raftmft.cli.host_options import host_options
from raftmft.cli.output import how_to_run, print_json
from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.errors import ConfigError
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.preflight import check_host
from raftmft.node.host.settings import Settings
from raftmft.node.offline.bootstrap import FirstMember, make_cluster
from raftmft.text.display import clipped


@click.command(epilog="Example: raftmft init --data-dir /var/lib/raftmft --cluster-name files --advertise 10.0.0.1")
@click.option("--cluster-name", required=True, help="The new cluster's name.")
@host_options
@click.option("-o", "--output", type=click.Choice(["table", "json"]), default="table", show_default=True)
def init(data_dir: Path, settings: Settings, cluster_name: str, output: str) -> None:
    """Make a new cluster of one on this host. Other hosts are let in by raftmft token create and raftmft join."""
    if user_name_problem(cluster_name):
        raise ConfigError(f"--cluster-name {clipped(cluster_name, 64)!r} is not possible: give {NAME_RULE}")
    check_host(settings, DataDir(data_dir))
    host_key, *others = make_cluster(cluster_name, [FirstMember(data_dir, settings)])
    if output == "json":
        print_json({"cluster": cluster_name, "name": settings.name, "data_dir": str(data_dir), "host_key": host_key,
                    "host_keys": [host_key, *others]})
        return
    click.echo(f"The cluster {cluster_name} is made, with {settings.name} as its first member.")
    click.echo(f"SSH host key: {host_key}")
    for line in others:
        click.echo(f"SSH host key for clients that do not know Ed25519: {line}")
    click.echo(how_to_run(data_dir))
