"""Rights against a tiny model, which is the paragraph of docs/accounts/sharing.md and knows nothing of views.py."""

import os
import random
from collections import Counter

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.fresh_uploads import FRESH_MS
from raftmft.core.identity.access.rights import WORDS, words_of
from raftmft.core.outcome import Code
from tests.support.core.machine_world import content, path
from tests.support.core.tenant_world import Tenants, change
from tests.support.tiers import scaled

pytestmark = [pytest.mark.slow, pytest.mark.contract(9)]

HOLDERS = ("user ann", "user bob", "group all", "group some")
PLACES = ("/", "/a", "/b", "/a/b")
DIRECTORIES = ("/", "/a", "/b", "/a/a", "/a/b", "/b/a")


class Model:
    def __init__(self):
        self.grants = {}  # (holder, at, path inside) -> (folder, rights)
        self.groups = {"ann": {"all"}, "bob": {"all"}}
        self.files = {}  # (tree, path inside) -> size

    def at(self, user, where):
        """(the file, the rights, the rule)."""
        holders = [f"user {user}", *(f"group {name}" for name in sorted(self.groups[user]))]
        mine = [
            (holder, at, inside, *given)
            for holder in holders
            for (whose, at, inside), given in self.grants.items()
            if whose == holder and where[: len(at)] == at
        ]
        if not mine:
            return (f"user {user}", where), set(WORDS), ()
        _, mount, _, folder, _ = max(mine, key=lambda one: len(one[1]))
        rest = where[len(mount) :]
        fitting = [
            ((len(inside), holder == holders[0]), rights)
            for holder, at, inside, name, rights in mine
            if (at, name) == (mount, folder) and rest[: len(inside)] == inside
        ]
        best = max((rank for rank, _ in fitting), default=(0, False))
        rights = {right for rank, some in fitting if rank == best for right in some}
        return (f"folder {folder}", rest), rights, where[: len(mount) + best[0]]


def rearrange(rng, w, model):
    holder = rng.choice(HOLDERS)
    at = rng.choice(PLACES)
    folder = rng.choice("fg")
    if (dice := rng.random()) < 0.5:
        inside = rng.choice(("/", *DIRECTORIES[:4]))
        rights = [word for word in WORDS if rng.random() < 0.7]
        if w.apply(change(f"grant {holder}", folder=folder, at=at, path=inside, rights=",".join(rights) or "none")).ok:
            model.grants[holder, path(at), path(inside)] = folder, rights
    elif dice < 0.8:
        left = {key: value for key, value in model.grants.items() if (key[0], value[0]) != (holder, folder)}
        assert w.apply(change(f"revoke {holder}", folder=folder)).ok == (left != model.grants)
        model.grants = left
    else:
        user = rng.choice(("ann", "bob"))
        model.groups[user] ^= {rng.choice(("all", "some"))}
        w.do(f"set user {user}", groups=sorted(model.groups[user]))


def operate(rng, w, model):
    user = rng.choice(("ann", "bob"))
    w.now_ms += FRESH_MS + 1  # what a sender may do to its fresh upload is tested in tests/core/fs/test_arrivals.py
    session = getattr(w, user)
    files = model.files
    one, two = (path(f"{rng.choice(DIRECTORIES)}/{rng.choice('xy')}") for _ in range(2))
    (file, rights, rule), (other, there, other_rule) = model.at(user, one), model.at(user, two)
    assert set(words_of(w.machine.namespace.view(user).rule(one).rights)) == rights
    listed = w.machine.namespace.list(user, one[:-1])
    assert (isinstance(listed, list) and one[-1] in [entry["name"] for entry in listed]) == (
        file in files and "list" in rights
    )
    may_move = (
        "rename" in rights if rule == other_rule else {"rename", "read", "delete"} <= rights and "write" in there
    ) and (other not in files or "overwrite" in there)
    command, allowed = rng.choice(
        [
            *2 * [(c.BeginUpload(session, one, truncate=True), ("overwrite" if file in files else "write") in rights)],
            (c.OpenRead(session, one), "read" in rights),
            (c.Remove(session, one), "delete" in rights),
            (c.SetStat(session, one, c.Attrs(mode=0o600)), "attributes" in rights),
            (c.Rename(session, one, two, replace=True), may_move),
            (c.Mkdir(session, (*one[:-1], b"d")), "mkdir" in rights),
        ]
    )
    outcome = w.apply(command)
    kind = type(command)
    is_possible = file in files or kind in (c.BeginUpload, c.Mkdir)
    if kind is c.Mkdir and not outcome.ok and outcome.rejection.code == Code.EXISTS:
        return None
    assert outcome.ok == (allowed and is_possible), (command, outcome)
    if not outcome.ok:
        assert outcome.rejection.code in ((Code.PERMISSION,) if is_possible else (Code.PERMISSION, Code.NOT_FOUND))
    elif kind is c.BeginUpload:
        files[file] = rng.randrange(100)
        w.ok(c.Publish(session, outcome.value["upload"], content(files[file]), w.placement))
    elif kind is c.OpenRead:
        assert outcome.value["size"] == files[file]
    elif kind is c.Remove:
        del files[file]
    elif kind is c.Rename:
        files[other] = files.pop(file)
    return kind, outcome.ok


@pytest.mark.parametrize("seed", range(int(os.environ.get("RAFTMFT_RIGHTS_SEEDS", scaled(1, 4)))))
def test_random_operations_are_allowed_exactly_as_in_the_rights_model(seed):
    rng = random.Random(seed)
    w = Tenants(":memory:")
    model = Model()
    seen = Counter()
    w.do("add group some")
    for folder in "fg":
        w.grant("user ann", "all", folder)
    for session, top in ((w.ann, ""), (w.bob, ""), (w.ann, "f"), (w.ann, "g")):
        for directory in DIRECTORIES[1:]:
            w.ok(c.Mkdir(session, path(top + directory)))
    w.do("set user ann", grants=[])
    for _ in range(1000):
        seen[(rearrange if rng.random() < 0.15 else operate)(rng, w, model)] += 1
    assert len(seen) >= 12, "nearly each kind was both allowed and refused"
    for tree in ("user ann", "user bob", "folder f", "folder g"):
        sizes = [size for (whose, _), size in model.files.items() if whose == tree]
        assert w.stored(tree) == (len(sizes), sum(sizes))
    assert w.replayed().digest() == w.machine.digest(), "what was read in between has changed nothing"
