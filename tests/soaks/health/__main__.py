"""Tests the promise that, once `status` has said "can lose N" for 15 s, any N members can be killed.

Each round starts a new cluster with clients, applies its events, and asks every member for its status. It then kills
the highest number that any member has promised, and expects uploads to work and every acknowledged file to be served.
After the faults have ended, every member must say "ok" and serve every file.

Six rounds, starting at a multiple of six, contain all events. With --old-members, only the current members get faults,
and the three events that stop the whole cluster run only if --events names them. A failed round keeps its files, and
prints the command that repeats its events; their timing may differ.

As root, as many rounds with several sites follow (zones.py), in network namespaces with a round trip of 10 ms and
1 Gbit/s between them. Each has one layout and one fault. Uploads must return within 15 seconds, so use an idle machine.
--layout and --fault select only such rounds, and --members, --events and --old-members omit them.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import tempfile
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.soaks.health import events, zones
from tests.soaks.health.plan import (
    CYCLE,
    EVENTS,
    ZONE_FAULTS,
    Plan,
    ZonePlan,
    choose_victims,
    plan_round,
    plan_zone_rounds,
    promised,
)
from tests.soaks.health.site import Site
from tests.support.cluster import host_faults
from tests.support.cluster.released import add_old_members_option
from tests.support.cluster.site_network import why_not
from tests.support.cluster.sites import LAYOUTS
from tests.support.cluster.upload_load import compare

ASK_EVERY_S = 0.5
SERVED_WITHIN_S = 45.0
"""Generous, because `./scripts/bench slow-disk` and `failover` measure the pauses."""


def wait_for_promise(site: Site) -> int:
    """Returns the highest promise, once no member says more than that. Old releases make no such promise.

    "Can lose 0" is accepted only while a fault lasts. Otherwise, the cluster is still repairing itself.
    """
    answers: dict[str, list[tuple[float, int | None]]] = {
        name: [(time.monotonic(), None)] for name in site.names if name not in site.old_names
    }
    least = 0 if site.impaired or site.switched_off or "lossy-links" in site.plan.events else 1
    stop = threading.Event()

    def ask(name: str) -> None:
        while not stop.wait(ASK_EVERY_S):
            status = site.status(name)
            has_quorum = status.get("verdict", "no-quorum") != "no-quorum"
            answers[name].append((time.monotonic(), status["can_lose"]["members"] if has_quorum else None))

    def highest() -> list[int]:
        current = [list(said) for said in answers.values() if time.monotonic() - said[-1][0] < 4 * ASK_EVERY_S]
        wanted = max([least, *(said[-1][1] or 0 for said in current)])
        return [wanted] if wanted in map(promised, current) else []

    for name in answers:  # a thread each, because a member with a hung disk may not answer
        threading.Thread(target=ask, args=[name], daemon=True).start()
    try:
        return site.wait(f'status to say "can lose {least}" or more for 15 s', highest)[0]
    finally:
        stop.set()
        (site.folder / "can_lose.json").write_text(json.dumps(answers))


def check_service(site: Site) -> None:
    """An affected member must serve every file. The other members divide the files among them."""
    site.start_clients()
    site.wait_for_uploads(SERVED_WITHIN_S)
    site.stop_clients()
    uploads = site.load.acknowledged
    nodes = site.working()
    others = [node for node in nodes if node not in site.affected]
    shares = {node: uploads[number :: len(others)] for number, node in enumerate(others)}
    with ThreadPoolExecutor(len(nodes)) as threads:
        list(threads.map(lambda node: compare(site, node, shares.get(node, uploads), SERVED_WITHIN_S), nodes))
    site.report(f"uploads work, and {len(uploads)} files are equal through {', '.join(nodes)}")


def run_round(site: Site) -> None:
    """AssertionError says what the cluster has failed to do."""
    site.start()
    site.start_clients()
    site.wait_for_uploads()
    endings = []
    for event, name in site.plan.events.items():
        site.report(f"{event} {name}")
        endings.append(events.START[event](site, name))
    count = wait_for_promise(site)
    affected = {*site.affected, *site.names[site.plan.members :]}
    status = site.status(min(site.working(), key=affected.__contains__))
    # An election can also hide a defect, because a new leader starts to replicate to each follower from scratch.
    spares_leader = site.rng.random() < 0.3 or "reverted-member" in site.plan.events
    victims = choose_victims(
        count, site.running(), affected, status.get("leader"), site.rng, spares_leader=spares_leader
    )
    site.switch_off(*victims)
    site.report(f"can lose {count} {status.get('reasons')}; killed {', '.join(victims) or 'nobody'}")
    check_service(site)
    site.start_clients()
    for end in filter(None, endings):
        end()
    site.impaired.clear()
    site.switch_on(*victims)
    site.wait_until_ok()
    site.report('the faults have ended, and status is "ok"')
    check_service(site)
    crashed = [name for name in site.names if "Traceback" in site.log(name)]
    assert not crashed, f"the logs of {crashed} contain a traceback"


def passes(plan: Plan) -> bool:
    """Runs a round. Its files are kept if it fails."""
    print(plan, flush=True)
    folder = Path(tempfile.mkdtemp(prefix="soak-health-"))
    site = Site(folder / "c", plan)
    try:
        run_round(site)
    except Exception as error:
        site.report(f"FAILED: {error if isinstance(error, AssertionError) else traceback.format_exc()}")
        (folder / "clients.log").write_text("\n".join(site.load.failures))
        for name in site.running() if site.about else ():
            status = site.status(name)
            (folder / f"{name}.status.json").write_text(json.dumps(status, indent=1))
            print(f"  {name}:", *(status.get(key) for key in ("verdict", "leader", "can_lose", "reasons")))
        print(f"logs and data: {folder}\nto repeat this round: {plan.command}", flush=True)
        return False
    finally:
        site.destroy()
        site.stop_clients()
    shutil.rmtree(folder)
    return True


def plan_rounds(options: argparse.Namespace) -> list[Plan | ZonePlan]:
    """ValueError if the options contradict each other, or need root."""
    has_one_site = options.members or options.old_members or options.events
    if options.layout or options.fault:
        if has_one_site:
            raise ValueError("--layout and --fault cannot be combined with --members, --old-members or --events")
        if why_not():
            raise ValueError(f"a round with several sites {why_not()}")
        layouts = () if "all" in options.layout else options.layout
        return plan_zone_rounds(options.seed, options.rounds, layouts, options.fault)
    seeds = range(options.seed, options.seed + (options.rounds or len(CYCLE)))
    plans = [plan_round(seed, options.members, options.old_members, options.events) for seed in seeds]
    if has_one_site:
        return plans
    if why_not():
        print(f"omitting the rounds with several sites: each {why_not()}")
        return plans
    return [*plans, *plan_zone_rounds(options.seed, len(seeds))]


def main() -> int:
    """1 if a round failed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=0, help="of the first round; each further one has the next")
    parser.add_argument(
        "--rounds", type=int, default=0, help="the default covers every event, or every selected layout and fault"
    )
    parser.add_argument("--members", type=int, choices=(3, 5), default=0, help="default: 3 and 5 in turn")
    parser.add_argument(
        "--events",
        nargs="+",
        choices=EVENTS,
        default=(),
        metavar="EVENT",
        help=f"apply exactly these in each round: {', '.join(EVENTS)}",
    )
    parser.add_argument(
        "--layout", nargs="+", choices=[*LAYOUTS, "all"], default=(), help="only these layouts of sites"
    )
    parser.add_argument("--fault", nargs="+", choices=ZONE_FAULTS, default=(), help="only these faults of sites")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failed round")
    add_old_members_option(parser)
    options = parser.parse_args()
    try:
        plans = plan_rounds(options)
    except ValueError as error:
        parser.error(str(error))
    with host_faults.preloaded():
        results = (zones.passes(plan) if isinstance(plan, ZonePlan) else passes(plan) for plan in plans)
        return 0 if all(list(results) if options.keep_going else results) else 1


if __name__ == "__main__":
    sys.exit(main())
