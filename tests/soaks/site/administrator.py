"""An administrator who does what `status` and the errors of failed events say, and nothing cleverer."""

from __future__ import annotations

import re
import shlex
import threading
from collections import Counter
from contextlib import suppress
from typing import Any

from raftmft.errors import RaftmftError
from tests.soaks.site.hosts import Hosts
from tests.soaks.site.ledger import Arrival, Ledger, Upload
from tests.soaks.site.roles import Finance
from tests.soaks.site.servers import Servers

Event = dict[str, Any]
MAX_ROUNDS = 5
"""Advice that was followed this often for one file does not lead to an end."""
WATCHED_PROBLEMS = ("failed-events", "held-events", "retrying-events")
SENDERS_FAULT = "correct the file|is not a zip archive"
"""The checks find any good file that is dropped for this."""
AWAITS_SENDER = "the sender must resume"
"""Every sender does so. The site never becomes idle if that does not end the event."""
DROP = "event drop {event}"
CLOSE = "event close {event}"
RETRY = "event retry {event}"
REPEAT = "the sender repeats the batch"
ADD_CERTIFICATE = "as2 partner certificate add retailer --certificate-file {certificate}"


def commands_for(error: str, *, has_arrived: bool, is_complete: bool, is_repeated: bool) -> tuple[str, ...]:
    """What an error advises, or nothing if that is unclear. The flags are the answers of partner and sender."""
    if "otherwise deliver it too with raftmft event close" in error:
        return (DROP,) if has_arrived and is_repeated else (CLOSE,)
    if "drop this one if it only repeats that one" in error and has_arrived:
        return (DROP,)
    if "ask the sender whether it is complete" in error:
        return (CLOSE,) if is_complete else (REPEAT,)
    if "have the sender repeat the whole batch" in error:
        return (REPEAT,)
    if re.search("cannot be trusted.*certificate", error):
        return (ADD_CERTIFICATE, RETRY)
    if settle := re.search(r"as2 message settle \d+", error):
        return (f"{settle[0]} {'arrived' if has_arrived else 'missing'}", RETRY)
    if "with --delivered if it has the file" in error:
        return (f"{RETRY} --delivered" if has_arrived else RETRY,)
    if re.search("the partner refused|event retry|retry the event", error):
        return (RETRY,)
    return ()


class Administrator:
    """Does nothing while `busy` is held. `findings` has the advice and the states that were unclear or wrong."""

    def __init__(self, hosts: Hosts, ledger: Ledger, servers: Servers, finance: Finance) -> None:
        self._hosts = hosts
        self._ledger = ledger
        self._retailer = servers.as2
        self._finance = finance
        self._rounds = Counter[tuple[str, str]]()
        self.busy = threading.RLock()
        self.findings: list[str] = []

    def events(self, state: str, rule: str | None = None) -> list[Event]:
        return self._hosts.api().get("/api/v1/events", state=state, rule=rule, limit=1000)["events"]

    def work(self) -> None:
        with self.busy, suppress(RaftmftError):  # the member may be down, and the next round repeats this
            api = self._hosts.api()
            for problem in api.get("/api/v1/status")["attention"]:
                if problem["kind"] in WATCHED_PROBLEMS:
                    tests = re.findall(r"raftmft connection test \w+", problem["text"])
                    for command in dict.fromkeys((problem["command"], *tests)):
                        self._run(command.removeprefix("raftmft "))
            for miss in api.get("/api/v1/misses", state="open")["misses"]:
                api.call("POST", "/api/v1/misses/dismiss", {"id": miss["id"]})
            self.handle_failed_events()

    def handle_failed_events(self) -> None:
        """Lets the failure actions set the files aside first."""
        with self.busy, suppress(RaftmftError):
            for event in reversed(self.events("failed")):
                if not self.has_failure_actions(event["rule"]):
                    self._handle(self._hosts.api().get(f"/api/v1/events/{event['id']}"))

    def has_failure_actions(self, rule: str) -> bool:
        return any(one["facts"]["event"] == "action-failed" for one in self.events("waiting", rule))

    def _handle(self, event: Event) -> None:
        if event["state"] != "failed":  # an earlier command has also ended this one
            return
        error = event["error"]
        if AWAITS_SENDER in error:
            return
        if re.search(SENDERS_FAULT, error):
            self._run(DROP.format(event=event["id"]))
            return
        digest = self._digest_of(event)
        batch = self._finance.batch_of(digest)
        # The error of a batch begins with the name of the file that it concerns.
        asked = {batch[name]} if (name := error.partition(":")[0]) in batch else set(batch.values()) or {digest}
        has_arrived = asked <= {one.digest for one in self._ledger.all(Arrival)}
        is_complete = not batch or event["facts"]["count"] == len(batch) - 1  # without the marker
        is_repeated = sum(one.digest == digest for one in self._ledger.all(Upload)) > 1
        commands = commands_for(error, has_arrived=has_arrived, is_complete=is_complete, is_repeated=is_repeated)
        if REPEAT in commands and (self._finance.unsent or self.events("waiting", event["rule"])):
            return  # the repetition may be in progress
        self._hosts.report(f"event {event['id']} of {event['rule']} has failed: {error}")
        self._rounds[event["rule"], digest] += 1
        if not commands or self._rounds[event["rule"], digest] > MAX_ROUNDS or (REPEAT in commands and has_arrived):
            self.findings.append(f"advice: this {'leads to no end' if commands else 'is not understood'}: {error}")
            commands = (DROP,)
        for command in commands:
            if command == REPEAT:
                self._finance.repeat_batch(digest)
            else:
                self._run(command.format(event=event["id"], certificate=self._retailer.announced))

    def _digest_of(self, event: Event) -> str:
        api = self._hosts.api()
        if not (transfer := api.get(f"/api/v1/events/{event['id']}/transfer")["transfer"]):
            return event["facts"]["key"]
        row = api.get(f"/api/v1/transfers/{transfer}")
        return row["digest"] or self._ledger.digests_by_size().get(row["size"], "")

    def _run(self, command: str) -> None:
        done = self._hosts.admin(*shlex.split(command), check=False)
        said = (done.stderr if done.returncode else done.stdout).decode().partition("\n")[0]
        if done.returncode or not re.match("event (list|drop)|connection show", command):
            self._hosts.report(f"raftmft {command}: {said}")
