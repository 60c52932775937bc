"""raftmft ban"""

from __future__ import annotations

from typing import Any
from urllib.parse import urlencode

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import NETWORK, Duration
from raftmft.cli.common.output import print_list, say
from raftmft.text.display import counted


@click.group(cls=NodeGroup, epilog="Example: raftmft ban add 192.0.2.7 --ttl 12h")
def ban() -> None:
    """Block client addresses and networks.

    A ban applies on all nodes immediately. Banned addresses together may use half of the concurrent HTTPS
    handshakes that login.max_startups allows, and one of them a fifth. Up to 256 more connections wait.
    """


@ban.command(epilog="Example: raftmft ban attempts")
@click.option(
    "--repeated", is_flag=True, help="List the clients that repeat a wrong password or key instead, most recent first."
)
def attempts(client: Client, output: str, repeated: bool) -> None:
    """List the failed logins that count toward a ban.

    The entries with the most attempts come first. Delays begin at 0.25 seconds and double. Repeats count once more
    after the cluster key changes, and those of administrators are only in the audit log.
    """
    found = client.get("/api/v1/attempts")
    if repeated:
        print_list(
            output,
            found["repeated"],
            ("network", "user", "repetitions", "last"),
            lambda one: (one["network"], one["user"], one["count"], one["last_attempt"]),
        )
        return
    print_list(
        output,
        found["attempts"],
        ("network", "user", "attempts", "until"),
        lambda one: (one["network"] or "(banned)", one["user"], one["count"], one["until"]),
    )
    if found["repeated"] and output != "json":
        click.echo("Some clients repeat a wrong password or key; see raftmft ban attempts --repeated", err=True)


@ban.command("list", epilog="Example: raftmft ban list -o json")
def list_bans(client: Client, output: str) -> None:
    """List the active bans."""
    bans = client.get("/api/v1/bans")["bans"]
    print_list(
        output,
        bans,
        ("network", "until", "since", "by", "reason"),
        lambda b: (b["network"], b["until"] or "forever", b["since"], b["by"], b["reason"]),
    )


@ban.command(cls=PreviewedCommand, epilog="Example: raftmft ban add 192.0.2.0/24 --ttl 7d --reason scans")
@click.argument("network", type=NETWORK)
@click.option(
    "--ttl", type=Duration(), help="How long the ban lasts, such as 90s, 30m, 12h or 7d.  [default: permanent]"
)
@click.option("--reason", default="", help="The reason for the ban, shown by 'raftmft ban list'.")
@click.option("--force", is_flag=True, help="Allow a NETWORK that includes loopback or all addresses.")
def add(client: Client, output: str, preview: Preview, network: str, ttl: int | None, reason: str, force: bool) -> None:
    """Ban an address or network, and end its sessions.

    NETWORK is an address, or a network such as 192.0.2.0/24. To block it permanently, omit --ttl.
    """
    preview.confirm("ban add", f"Ban {network}?", network=network, force=force)
    body: dict[str, Any] = {"network": network, "reason": reason, "force": force}
    if ttl is not None:
        body["ttl_s"] = ttl
    done = client.call("POST", "/api/v1/bans", body)
    say(output, done, f"{done['network']} is banned; {counted(len(done['sessions']), 'session')} ended")


@ban.command(epilog="Example: raftmft ban remove 192.0.2.0/24")
@click.argument("network", type=NETWORK)
def remove(client: Client, output: str, network: str) -> None:
    """Lift a ban.

    NETWORK is the address or network as shown by 'raftmft ban list'.
    """
    done = client.call("DELETE", f"/api/v1/bans?{urlencode({'network': network})}")
    say(output, done, f"{done['network']} is no longer banned")
