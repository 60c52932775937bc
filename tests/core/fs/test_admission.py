"""Every way in which a file arrives meets every policy, and no module writes content without admission."""

import ast
import json
import re
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

import raftmft
from raftmft.core import commands as c
from raftmft.core.fs import admission, origins
from raftmft.core.fs.namespace import FILE
from raftmft.core.fs.origins import ALLOWED_NAMES, EXCLUDED_NAMES, INSPECTION, QUOTA, RIGHTS, SIZE
from raftmft.core.outcome import Code
from tests.support.core import ftp_sessions, inspections
from tests.support.core.links_world import Linking
from tests.support.core.machine_world import HOUR_MS, content, path
from tests.support.core.pulls_world import Pulling, remote
from tests.support.core.resumable_world import spec
from tests.support.core.retention_world import Keeps

pytestmark = pytest.mark.slow

TARGET = "g/x.exe"
CONTENT = content(20)


class Site(Linking, Pulling):
    """ann is the sender."""

    def publication(self, upload, session=None):
        return c.Publish(session or self.ann, upload, CONTENT, self.placement)

    def event(self, action, name="x.exe.pgp", size=10):
        self.rule(actions=[{"line": f"{action} to=/:g/"}], folders=["f"])
        self.put(self.ann, f"f/{name}", size)
        return self.machine.events.page(rule="r")[0].id

    def result(self, event, action, name="x.exe"):
        fields = {"exists": "overwrite", "content": CONTENT, "placement": self.placement}
        if action == "unzip":
            return c.EventEntry(event, self.machine.events.get(event).turn, "", "", f"/:g/{name}", **fields)
        return self.action(event, "write", f"/:g/{name}", **fields)

    def trashed(self):
        self.policy(trash_s=3600)
        version = self.put(self.ann, "f/old", 20)["version"]
        self.ok(c.Remove(self.ann, path("f/old")))
        return version

    @property
    def tree(self):
        return self.machine.browser.locate("/:g")[1].uid

    def complete(self, last_step):
        """Returns whether the file has arrived."""
        last_step() if callable(last_step) else self.apply(last_step)
        is_rescued = any(row.is_rescued for row in self.machine.inspection.pending.page(1))
        return is_rescued or CONTENT.size in self.sizes("g").values()


@pytest.fixture(scope="module")
def template():
    return Site(":memory:")


@pytest.fixture
def w(template):
    return template.copied(":memory:")


# Each way prepares the arrival of CONTENT in the folder g, and returns the last step, so no early check can refuse it.
def upload(w):
    return w.publication(w.begin(w.ann, TARGET, truncate=True)["upload"])


def overwrite(w):
    w.put(w.bob, TARGET, 1)
    return upload(w)


def inline(w, goes_on=False):
    target = w.machine.inline_uploads.prepare(w.ann, path(TARGET), truncate=True, mode=None).target
    return c.PutFile(w.ann, target, CONTENT, bytes(20), "d", c.Attrs(), goes_on)


def staged(w):
    return c.PublishStaged(w.ann, inline(w).target, CONTENT, w.placement, "d", c.Attrs())


def resumable(w):
    return w.publication(w.ok(c.ResumableCreate(w.ann, spec("k", TARGET, 20, True), True))["upload"])


def server_side_copy(w):
    w.put(w.ann, "f/a", 20)
    command = upload(w)
    w.ok(c.CopyData(w.ann, command.upload, w.ok(c.OpenRead(w.ann, path("f/a")))["open"], CONTENT, 20))
    return command


def own_trash(w):
    command = upload(w)
    w.ok(c.CopyKept(w.ann, command.upload, w.trashed(), CONTENT))
    return command


def visitor(w):
    session = w.visit(w.link("g", "request"))
    return w.publication(w.begin(session, TARGET)["upload"], session)


def pull(w):
    w.edit(target="/g", if_exists="replace")
    w.connect()
    return w.publishing(remote("x.exe", 20))


def rescue(w):
    pull(w)
    return c.PullRescue(*w.attempt_now, remote("x.exe", 20).encode(), CONTENT, "d", w.placement, "refused")


def move(w):
    w.put(w.ann, "f/a", 20)
    return w.rename("f/a", TARGET)


def release(w):
    verdict = inspections.rule(w, hold=True)
    return c.HeldVerdict(inspections.hold(w, TARGET), verdict)


def result(action, w):
    return w.result(w.event(action), action)


def delivery(verb, w):
    return w.action(w.event(verb, size=20), verb, f"/:{TARGET}", exists="overwrite")


def imported(w):
    return c.ImportEntry(
        w.tree,
        (b"x.exe",),
        FILE,
        0o644,
        1,
        1,
        "stamp",
        20,
        "d",
        has_content=True,
        manifest=CONTENT,
        placement=w.placement,
    )


