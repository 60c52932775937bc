"""raftmft node"""

from __future__ import annotations

import os
import signal

import click


@click.command(epilog="Example: raftmft node --data-dir /var/lib/raftmft")
@click.option("--data-dir", envvar="RAFTMFT_DATA_DIR", required=True, type=click.Path(readable=False),
              help="The member's data directory.")
@click.option(
    "--drain-timeout",
    type=click.IntRange(0, 3600),
    help="Seconds that sessions get to end at SIGTERM.  [default: as in raftmft.toml, 20]",
)
@click.option("--auto", is_flag=True,
              help="For containers: first join or make the cluster, by RAFTMFT_PEERS and RAFTMFT_JOIN_SECRET_FILE.")
def node(data_dir: str, drain_timeout: int | None, auto: bool) -> int:
    """Run the member in the foreground, until SIGTERM or SIGINT."""
    # Until the node runs there is nothing to drain. The first process of a container would ignore the signal.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    from raftmft.node.process import run_auto, run_node

    return (run_auto if auto else run_node)(data_dir, drain_timeout)
