"""raftmft member"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.client import Client, node_options
from raftmft.cli.impact import Preview, previewed
from raftmft.cli.leaving import wait_until_copied, wait_until_spared
from raftmft.cli.output import print_json, print_table, say
from raftmft.cli.suggestions import CommandGroup
from raftmft.errors import RaftmftError

JOIN_MODES = ("active", "standby", "witness")


@click.group(cls=CommandGroup, epilog="Example: raftmft member list --data-dir /var/lib/raftmft")
def member() -> None:
    """Look at members and steer them. A change holds on every node at once."""


@member.command("list", epilog="Example: raftmft member list -o json")
@node_options
def list_members(client: Client, output: str) -> None:
    """List the members with their addresses, and the version and feature level of what they run."""
    members = client.get("/api/v1/members")["members"]
    if output == "json":
        print_json(members)
        return
    zoned = any(m.get("zone") for m in members)
    print_table(
        ("name", *(("zone",) if zoned else ()), "id", "mode", "weight", "host", "sftp", "peer", "gossip", "version",
         "feature level"),
        [
            (m["name"], *((m["zone"],) if zoned else ()), m["id"], m["mode"], m["weight"], m["host"], m["sftp_port"],
             m["peer_port"], m["gossip_port"], m["version"], m["feature_level"])
            for m in members
        ],
    )


@member.command(epilog="Example: raftmft member drain n2 --wait && systemctl stop raftmft")
@click.argument("name")
@click.option("--wait", is_flag=True, help="Return when it is safe to stop: no client is left, and others serve on.")
@click.option("--timeout", type=click.FloatRange(min=0), default=600.0, show_default=True,
              help="Seconds that --wait may take.")
@node_options
def drain(client: Client, output: str, name: str, wait: bool, timeout: float) -> None:
    """Send new sessions to other members; it keeps its vote and its chunks."""
    if not wait:
        say(output, _set(client, name, mode="draining"), f"new sessions go to members other than {name}")
        return
    if needed := client.get(f"{_path(name)}/stopping")["needed"]:
        raise RaftmftError(f"it is not safe to stop {name}: {needed}. Nothing was changed; see raftmft status")
    answer = _set(client, name, mode="draining")
    if left := wait_until_spared(client, name, _path(name), timeout):
        raise RaftmftError(f"it is not safe to stop {name} after {timeout:g} s: {left}. It stays drained; see raftmft "
                           f"sessions list, or take it back by raftmft member undrain {name}")
    say(output, answer, f"it is safe to stop {name}; afterwards run raftmft member undrain {name}")


@member.command(epilog="Example: raftmft member undrain n2")
@click.argument("name")
@node_options
def undrain(client: Client, output: str, name: str) -> None:
    """Let a drained or leaving member take part again as before."""
    say(output, _set(client, name, mode="undrain"), f"{name} takes part again")


@member.command("set-mode", epilog="Example: raftmft member set-mode n3 witness")
@click.argument("name")
@click.argument("mode", type=click.Choice(JOIN_MODES))
@node_options
@previewed
def set_mode(client: Client, output: str, preview: Preview, name: str, mode: str) -> None:
    """Make it active, standby (sessions only when no active member can) or witness (votes, stores nothing).

    Making a witness needs the role admin, and first prints how many copies of each file remain.
    """
    preview.confirm("member set-mode", f"Set the mode of {name} to {mode}?", name=name, mode=mode)
    say(output, _set(client, name, mode=mode), f"{name} is {mode}")


@member.command("set-weight", epilog="Example: raftmft member set-weight n3 200")
@click.argument("name")
@click.argument("weight", type=click.IntRange(0, 10_000))
@node_options
def set_weight(client: Client, output: str, name: str, weight: int) -> None:
    """Set its share of chunks and sessions; 100 is usual."""
    say(output, _set(client, name, weight=weight), f"{name} has weight {weight}")


@member.command("set-zone", epilog="Example: raftmft member set-zone n3 rack-2")
@click.argument("name")
@click.argument("zone")
@node_options
def set_zone(client: Client, output: str, name: str, zone: str) -> None:
    """Say which rack or site it is in; "" is none. Copies go to members of different zones where there are several."""
    say(output, _set(client, name, zone=zone), f"{name} is in zone {zone}" if zone else f"{name} is in no zone")


@member.command("transfer-leader", epilog="Example: raftmft member transfer-leader n3")
@click.argument("name")
@node_options
def transfer_leader(client: Client, output: str, name: str) -> None:
    """Have a member lead."""
    say(output, client.call("POST", f"{_path(name)}/lead"), f"{name} leads")


@member.command(epilog="Example: raftmft member remove n3    (a stolen or dead host: raftmft member remove n3 --force)")
@click.argument("name")
@click.option("--force", is_flag=True,
              help="At once, for a stolen or dead host: its chunks are copied again afterwards.")
@click.option("--timeout", type=click.FloatRange(min=0), default=3600.0, show_default=True,
              help="Seconds to wait for its chunks to be copied.")
@click.option("--drain-timeout", type=click.FloatRange(min=0), default=20.0, show_default=True,
              help="Seconds that its sessions get to end by themselves.")
@node_options
@previewed
def remove(client: Client, output: str, preview: Preview, name: str, force: bool, timeout: float,
           drain_timeout: float) -> None:
    """Take a member out for good. Without --force its chunks are copied to the others first; an interrupted removal
    goes on when it is asked for again, or is taken back by undrain.
    """
    preview.confirm("member remove", f"Remove the member {name}?", name=name, force=force)
    if not force:
        _set(client, name, mode="leaving")
        wait_until_copied(client, name, _path(name), timeout, drain_timeout)
    say(output, client.call("DELETE", _path(name)), f"{name} is removed: nothing that it shows is accepted any longer")


def _set(client: Client, name: str, **fields: Any) -> Any:
    return client.call("PATCH", _path(name), fields)


def _path(name: str) -> str:
    return f"/api/v1/members/{quote(name, safe='')}"
