"""How evenly sessions are spread (chooser.py), and how gossip scales (gossip.py): two tables and a plot."""

from __future__ import annotations

import argparse
import json
import sys
from typing import Any

from bench import chooser, gossip


def plot(choices: dict[str, dict[str, float]], rumours: list[dict[str, Any]], file: str) -> None:
    from matplotlib.figure import Figure

    figure = Figure(figsize=(11, 3.6), layout="constrained")
    spread, deaths, cost = figure.subplots(1, 3, width_ratios=(2, 1, 1))
    for way, marker in zip(chooser.WAYS, "os^D", strict=True):
        spread.plot([100 * (row[way] - 1) for row in choices.values()], list(choices), marker, label=way)
    spread.axvline(5, color="grey", linestyle=":")
    spread.set(title="Busiest member", xlabel="% above an omniscient chooser", xlim=(0, None))
    spread.invert_yaxis()
    figure.legend(loc="outside lower left", ncols=4, frameon=False)
    sizes = [str(row["members"]) for row in rumours]
    deaths.boxplot([row["deaths_s"] for row in rumours], tick_labels=sizes, whis=(0, 100))
    deaths.set(title="Until all know of a death", xlabel="members", ylabel="s", ylim=(0, None))
    cost.bar(sizes, [row["bytes_per_s"] / 1000 for row in rumours])
    cost.set(title="Sent by each member", xlabel="members", ylabel="kB/s")
    figure.savefig(file, dpi=90)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=30, help="of virtual time, for each row")
    parser.add_argument("--members", type=int, nargs="+", default=[5, 50, 200])
    parser.add_argument("--deaths", type=int, default=40)
    parser.add_argument("--plot", metavar="FILE.png")
    options = parser.parse_args()
    choices, rumours = {}, []
    print(f"{'':24}", *(f"{way:>13}" for way in chooser.WAYS), file=sys.stderr)
    for name, case in chooser.CASES.items():
        choices[name] = chooser.measure(case, options.minutes)
        print(f"{name:24}", *(f"{value:13.3f}" for value in choices[name].values()), file=sys.stderr)
    columns = "members", "median_s", "longest_s", "false_deaths", "bytes_per_s"
    print(*(f"{column:>13}" for column in columns), file=sys.stderr)
    for count in options.members:
        rumours.append(gossip.measure(count, options.minutes, options.deaths))
        print(*(f"{rumours[-1][column]:13}" for column in columns), file=sys.stderr)
    print(json.dumps({"chooser": choices, "gossip": rumours}))
    if options.plot:
        plot(choices, rumours, options.plot)


if __name__ == "__main__":
    main()
