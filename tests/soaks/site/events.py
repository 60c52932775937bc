"""Performs the steps of plan.py. Each ends with a healthy cluster whose partners are working."""

from __future__ import annotations

import json
import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial

from tests.soaks.health import events as health
from tests.soaks.health.plan import CLUSTER_EVENTS
from tests.soaks.site.company import PUSHING_RULES, Company
from tests.soaks.site.hosts import Hosts
from tests.soaks.site.plan import CLOCK_EVENTS, OUTAGES, REMEDY_EVENTS, Step
from tests.soaks.site.remedies import Remedies
from tests.soaks.site.status import StatusCheck

OUTAGE_SYMPTOMS = {
    "bank": "^retrying-events: .*(bank|payments)",
    "retailer": "^retrying-events: .*(retailer|invoices)",
    "scanner": "^failing-inspectors: .*virus-scan",
    "mail": "^retrying-events: .*mail (server|did not finish)",  # a hung server is down only after three messages
    "backup": "backup.* failed",
}
MEMBER_SYMPTOMS = {
    "unmounted-disk": "dead",
    **dict.fromkeys(("slow-follower", "slow-leader", "hung-follower", "hung-leader"), "(slow|stalled)"),
}
"""The health soak's other events do not last, or leave the member working, or check `status` themselves."""
NOTICED_WITHIN_S = 60.0
"""For the failure of a member or a gateway."""


