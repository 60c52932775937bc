"""Failures that end only if a sender repairs its batch, or the administrator follows a message's advice."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

import yaml

from tests.soaks.site import as2_partner
from tests.soaks.site.company import PUSHING_RULES, Company
from tests.soaks.site.ledger import Arrival, digest_of
from tests.soaks.site.roles import REPAIRS

MISTAKE = "copy to=/:misspelled/"
NOTICE = "mail to=accounts@example.com"
COPY = "copy to=/:errors/copies/ exists=number"
EDITS: dict[str, Callable[[list[str]], list[str]]] = {
    "insert": lambda actions: [COPY, *actions],
    "change": lambda actions: [f"{actions[0]} timeout=77s", *actions[1:]],
    "remove": lambda actions: [one for one in actions if not one.startswith(NOTICE)],
    "reorder": lambda actions: [*actions[1:-1], actions[0], actions[-1]],
}
"""For a rule that begins with NOTICE. None of them changes what its push delivers, or where."""
WRONG_PUSHES = {"bank": "push connection=bank to=lists/ overwrite=yes", "retailer": "push connection=retailer"}
RESUMES_WITHIN_S = 120


class Remedies:
    def __init__(self, company: Company) -> None:
        self._company = company
        self._hosts = company.hosts
        self._administrator = company.administrator
        self._finance = company.roles["finance"]
        self._random = company.random
        self._bank = company.servers.bank
        self._retailer = company.servers.as2

    def perform(self, event: str) -> None:
        {
            "rewritten-rule": self._rewrite_rules,
            "misdirected-rule": self._misdirect_rules,
            "disabled-rule": self._disable_rules,
            "repaired-batch": self._repair_batches,
            "collected-push": self._collect_unconfirmed_file,
            "refused-login": self._refuse_logins,
            "refused-message": partial(self._disturb_as2, [as2_partner.REFUSAL] * 3),
            "lost-answer": self._lose_answers,
            "new-certificate": self._replace_certificate,
        }[event]()

    def _wait_for_end(self, rule: str) -> None:
        """Waits until the events that the rule has now are over, and nothing has failed."""
        events = self._administrator.events
        last = max((one["id"] for one in events("waiting", rule) if one["error"]), default=0)

        def has_ended() -> bool:
            self._company.follow_advice()
            return all(one["id"] > last for one in events("waiting", rule)) and not events("failed", rule)

        self._company.wait(f"the end of the failures of {rule}", has_ended)

    def _rule(self, name: str) -> dict[str, list[str]]:
        return yaml.safe_load((self._company.folder / "site.yaml").read_text())["rules"][name]

    def _set_actions(self, rule: str, actions: Sequence[str], attempts: int = 100) -> None:
        self._hosts.admin("rule", "set", rule, f"--attempts={attempts}", *(f"--do={one}" for one in actions))

    def _rewrite_rules(self) -> None:
        """Events wait or fail at a mistake after their push. The administrator removes it, and makes another edit."""
        edits = self._random.sample(list(EDITS), len(EDITS)) * 2
        for states in (("waiting", "failed", "waiting"), ("failed", "waiting", "failed")):
            with self._administrator.busy:
                originals = {rule: self._rule(rule)["actions"] for rule in PUSHING_RULES}
                for (rule, actions), state in zip(originals.items(), states, strict=True):
                    self._set_actions(
                        rule, [NOTICE, *actions[:-1], MISTAKE, actions[-1]], 1 if state == "failed" else 100
                    )
                for (rule, actions), state in zip(originals.items(), states, strict=True):
                    self._company.wait(f"a {state} event of {rule}", partial(self._is_at_mistake, rule, state))
                    self._hosts.report(f"{(edit := edits.pop())} an action of {rule}, which has a {state} event")
                    self._set_actions(rule, EDITS[edit]([NOTICE, *actions]))
                    if state == "failed":
                        self._hosts.admin("event", "retry", "--rule", rule, check=False)
            for rule, actions in originals.items():
                self._wait_for_end(rule)
                self._set_actions(rule, actions)

    def _is_at_mistake(self, rule: str, state: str) -> bool:
        return any("misspelled" in one["error"] for one in self._administrator.events(state, rule))

    def _misdirect_rules(self) -> None:
        """Rules push to the wrong partner, which is down or paused. It is back as soon as they are corrected."""
        faults = self._random.sample([self._company.outage, self._pause], 2)
        for (wrong, push), fault in zip(WRONG_PUSHES.items(), faults, strict=True):
            originals = {rule: self._rule(rule)["actions"] for rule, right in PUSHING_RULES.items() if right != wrong}
            self._hosts.report(f"{' and '.join(originals)} will push to {wrong} during its {fault.__name__.strip('_')}")
            with fault(wrong):
                for rule, actions in originals.items():
                    self._set_actions(rule, [push if one.startswith("push") else one for one in actions])
                for rule in originals:
                    self._company.wait(f"a waiting push of {rule}", partial(self._company.waits_for, rule, wrong))
                self._company.wait_for_days(1)
                for rule, actions in originals.items():
                    self._set_actions(rule, actions)
            self._hosts.admin("connection", "test", wrong)
            for rule in PUSHING_RULES:
                self._wait_for_end(rule)

    @contextmanager
    def _pause(self, connection: str) -> Iterator[None]:
        self._hosts.admin("connection", "pause", connection)
        yield
        self._hosts.admin("connection", "resume", connection)

    def _disable_rules(self) -> None:
        """Rules are disabled during an outage, and outlast it. The days stop, because such a rule takes no new file."""
        company = self._company
        with company.outage("bank"), company.outage("retailer"):
            company.build_backlog()
            for rule in PUSHING_RULES:
                self._hosts.admin("rule", "set", rule, "--disabled")
        with company.ledger.suspension(PUSHING_RULES):
            company.catch_up("retailer")
            company.catch_up("bank", "exports")  # this rule is still enabled
            company.check_states()
        for rule in PUSHING_RULES:
            self._hosts.admin("rule", "set", rule, "--enabled")
        company.start_days()

    def _repair_batches(self) -> None:
        """Without the rule's failure action, a failed batch's files stay in the sender's directory."""
        cases = [(repair, action) for repair in REPAIRS for action in ("none", *self._rule("payments")["on_failure"])]
        self._company.settle()
        for repair, action in self._random.sample(cases, len(cases)):
            self._hosts.report(f"a batch fails, its failure action is {action}, and the repair is: {repair}")
            self._hosts.admin("rule", "set", "payments", "--on-failure", action)
            for uploads in self._finance.bad_batch_and_repair(repair, self._random.randrange(3)):
                self._finance.unsent.extend(uploads)
                self._company.finish_sending(self._finance)
                self._company.wait("the batch", lambda: not self._administrator.events("waiting", "payments"))
            self._company.settle()
            marker = digest_of(uploads[-1][1])
            if not any(one.digest == marker for one in self._company.ledger.all(Arrival)):
                self._hosts.report("the repair was not delivered, so the sender repeats the whole batch")
                self._finance.repeat_batch(marker)
                self._company.settle()
        self._hosts.admin("rule", "set", "payments", "--on-failure", *self._rule("payments")["on_failure"])
        self._company.start_days()

    def _collect_unconfirmed_file(self) -> None:
        """The bank takes a file as soon as it has its name, and drops the connection instead of answering."""
        name = self._random.choice(("payment-a.xml", "payment-b.xml", "batch.done"))

        def collects(_: str, new: str) -> bool:
            if new == name:
                (self._bank.root / "in" / name).unlink()
            return new == name

        self._bank.cut("renamed", collects)
        self._company.wait(f"a push of {name}", lambda: "renamed" not in self._bank.hooks)
        self._company.wait_for_days(1)
        self._wait_for_end("payments")

    def _refuse_logins(self) -> None:
        def is_held() -> bool:
            problems = self._hosts.status(self._hosts.working()[0]).get("attention", ())
            return any(one["kind"] == "retrying-events" and "bank" in one["text"] for one in problems)

        self._bank.refuses_logins = True
        self._company.wait("a report of the refused login", is_held)
        self._bank.refuses_logins = False
        deadline = time.monotonic() + RESUMES_WITHIN_S
        self._company.wait("the next login", lambda: not is_held() or time.monotonic() > deadline)
        if is_held():
            self._administrator.findings.append(f"advice: the bank gets nothing {RESUMES_WITHIN_S} s after a refusal")
            self._hosts.admin("connection", "resume", "bank")

    def _lose_answers(self) -> None:
        faults = [as2_partner.LOST_MESSAGE, as2_partner.LOST_RECEIPT, as2_partner.LOST_REFUSAL]
        for fault in self._random.sample(faults, len(faults)):
            self._disturb_as2([fault])

    def _disturb_as2(self, faults: list[str]) -> None:
        """After a lost refusal, "duplicate" does not mean that the file has arrived, so it must not be trusted."""
        is_trusting = as2_partner.LOST_REFUSAL not in faults and self._random.random() < 0.5
        self._hosts.report(f"the retailer's faults: {faults}; duplicates are {'not ' * (not is_trusting)}trusted")
        if is_trusting:
            self._hosts.admin("connection", "set", "retailer", "--as2-trust-duplicates")
        self._retailer.remembers_ids = True
        self._retailer.faults.extend(faults)
        self._company.wait("the retailer's faults", lambda: self._company.follow_advice() or not self._retailer.faults)
        self._company.wait_for_days(1)
        self._wait_for_end("invoices")
        self._hosts.admin("connection", "set", "retailer", "--no-as2-trust-duplicates")

    def _replace_certificate(self) -> None:
        with self._administrator.busy:
            self._retailer.remembers_ids = True
            self._retailer.replace_certificate()
            self._company.wait("an unverified receipt", lambda: self._administrator.events("failed", "invoices"))
        self._wait_for_end("invoices")
