"""Tenants with two keepers, and time that passes as the leader has it pass."""

from raftmft.core import commands as c
from raftmft.core.old_logs.commands import RetentionTick
from raftmft.core.retention import commands as r
from raftmft.core.retention import eviction
from raftmft.core.retention.commands import TrashEvict
from raftmft.core.retention.enforcement.policies import MAX_GAP_MS
from raftmft.core.retention.expiry import FILES_AT_ONCE
from raftmft.features.retention.expiry import TreeSchedule
from tests.support.core.machine_world import path
from tests.support.core.tenant_world import Tenants

ONE = "admin token one"
TWO = "admin token two"
HOUR = 3600


class Keeps(Tenants):
    """ann and bob may do everything in f and g."""

    def __init__(self, file):
        super().__init__(file)
        self.grant("group all", "all")
        self.grant("group all", "all", "g")
        self.token("one")
        self.token("two")
        self.ok(r.KeepersSet(("token:one", "token:two")))
        self.ok(c.Mkdir(self.ann, path("f/d")))

    def token(self, name, actor="local administrator"):
        self.ok(c.AdminTokenAdd(name=name, token_hash=f"{self.index:064x}", role="admin", actor=actor))

    def policy(self, where="/:f", **terms):
        assert self.ok(r.RetentionSet(where, **terms))["done"]
        self.settle()

    def find_work(self):
        policies = self.machine.retention.policies
        if not policies.is_level_13:
            return self.ok(RetentionTick())
        schedule = TreeSchedule(policies)
        check = schedule.next_check(0)
        return schedule.record(check, self.ok(check), 0)

    def settle(self):
        for _ in range(20):
            found = self.find_work()
            for tree in found["due"]:
                self.ok(r.RetentionStep(tree))
            for tree in found.get("full", ()):
                chosen = [version for version, _ in eviction.choose_now(self.machine._db, tree)]
                for at in range(0, len(chosen), FILES_AT_ONCE):
                    self.ok(TrashEvict(tree, tuple(chosen[at : at + FILES_AT_ONCE])))
            if not found["due"]:
                return
        raise AssertionError("something stays due")

    def wait(self, seconds):
        end = self.now_ms + 1000 * seconds
        while self.now_ms < end:
            self.now_ms = min(end, self.now_ms + MAX_GAP_MS)
            self.settle()

    def release(self, name):
        assert [self.ok(r.HoldRelease(name, actor))["done"] for actor in (ONE, TWO)] == [False, True]
        self.settle()

    def rename(self, source, target):
        return c.Rename(self.ann, path(source), path(target), True)

    def kept(self, where, trash=False):
        """Sizes."""
        return [row["size"] for row in self.machine.retention.trash_store.kept(where, trash=trash, after=0, limit=1000)]

    def denied(self, command):
        """It is refused, that is recorded, and nothing else has changed."""
        before = self.state()[0] | {"audit": 0}
        assert not self.apply(command).ok, command
        assert self.last()["index"] == self.index and self.last()["outcome"].startswith("refused"), command
        assert self.state()[0] | {"audit": 0} == before
