"""Random operations in one folder, beside docs/recovery/retention.md as a small model.

A content is known by its size.
"""

import random
from contextlib import closing
from dataclasses import dataclass, field, replace
from itertools import product

import pytest

from raftmft.core import commands as c
from raftmft.core.retention import commands as r
from raftmft.core.retention import pressure
from raftmft.core.retention.enforcement.policies import NO_TRASH
from tests.support.core.machine_world import path
from tests.support.core.retention_world import HOUR, Keeps
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow

NAMES = ("a", "b", "d/a", "d/b")
WEIGHTS = {"put": 9, "remove": 2, "rename": 3, "restore": 2, "hold": 1, "wait": 7, "pressure": 1, "erase": 1}
DEFAULT_S = 7 * 24 * HOUR


@dataclass
class File:
    size: int
    born: int
    version: int
    identity: int = 0
    versions: list = field(default_factory=list)


@dataclass(order=True)
class Kept:
    order: int
    size: int
    name: str
    gone: int
    version: int
    kept_since: int
    identity: int
    is_surplus: bool = False


class Model:
    def __init__(self, versions, trash_s, expire_s, write_once_s):
        self.most = versions
        self.is_default = not trash_s
        self.stay = max(trash_s or DEFAULT_S, HOUR if versions else 0)
        self.life = expire_s
        self.lock = write_once_s
        self.files = {}
        self.trash = []
        self.now = 0
        self.order = 0
        self.is_held = False

    def is_free(self, name):
        file = self.files.get(name)
        return not file or (self.now - file.born >= self.lock and not self.covers(name))

    def covers(self, name):
        return self.is_held and name.startswith("d/")

    def holds(self, kept):
        current_names = [name for name, file in self.files.items() if file.identity == kept.identity]
        return any(map(self.covers, (kept.name, *current_names)))

    def displace(self, name):
        self.order += 1
        file = self.files.pop(name)
        content = Kept(self.order, file.size, name, self.now, file.version, self.now, file.identity)
        return file.versions + ([content] if self.stay else [])

    def remove(self, name):
        if name in self.files:
            self.trash += [replace(one, name=name, gone=self.now) for one in self.displace(name)]
            self.notice_burst(name)

    def notice_burst(self, name):
        copies = sorted(one for one in self.trash if one.name == name)
        if self.is_default and len(copies) >= 4 and self.now - copies[-4].gone < HOUR:
            copies[-2].is_surplus = True

    def place(self, name, file, adopts=True):
        taken = [one for one in self.trash if adopts and one.name == name]
        latest = sorted(file.versions + taken, reverse=True)
        self.trash = [one for one in self.trash if one not in taken] + latest[self.most :]
        self.files[name] = replace(file, versions=latest[: self.most])

    def give_way(self, wanted_bytes):
        if not self.is_default:
            return
        for one in sorted(self.trash, key=lambda one: (not one.is_surplus, one.gone, one.version)):
            if wanted_bytes > 0 and not self.holds(one):
                wanted_bytes -= one.size
                self.trash.remove(one)

    def forget(self, kept):
        for entries in (self.trash, *(file.versions for file in self.files.values())):
            entries[:] = [one for one in entries if one is not kept]

    def kept(self, name):
        everything = self.trash + [one for file in self.files.values() for one in file.versions]
        return [one for one in everything if one.name == name or one in self.files.get(name, File(0, 0, 0)).versions]

    def settle(self):
        for name, file in list(self.files.items()):
            if 0 < self.life <= self.now - file.born and self.is_free(name):
                self.remove(name)
        self.trash = [one for one in self.trash if self.is_held or self.now < one.gone + self.stay]