def restore(w):
    old = w.stat(TARGET) if w.names("g") else {"id": 0, "version": 0}
    return c.RestorePut(
        w.tree,
        f"/:{TARGET}",
        f"/:{TARGET}",
        FILE,
        0o644,
        1,
        w.machine.users.get("ann").uid,
        CONTENT,
        placement=w.placement,
        inode=old["id"],
        inode_version=old["version"],
        may_destroy=True,
    )


def recall(w):
    version = w.put(w.ann, "f/a", 20)["version"]
    return c.FileRecall("/:f/a", w.stat("f/a")["id"], version, f"/:{TARGET}", w.tree)


def archive(w):
    w.policy(expire_s=60, archive="/:g")
    w.put(w.ann, "f/x.exe", 20)
    return partial(Keeps.wait, w, 600)


def quarantine(w):
    inspections.rule(w, folders=["f"], quarantine="g")
    return inspections.close(w, "f/x.exe", inspections.BAD)


def rollback(w):
    w.put(w.bob, TARGET, 20)
    ftp = ftp_sessions.login(w)
    w.publish(ftp, w.begin(ftp, TARGET, truncate=True, append=True)["upload"], 10)
    return c.EndUpload(ftp, w.begin(ftp, TARGET)["upload"], keep=True)


WAYS = {
    origins.UPLOAD: (
        set(origins.POLICIES),
        [
            upload,
            overwrite,
            inline,
            partial(inline, goes_on=True),
            staged,
            resumable,
            server_side_copy,
            own_trash,
            visitor,
            pull,
        ],
    ),
    origins.MOVE: (set(origins.POLICIES), [move]),
    origins.RELEASE: ({RIGHTS, SIZE, QUOTA, INSPECTION}, [release]),
    origins.UNZIP: ({ALLOWED_NAMES, EXCLUDED_NAMES, SIZE, QUOTA, INSPECTION}, [partial(result, "unzip")]),
    origins.CONVERSION: (
        {EXCLUDED_NAMES, SIZE, QUOTA, INSPECTION},
        [partial(result, "decrypt"), partial(result, "command")],
    ),
    origins.DELIVERY: (
        {QUOTA, INSPECTION},
        [
            partial(result, "zip"),
            partial(result, "encrypt"),
            *(partial(delivery, verb) for verb in ("copy", "move", "rename")),
        ],
    ),
    origins.IMPORT: ({QUOTA, INSPECTION}, [imported, lambda w: replace(imported(w), placement=None, stored=bytes(20))]),
    origins.RESTORE: ({QUOTA, INSPECTION}, [restore]),
    origins.RECALL: ({QUOTA, INSPECTION}, [recall]),
    origins.KEPT_VERSION: ({QUOTA}, [lambda w: c.FileRestore("/:f/old", w.trashed(), f"/:{TARGET}", True)]),
    origins.ARCHIVE: ({QUOTA}, [archive]),
    origins.QUARANTINE: ({QUOTA}, [quarantine]),
    origins.RESCUE: (set(), [rescue]),
    origins.ROLLBACK: (set(), [rollback]),
}
"""For each origin, the policies that must stop it, and its ways."""
RESTRICTIONS = {
    RIGHTS: lambda w: w.grant("user ann", "read-only", "g"),
    ALLOWED_NAMES: lambda w: w.do("set user ann", names="*.pgp,*.csv"),
    EXCLUDED_NAMES: lambda w: w.do("set group all", names="!*.exe"),
    SIZE: lambda w: w.do("set user ann", max_upload_bytes=19),
    QUOTA: lambda w: w.do("set folder g", quota_bytes=19),
    INSPECTION: lambda w: inspections.rule(w, "other", folders=["g"]),
}
each_origin = pytest.mark.parametrize("origin", origins.ORIGINS, ids=lambda origin: origin.title)


@each_origin
def test_each_origin_is_subject_to_exactly_its_declared_policies(template, origin, monkeypatch):
    expected, ways = WAYS[origin]
    assert expected == set(origins.POLICIES) - set(origin.exempt)
    seen = set()
    check_space = admission.check_space
    monkeypatch.setattr(admission, "check_space", lambda space, origin: seen.add(origin) or check_space(space, origin))
    for way in ways:
        last_step = way(w := template.copied(":memory:"))
        seen.clear()
        assert w.complete(last_step) and seen == {origin}, way
        for policy in origins.POLICIES:
            last_step = way(w := template.copied(":memory:"))
            RESTRICTIONS[policy](w)
            assert w.complete(last_step) == (policy not in expected), (way, policy)


@each_origin
def test_no_origin_replaces_a_file_under_a_legal_hold(template, origin):
    for way in WAYS[origin][1]:
        w = template.copied(":memory:")
        w.put(w.bob, TARGET, 1)
        last_step = way(w)
        w.ok(c.HoldAdd("case", "/:g"))
        before = w.stat(TARGET, "bob")
        w.complete(last_step)
        assert w.stat(TARGET, "bob") == before, way


