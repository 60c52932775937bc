"""Push actions and the events of rules on a real cluster."""

from __future__ import annotations

import json

from tests.support.cluster.harness import wait_for


def events(cluster, rule, *states):
    """The rule's events, oldest first, once they are in these states."""

    def look():
        found = json.loads(cluster.run("event", "list", "--rule", rule, "-o", "json").stdout)[::-1]
        return [one["state"] for one in found] == list(states) and found

    return wait_for(f"events of {rule} that are {states}", look)


def push_to_itself(cluster, to):
    """The action, and the host that must be allowed for it."""
    server = cluster.node(cluster.names[:2][-1])["sftp"]
    return (
        f"push server={server} user=demo key=@{cluster.about['users'][0]['key']} "
        f"host_key=@{cluster.about['known_hosts']} to={to}"
    ), server
