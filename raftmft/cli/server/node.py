"""raftmft node"""

from __future__ import annotations

import gc
import os
import signal

import click

from raftmft.core.sqlite_version import require_sqlite


@click.command(epilog="Example: raftmft node --data-dir /var/lib/raftmft")
@click.option(
    "--data-dir",
    envvar="RAFTMFT_DATA_DIR",
    required=True,
    type=click.Path(readable=False),
    help="The member's data directory.  [env: RAFTMFT_DATA_DIR]",
)
@click.option(
    "--drain-timeout",
    type=click.IntRange(0, 3600),
    help="How long sessions get to finish after SIGTERM, in seconds.  [default: drain_timeout_s in raftmft.toml, or "
    "20]",
)
@click.option(
    "--auto",
    is_flag=True,
    help="For containers: first join or create the cluster, using RAFTMFT_PEERS and RAFTMFT_JOIN_SECRET_FILE.",
)
def node(data_dir: str, drain_timeout: int | None, auto: bool) -> int:
    """Run this host's node in the foreground.

    Unless --auto is given, first prepare the data directory with 'raftmft init' or 'raftmft join'. The node supports
    systemd's Type=notify.

    SIGTERM or SIGINT stops the node gracefully, and a second signal stops it immediately. SIGHUP reopens the log file.
    The exit code is 6 if the member has been removed from its cluster.

    With --auto, pod 0 creates the cluster once the founders (the pods with the lowest numbers) and all other pods have
    confirmed that their volumes never belonged to a cluster, and only if no cluster is recorded.
    """
    require_sqlite()
    # Until the node runs there is nothing to drain. The first process of a container would ignore the signal.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    gc.disable()  # imports create almost no garbage, and searching for it would take a seventh of their time
    from raftmft.server.process import run_auto, run_node

    gc.enable()
    return (run_auto if auto else run_node)(data_dir, drain_timeout)