def test_content_is_written_and_origins_are_declared_in_only_one_module_each():
    writes = re.compile(
        r"INTO inodes|UPDATE inodes SET (?:(?!WHERE).)*(?:\b(?:size|ids|depth|digest) ?=|\{)"
        r"|add_inode\(FILE|\.set\(.*\bids=|\bOrigin\("
    )
    core = Path(raftmft.__file__).parent / "core"
    texts = {file.relative_to(core).as_posix(): file.read_text() for file in core.rglob("*.py")}
    found = {
        name: len(writes.findall(ast.unparse(ast.parse(text))))
        for name, text in texts.items()
        if re.search(r"inode|Origin|ids=", text)
    }
    assert {name: count for name, count in found.items() if count} == {
        "fs/admission.py": 2,
        "fs/origins.py": len(origins.ORIGINS) + 1,
        "fs/namespace.py": 1,  # directories and symbolic links
        "fs/name_changes.py": 1,
        "inspection/pending.py": 1,
        "fs/moves.py": 1,
    }  # attributes and owners


@pytest.mark.parametrize(
    ("names", "action", "sent", "name", "is_admitted"),
    [
        ("!*.exe", "decrypt", "x.exe.pgp", "x.exe", False),
        ("!*.exe", "decrypt", "x.EXE .pgp", "2027-x.EXE ", False),
        ("!*.exe", "decrypt", "x.exe.pgp", "x.exe.pgp-x.exe", False),
        ("!*.exe", "decrypt", "a.pgp", "setup.exe", True),
        ("!*.exe", "command", "x.exe.gz", "x.exe", False),
        ("!*.tmp", "decrypt", "x.pgp", "x.tmp", True),
        ("!*.gz", "command", "x.csv", "x.csv.gz", True),
        ("!new-*", "decrypt", "e.pgp", "new-e", True),
        ("!new-*,!*.exe", "decrypt", "x.exe.pgp", "new-x.exe", False),
        ("*.pgp", "decrypt", "x.csv.pgp", "x.csv", True),
        ("*.pgp,*.csv", "decrypt", "x.xml.pgp", "x.xml", True),
        ("*.pgp", "unzip", "a.zip.pgp", "x.csv", True),
        ("*.zip", "unzip", "a.zip", "x.csv", True),
        ("a*.ZIP,*.gpg,*.filepart", "unzip", "a.zip", "x.csv", True),
        ("*.zip,!*.exe", "unzip", "a.zip", "x.exe", False),
        ("*.zip,*.csv", "unzip", "a.zip", "x.csv", True),
        ("*.zip,*.csv", "unzip", "a.zip", "x.exe", False),
        ("a*", "unzip", "a.zip", "x.csv", False),
    ],
)
def test_the_names_of_unwrapped_files(w, names, action, sent, name, is_admitted):
    w.do("set user ann", names=names)
    outcome = w.apply(w.result(w.event(action, sent), action, name))
    assert outcome.ok == is_admitted and sent in w.sizes("f")
    if not is_admitted:
        assert outcome.rejection.code == Code.INVALID and "is not allowed for user ann" in outcome.rejection.text


def test_an_added_number_does_not_make_an_unzipped_name_violate_the_allowed_patterns(w):
    w.do("set user ann", names="*.zip,x.csv")
    w.put(w.ann, "g/x.csv")
    w.ok(replace(w.result(w.event("unzip", "a.zip"), "unzip", "x.csv"), exists="number"))


@pytest.mark.parametrize("limit", [{"names": "!*.exe"}, {"max_upload_bytes": 19}], ids=json.dumps)
def test_a_relaxed_limit_admits_a_result_but_removing_the_sender_does_not(w, limit):
    w.do("set group all", **limit)
    command = w.result(event := w.event("decrypt"), "decrypt")
    assert w.refused(command) == Code.INVALID
    relaxed = w.copied(":memory:")
    relaxed.do("set group all", names="", max_upload_bytes=0)
    relaxed.ok(command)
    for _ in range(2):
        w.ok(c.UserRemove("ann"))
        w.wait(HOUR_MS)
        assert "the removed user ann" in w.apply(command).rejection.text
        w.user("ann")
        assert "the removed user ann" in w.apply(command).rejection.text

    w.grant("user ann", "all")
    w.ann = w.login("ann")
    w.ok(w.result(w.event("decrypt"), "decrypt"))
    w.ok(c.EventRetry((event,), drop=True))
    w.wait(HOUR_MS)
    assert not w.machine.catalog.rows("SELECT 1 FROM removed_senders")


def test_a_removed_senders_limits_follow_a_file_through_inspection_and_other_rules(w):
    w.do("set user ann", names="!*.exe")
    verdict = inspections.rule(w, hold=True, folders=["f"])
    w.rule("first", folders=["f"])
    w.rule(folders=["g"])
    held = inspections.hold(w, "f/a.zip")
    w.ok(c.UserRemove("ann"))
    w.user("ann")
    w.wait(HOUR_MS)
    w.ok(c.HeldVerdict(held, verdict))
    w.act(1, "move", "/:g/a.zip")
    assert w.refused(w.result(2, "unzip")) == Code.INVALID
    w.ok(w.result(2, "unzip", "x.csv"))
