"""Simulates how evenly sessions are distributed over members, and how gossip scales with the cluster size.

The first table shows the busiest member's sessions as a multiple of what an ideal router would give it, for raftmft and
three other routing methods, and the parts of the sessions that raftmft relayed and gave to the last member.

The second shows the time until all members have detected a failure, the number of false positives, and the traffic per
member, with 10% of datagrams lost. Both simulations run in virtual time.
"""

from __future__ import annotations

import argparse
import json
import sys

from bench.cluster import gossip_simulation, routing_simulation


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--minutes", type=float, default=30, help="virtual time for each row")
    parser.add_argument("--members", type=int, nargs="+", default=[5, 50, 200], help="cluster sizes for gossip")
    parser.add_argument("--deaths", type=int, default=40, help="failures for each cluster size")


def run(options: argparse.Namespace) -> None:
    choices = {}
    detections = []
    print(f"{'':32}", *(f"{way:>13}" for way in (*routing_simulation.WAYS, "relayed", "to last")), file=sys.stderr)
    for name, case in routing_simulation.CASES.items():
        choices[name] = routing_simulation.measure(case, options.minutes)
        print(f"{name:32}", *(f"{value:13.3f}" for value in choices[name].values()), file=sys.stderr)
    columns = "members", "median_s", "longest_s", "false_deaths", "bytes_per_s"
    print(*(f"{column:>13}" for column in columns), file=sys.stderr)
    for count in options.members:
        detections.append(gossip_simulation.measure(count, options.minutes, options.deaths))
        print(*(f"{detections[-1][column]:13}" for column in columns), file=sys.stderr)
    print(json.dumps({"chooser": choices, "gossip": detections}))