class Events:
    def __init__(self, hosts: Hosts, company: Company, status: StatusCheck) -> None:
        self._hosts = hosts
        self._company = company
        self._status = status
        self._is_night = False

    def perform(self, step: Step) -> None:
        self._hosts.report(f"--- {step}")
        with self._company_event(step.company_event):
            self._is_night = step.is_at_night
            if self._is_night:
                self._company.stop_days()
            self._host_event(step.host_event)()
            self._hosts.wait_until_ok()
            self._is_night = False
            self._company.start_days()
            self._pass_day()

    def upgrade(self) -> None:
        """Upgrades the leader last, as the manual says, and the gateway at any point."""
        hosts = self._hosts
        leader = hosts.leader()
        upgrades = [(name, partial(hosts.upgrade, name)) for name in sorted(hosts.names, key=leader.__eq__)]
        upgrades.insert(hosts.rng.randint(0, len(upgrades)), ("the gateway", hosts.upgrade_gateway))
        self.back_up()
        for name, upgrade in upgrades:
            hosts.report(f"--- upgrade of {name}")
            upgrade()
            self._pass_day()
        hosts.wait_upgraded()

    def back_up(self, *options: str) -> bytes:
        return self._hosts.admin("backup", "run", self._company.BACKUP_TARGET, *options).stdout

    def restore(self) -> None:
        """Restores a backup in which deliveries wait. The lost cluster has made those to one of the two partners."""
        hosts = self._hosts
        company = self._company
        served, unserved = hosts.rng.sample(("bank", "retailer"), 2)
        hosts.report(f"--- backup, deliveries to {served}, loss of all members, and restore")
        with company.outage(unserved):
            with company.outage(served):
                company.build_backlog()
                snapshot = json.loads(self.back_up("-o", "json"))["result"]["snapshot"]
                hosts.admin("job", "set", "statements", "--disabled")  # the backup would lack a file that it pulls now
            company.catch_up(served, *(rule for rule, partner in PUSHING_RULES.items() if partner == served))
            hosts.lose(*hosts.names)
        hosts.restore((*company.backup_arguments, "--snapshot", snapshot))
        company.ledger.reached("restored")
        hosts.admin("resume", "--yes")
        hosts.reconnect_clients()
        hosts.wait_until_ok()
        company.check_states()
        for partner in (served, unserved):
            company.catch_up(partner)

    def _pass_day(self) -> None:
        if not self._is_night:
            self._company.wait_for_days(1)

    def _company_event(self, event: str) -> AbstractContextManager[object]:
        company = self._company
        if event in OUTAGES:
            return self._outage(event.removesuffix("-outage"))
        if event == "revoked-user":
            return company.revoke_user()
        if event in REMEDY_EVENTS:
            Remedies(company).perform(event)
        elif event:
            {
                "login-rush": company.login_rush,
                "renamed-user": company.rename_user,
                "edited-rule": company.edit_rule,
                "cut-push": company.cut_push,
            }[event]()
        return nullcontext()

    @contextmanager
    def _outage(self, server: str) -> Iterator[None]:
        symptom = OUTAGE_SYMPTOMS[server]
        hanging = self._hosts.rng.random() < 0.3
        with self._status.only_during(symptom):
            with self._company.outage(server, hanging=hanging):
                self._hosts.report(f"the server {server} {'hangs' if hanging else 'refuses connections'}")
                if server == "backup":
                    self.back_up("--no-wait")
                yield
                self._status.expect(symptom)
            if server == "backup":
                self.back_up()

    def _host_event(self, event: str) -> Callable[[], None]:
        return {
            "": lambda: None,
            "killed-leader": partial(self._kill_member, leads=True),
            "killed-follower": partial(self._kill_member, leads=False),
            "killed-sender": self._kill_sender,
            "killed-cluster": self._kill_cluster,
            "gateway-restart": self._restart_gateway,
            "replaced-host": self._replace_host,
        }.get(event, partial(self._health_event, event))

    def _endure(self, symptom: str, end: Callable[[], None]) -> None:
        """Keeps a fault that has begun until `status` shows it and the day is over."""
        self._status.expect(symptom, NOTICED_WITHIN_S)
        self._pass_day()
        end()
        self._status.expect_none(symptom)

    def _kill_member(self, *, leads: bool) -> None:
        hosts = self._hosts
        leader = hosts.leader()
        name = leader if leads else hosts.rng.choice([other for other in hosts.names if other != leader])
        hosts.switch_off(name)
        self._endure(f"member {name} is dead", partial(hosts.switch_on, name))

    def _kill_sender(self) -> None:
        with self._company.held_push() as name:
            self._hosts.switch_off(name)
        self._endure(f"member {name} is dead", partial(self._hosts.switch_on, name))

    def _kill_cluster(self) -> None:
        hosts = self._hosts
        first, *others = hosts.rng.sample(hosts.names, len(hosts.names))
        hosts.switch_off(*hosts.names)
        hosts.switch_on(first)
        self._endure("a majority of the members is unreachable", partial(hosts.switch_on, *others))

    def _restart_gateway(self) -> None:
        self._hosts.stop_gateway(self._hosts.rng.choice((signal.SIGTERM, signal.SIGKILL)))
        self._endure("^unreachable-gateways: .*dmz", self._hosts.start_gateway)

    def _replace_host(self) -> None:
        name = self._hosts.rng.choice(self._hosts.names)
        self._hosts.lose(name)
        self._endure(f"member {name} is dead", partial(self._hosts.install, name, "--replace"))

    def _health_event(self, event: str) -> None:
        hosts = self._hosts
        name = hosts.rng.choice(hosts.names)
        if event in CLUSTER_EVENTS:
            self._company.settle()  # a reverted majority would repeat the deliveries that were pending
        with hosts.probed(name):
            end = health.START[event](hosts, name) or (lambda: None)
            if event in MEMBER_SYMPTOMS:
                self._endure(f"member {name} is {MEMBER_SYMPTOMS[event]}", end)
            else:
                self._pass_day()
                end()
            hosts.impaired.clear()
            if event in CLOCK_EVENTS:
                hosts.set_clocks(0)  # the partners' clocks have not moved
                self._status.expect("^clock: ")
            hosts.wait_until_ok()
        if event == "join":
            hosts.retire(hosts.names[-1])
        if event in CLUSTER_EVENTS:
            hosts.reconnect_clients()