def play(w, model, dice, size):
    name, other = dice.sample(NAMES, 2)
    verb = dice.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]
    is_there = name in model.files
    is_free = model.is_free(name)

    def does(command, expected):
        outcome = w.apply(command)
        assert outcome.ok == bool(expected), (command, outcome)
        return outcome.ok

    if verb == "put" and does(c.BeginUpload(w.ann, path(f"f/{name}"), truncate=True), is_free):
        w.publish(w.ann, w.index, size)
        w.ok(c.FinishBlocks(w.ann, path(f"f/{name}")))  # until then, its sender may rename it
        identity = model.files[name].identity if is_there else w.index
        versions = model.displace(name) if is_there else []
        model.place(name, File(size, model.now, w.index, identity, versions), not is_there)
        if is_there:
            model.notice_burst(name)
    elif verb == "remove" and does(c.Remove(w.ann, path(f"f/{name}")), is_there and is_free):
        model.remove(name)
    elif verb == "rename" and does(
        w.rename(f"f/{other}", f"f/{name}"), is_free and other in model.files and model.is_free(other)
    ):
        model.remove(name)
        model.place(name, model.files.pop(other))
    elif verb == "restore" and does(r.FileRestore(f"/:f/{name}", overwrite=True), is_free and model.kept(name)):
        latest = max(model.kept(name))
        latest.gone = model.now
        model.remove(name)
        model.place(name, File(latest.size, model.now, w.index, w.index))
    elif verb == "hold":
        w.release("h") if model.is_held else w.ok(r.HoldAdd("h", "/:f/d"))
        model.is_held ^= True
    elif verb == "wait":
        w.wait(600)
        model.now += 600
    elif verb == "pressure":
        w.ok(r.TrashGiveWay(tuple(pressure.choose(w.machine._db, size))))
        model.give_way(size)
    elif verb == "erase":
        erase(w, model, name, does)


def erase(w, model, name, does):
    """Takes the steps of `file erase`, up to the first that a hold or the write-once period refuses."""
    rows = w.machine.retention.trash_store.kept(f"/:f/{name}", trash=False, after=0, limit=1000)
    for row, kept in zip(rows, sorted(model.kept(name), key=lambda one: one.version), strict=True):
        is_free = not model.holds(kept) and model.now - kept.kept_since >= model.lock
        if not does(c.FileErase(row["path"], 0, row["version"]), is_free):
            return
        model.forget(kept)
    if name in model.files:
        inode = w.machine.retention.trash_store.inode_at(*w.machine.browser.locate(f"/:f/{name}")[1:])
        ((version,),) = w.machine.catalog.rows("SELECT version FROM inodes WHERE id = ?", inode)
        if not does(c.FileErase(f"/:f/{name}", inode, version), model.is_free(name)):
            return
        del model.files[name]
    assert not w.apply(r.FileRestore(f"/:f/{name}")).ok


POLICIES = [
    {"versions": versions, "trash_s": trash_s, "expire_s": expire_s, "write_once_s": write_once_s}
    for versions, trash_s, expire_s, write_once_s in product((0, 2), (0, NO_TRASH, 2 * HOUR), (0, 1800), (0, 1200))
]


@pytest.mark.parametrize("seed", scaled([0, 9, 15, 18], range(len(POLICIES))))
def test_retention_matches_the_model_and_replays_identically(seed):
    terms = POLICIES[seed]
    w = Keeps(":memory:")
    model = Model(**terms)
    dice = random.Random(seed)
    with closing(w.machine):
        w.policy(**terms)
        for size in range(1, 200):
            play(w, model, dice, size)
            w.settle()
            model.settle()
            sizes = {name: file.size for name, file in model.files.items()}
            assert {name: w.stat(f"f/{name}")["size"] for name in sizes} == sizes
            assert w.stored("folder f") == (len(sizes), sum(sizes.values()))
            assert sorted(w.kept("/:f", trash=True)) == sorted(one.size for one in model.trash)
            for name in NAMES:
                assert sorted(w.kept(f"/:f/{name}")) == sorted(one.size for one in model.kept(name))
        with closing(w.replayed()) as other:
            assert other.digest() == w.machine.digest()
