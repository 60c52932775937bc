"""Random administrative changes, judged by what the state machine really does (tests/support/node/observed_site.py).

Soaks try many more examples, and new ones. With --hypothesis-show-statistics, pytest lists how often the gate has asked
without need.
"""

import re
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest
import trio
from hypothesis import Phase, event, given, note, settings
from hypothesis import strategies as st

from raftmft.core.identity.access.rights import READ
from raftmft.node.api.operations import V1
from tests.support import tiers
from tests.support.node.observed_site import FILE_NAMES, Effects, Observation, Place, Site, effects
from tests.support.node.random_changes import DIRECTORIES, HOUR_S, NAMES, RandomChanges, Request

pytestmark = pytest.mark.slow

CHANGES_PER_EXAMPLE = 40
SITE = """
folders: {in: {}, out: {}}
groups:
  partners: {grants: [{folder: out, subdirectory: "/p/{user}", rights: all}]}
  staff: {grants: [{folder: out, at: /all, rights: all, sees_others: true}]}
  others: {grants: [{folder: out, at: /all, path: /p, rights: none}]}
users:
  ann: {groups: [partners], grants: [{folder: in, subdirectory: /p/team, rights: all}]}
  bob: {groups: [partners]}
  cat: {groups: [staff]}
  dan: {groups: [staff, others]}
options: {trash.default_s: 1d}
retention: {"/:out": {trash_s: 1d, versions: 3}}
rules: {scan: {on: inspect, groups: partners, actions: 'icap url=icap://scanner.example/av'}}
"""
UNCHANGED_BY_REFUSALS = "users folders grants memberships terms policies kept rules dentries settings"
examples = settings(max_examples=tiers.scaled(6, 300), phases=[Phase.generate], database=None)


class Run:
    """One example."""

    def __init__(self, site: Site, random: Random) -> None:
        self.site = site
        self.random = random
        self.changes = RandomChanges(site, random)

    def observe(self) -> Observation:
        self.site.settle()
        return Observation(self.site, DIRECTORIES)

    async def prepare(self) -> None:
        await self.site.apply_file(SITE)
        for user, directory in (("ann", "out"), ("ann", "in"), ("bob", "out"), ("bob", ""), ("cat", "")):
            self.site.fill_trash(user, directory, 2)
        self.site.wait(2 * HOUR_S)

    def use_files(self, seen: Observation) -> None:
        """Uploads, overwrites or deletes files, and lets time pass."""
        writable = [(one.user, one.path) for one in seen.writable]
        for uid, directory in self.random.sample([*writable, *((uid, ()) for uid in seen.names)], bool(seen.names)):
            target = (*directory, self.random.choice(FILE_NAMES))
            for act in self.random.choices((self.site.upload, self.site.delete), (3, 1), k=3):
                note(f"{act.__name__} {seen.names[uid]} {target}: {act(seen.names[uid], target)}")
        if self.random.random() < 0.3:
            note("two hours pass")
            self.site.wait(2 * HOUR_S)

    def check_downloads(self, seen: Observation) -> None:
        """The rights that the oracle sees are those that clients get."""
        tries = [(one, file) for one in seen.accesses for file in seen.files if one.place == parent_of(file)]
        for access, file in self.random.sample(tries, min(2, len(tries))):
            can_open = self.site.can_open(seen.names[access.user], (*access.path, file.directory[-1]))
            assert can_open == bool(access.rights & READ)

    async def send(self, request: Request, confirmation: str = "") -> dict | None:
        """Returns the gate's question, if it has one. A refused request must not change anything."""
        before = self.tables()
        with self.site.api.confirming(confirmation):
            answer = await self.site.api.ask(request.method, V1 + request.target, request.body)
        note(f"{request.method} {request.target} {request.body} {confirmation}: {answer.status} {answer.json}")
        assert answer.status < 500
        assert answer.status == 200 or self.tables() == before
        return answer.json if answer.status != 200 and answer.json["code"] == "unconfirmed" else None

    def tables(self) -> dict[str, list]:
        return {table: self.site.rows(f"SELECT * FROM {table}") for table in UNCHANGED_BY_REFUSALS.split()}

    async def play(self, *, confirms: bool) -> None:
        await self.prepare()
        before = self.observe()
        for _ in range(CHANGES_PER_EXAMPLE):
            if self.random.random() < 0.4:
                self.use_files(before)
                before = self.observe()
                self.check_downloads(before)
            request = await self.changes.request()
            question = await self.send(request)
            if question and not confirms:
                continue
            if question:
                assert await self.send(request, question["confirmation"]) is None
            after = self.observe()
            real = effects(before, after, request.named)
            if question:
                check_preview(question["consequences"], real)
            else:
                assert real == Effects()
            before = after


def parent_of(file: Place) -> Place:
    return file._replace(directory=file.directory[:-1])


def users_in(text: str) -> set[str]:
    return set(re.findall(r"\w+", text)) & set(NAMES["users"])


def check_preview(lines: list[str], real: Effects) -> None:
    """Everything that has happened was shown. The gate may name more users, but its numbers of files are exact."""
    shown = Effects()
    for line in lines:
        if match := re.match(r"This gives (.*) access .* own directories of (.*) in the folder (\w+)\.", line):
            readers, owners, folder = match.groups()
            shown.exposed |= {(folder, reader, owner) for reader in users_in(readers) for owner in users_in(owners)}
            shown.inherited |= users_in(readers)  # a directory that has an owner is reported only as theirs
            kind = "exposure of or to future users" if "future" in line else "exposure"
            is_needed = any(one[0] == folder for one in real.exposed)
        elif match := re.match(r"This gives (\w+) the directory", line):
            shown.inherited.add(match[1])
            kind = "inheritance"
            is_needed = match[1] in real.inherited
        elif match := re.match(r"(/\S+): ", line):
            immediate = " ".join(clause for clause in line.split("; ") if "purged within" not in clause)
            shown.lost[match[1]] = sum(map(int, re.findall(r"(\d+) files?\b", immediate)))
            kind = "loss"
            is_needed = match[1] in real.lost
        else:
            shown.uninspected |= users_in(line) if line.startswith("Rule") else set(NAMES["users"])
            kind = "user leaves an inspection" if line.startswith("Rule") else "inspection changes"
            is_needed = bool(real.uninspected)
        event(f"{kind}: {'real' if is_needed else 'not observed'}")
    assert real.exposed <= shown.exposed
    assert real.inherited <= shown.inherited
    assert real.lost == shown.lost
    assert real.uninspected <= shown.uninspected


def run(random: Random, *, confirms: bool) -> None:
    with TemporaryDirectory() as folder:
        site = Site(Path(folder))
        try:
            with patch("raftmft.node.consequences.losses.now_ms", lambda: site.now_ms):
                trio.run(lambda: Run(site, random).play(confirms=confirms))
        finally:
            site.machine.close()


@examples
@given(st.randoms(use_true_random=True))
def test_without_a_confirmation_nothing_is_exposed_lost_or_uninspected(random: Random) -> None:
    run(random, confirms=False)


@examples
@given(st.randoms(use_true_random=True))
def test_a_confirmed_change_does_what_its_preview_has_shown(random: Random) -> None:
    run(random, confirms=True)
