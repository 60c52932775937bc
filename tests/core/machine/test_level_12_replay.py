"""Until feature level 13 is in force, this program applies every entry exactly as version 0.3.0 does."""

from itertools import product

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.fs.commands import ReadReport
from raftmft.core.fs.downloads import CLOSED, ENDINGS
from raftmft.core.levels import EXPECTED_FILES, PULL_JOBS, WEB_ACCESS
from raftmft.core.options import OPTIONS
from raftmft.core.pulls.files import STATES, Mark
from raftmft.core.retention.commands import FileRestore
from raftmft.core.rules.actions.commands import EventAction, EventFile, EventFileAttempt
from raftmft.core.rules.commands import EventRetry
from tests.support.cluster.released import RELEASED_0_3, is_in_history
from tests.support.core.machine_world import content, path
from tests.support.core.pulls_world import Pulling, remote
from tests.support.core.random_workflows import set_rule
from tests.support.core.replay import AtLevel, assert_same_replay, random_logs
from tests.support.core.tenant_world import GRANT, change

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not is_in_history(RELEASED_0_3), reason="the git history of the releases is missing"),
]
TARGETS = (b"../bob", b"../../bob", b"/t/partners/bob", b"/partners/bob", b"/data", b"..", b"../ann", b".", b"/f")
DELETING_RULES = (
    *(
        {"actions": [{"line": "delete"}], **fields}
        for fields in ({}, {"restorable": "1h"}, {"restorable": "off"}, {"restorable": 1})
    ),
    {"actions": [{"line": "delete restorable=1h", "restorable": "1h"}]},
)


class AtLevel12(AtLevel, Pulling):
    def perform(self, verb, target="", command=EventFileAttempt, **fields):
        """Attempts an action for each waiting event, and drops the events that remain."""
        for event in self.machine.events.page(state="waiting"):
            while self.apply(command(event.id, event.turn, verb, target, **fields)).value.get("again"):
                pass
            self.apply(EventRetry((event.id,), drop=True))

    def download(self, session, name, ending=CLOSED):
        if opened := self.apply(c.OpenRead(session, path(name))).value:
            size = opened["size"]
            self.apply(ReadReport(((session, opened["open"], size, size, ending, ((0, size),)),)))


def use_names_of_level_11(w):
    """Applies old commands that contain new fields, options, triggers and conditions."""
    for holder in ("user ann", "group all", "folder f"):
        for fields in ({"protocols": "all"}, {"links": "share"}, {"links": 1}, {"unknown": 1}):
            w.apply(change(f"set {holder}", **fields))
    for key in (*(key for key, option in OPTIONS.items() if option.level > EXPECTED_FILES), "unknown"):
        w.apply(c.ConfigSet(key, "1"))
    for number, spec in enumerate(({"on": ["link-used"]}, {"protocols": "https"}, {"protocols": 1})):
        set_rule(w, f"new{number}", **{"on": ["upload"], **spec})


def use_names_of_level_12(w):
    """Applies old commands that contain new protocols, fields and options."""
    lists = ("ftps", "sftp, ftps", "all,ftps", "pull", "all")
    for holder in ("user ann", "group all", "folder f"):
        for fields in (
            *({"protocols": text} for text in lists),
            {"ftp_certificate_required": True},
            {"ftp_certificates": ""},
            {"unknown": 1},
        ):
            w.apply(change(f"set {holder}", **fields))
    for key in (*(key for key, option in OPTIONS.items() if option.level > WEB_ACCESS), "unknown"):
        w.apply(c.ConfigSet(key, "on"))
    for text in lists:
        w.apply(c.ConfigSet("login.protocols", text))
    set_rule(w, "new", on=["upload", "login"], protocols="ftps,pull")
    login = (
        "id-n1",
        w.machine.members.epoch("id-n1"),
        "ann",
        "192.0.2.1:5000",
        "password",
        w.machine.users.get("ann").credential,
    )
    for protocol in ("ftps", "pull", "https"):
        w.apply(c.ProtocolLogin(*login, protocol=protocol))
        w.apply(c.ProtocolLoginRefused("id-n1", (("192.0.2.1", "ann", "wrong password", 1),), protocol))


def use_names_of_level_13(w):
    """Applies old commands that contain new options, fields and action arguments."""
    for key, option in OPTIONS.items():
        if option.level > PULL_JOBS:
            for text in ("off", "1h", "invalid", ""):
                w.apply(c.ConfigSet(key, text))
    w.apply(c.ConfigSet("unknown", "on"))
    for holder, field in product(("user ann", "group all", "folder f"), ("symlinks", "unknown")):
        w.apply(change(f"set {holder}", **{field: False}))
    for number, spec in enumerate(DELETING_RULES):
        set_rule(w, f"new{number}", on=["download"], **spec)


def follow(w, clerk, link):
    """Uses a link to a directory in the folder t in every way, as staff and by rules."""
    file, other = (path(f"t/{link}/{name}") for name in ("secret", "other"))
    w.put(clerk, "t/partners/bob/secret")
    w.download(clerk, f"t/{link}/secret")
    w.perform("copy", f"/:t/{link}/copies/{w.index}")
    if begun := w.apply(c.BeginUpload(clerk, file, truncate=True)).value:
        w.publish(clerk, begun["upload"], 7)
    for command in (
        c.ShareLinkCreate(clerk, "share", file, f"share {w.index}", w.now_ms + 60_000),
        c.ShareLinkCreate(clerk, "request", file[:-1], f"request {w.index}", w.now_ms + 60_000),
        c.SetStat(clerk, file, c.Attrs(mode=0o600)),
        c.Mkdir(clerk, other),
        c.Rmdir(clerk, other),
        c.Link(clerk, file, other),
        c.Remove(clerk, other),
    ):
        w.apply(command)
    w.perform("move", f"/:t/{link}/moved{w.index}")


def leave_subdirectories_by_links(w):
    w.do("add folder t")
    w.do("add user clerk", protocols="all", links="share,request")
    w.grant("user clerk", "all", "t")
    w.do("grant group all", **GRANT)
    clerk = w.login("clerk")
    w.put(w.bob, "data/secret")
    w.ok(c.Symlink(w.ann, path("data/file"), b"../bob/secret"))
    w.ok(c.OpenRead(clerk, path("t/partners/ann/file")))
    w.rule(on=["upload", "download", "rename"])
    for number, target in enumerate(TARGETS):
        link = f"link{number}"
        parent = f"parent{number}"
        w.ok(c.Symlink(w.ann, path(f"data/{link}"), target))
        w.download(w.ann, f"data/{link}/secret")
        follow(w, clerk, f"partners/ann/{link}")
        w.ok(c.Mkdir(w.ann, path(f"data/{parent}")))
        w.ok(w.move(f"data/{link}", f"data/{parent}/link"))
        w.apply(c.Link(w.ann, path(f"data/{parent}/link"), path(f"data/{link}")))
        follow(w, clerk, f"partners/ann/{parent}/link")
        w.ok(w.move(f"t/partners/ann/{parent}", f"t/partners/{parent}", clerk))
        follow(w, clerk, f"partners/{parent}/link")
        w.apply(w.move(f"data/{link}", f"f/{link}"))
    w.ok(c.Remove(w.ann, path("data/file")))
    w.apply(c.UserRemove("ann"))
    follow(w, clerk, "partners/parent0/link")


def delete_after_downloads(w):
    """Only the folder f has a trash."""
    w.policy("/:f", trash_s=600)
    w.do("set folder g", quota_bytes=100)
    for spec, (name, tree) in product(DELETING_RULES, (("f/a", "/:f"), ("g/a", "/:g"), ("a", "/ann"))):
        set_rule(w, "r", on=["download"], **spec)
        for command in (EventFile, EventAction, EventFileAttempt):
            w.put(w.ann, name, 60)
            w.download(w.ann, name)
            w.perform("delete", command=command)
            assert w.apply(FileRestore(f"{tree}/a")).ok == (tree == "/:f")
    for ending in (*ENDINGS, "invalid"):
        w.put(w.ann, "a")
        w.download(w.ann, "a", ending)
        w.perform("delete")
    w.rule("chained", on=["rename"])
    for verb in ("copy", "move"):
        for name in ("a", "replaced"):
            w.put(w.ann, name)
        w.download(w.ann, "a")
        w.perform(verb, "/ann/replaced", exists="overwrite")
    w.perform("delete")
    assert w.names() == [b"f", b"g"]
    w.wait(1200)


def pull_files_with_wrong_sizes(w):
    w.edit(after="delete")
    w.connect()
    for listed, actual in product((0, 10, 100_000), repeat=2):
        whole, small, noted = (remote(f"{kind}-{listed}-{actual}", listed) for kind in ("whole", "small", "noted"))
        if created := w.apply(w.creating(whole)).value:
            w.apply(c.Checkpoint(w.session, created["upload"], content(actual), w.placement))
            w.apply(w.publishing(whole._replace(size=actual), created["upload"]))
        for declared in (listed, actual, -1):
            spec = c.ResumableSpec(bytes(16), (b"x",), declared, True, 5, small.encode())
            w.apply(c.ResumablePut(w.session, spec, content(actual), bytes(actual), "d"))
            if created := w.apply(c.ResumableCreate(w.session, spec, True)).value:
                w.apply(w.publishing(small._replace(size=actual), created["upload"]))
        for state in STATES:
            w.apply(c.PullNote(*w.attempt_now, noted.encode(), state, f"{actual} bytes"))
        w.mark(Mark.REMOVED.value, whole)
    for mark in Mark:
        w.take(file := remote(mark))
        w.apply(c.PullMark(*w.attempt_now, mark.value, (file.key("bank"),)))
    for hold in (False, True):
        accepted = w.rule("scan", on=["inspect"], hold=hold)
        for verdict, actual in product((accepted, Verdict(), Verdict((), "scan", "bad")), (5, 10, 20)):
            upload = w.ok(w.creating(file := remote(f"inspected{w.index}", 10)))["upload"]
            w.apply(w.publishing(file._replace(size=actual), upload, verdict))
    w.end()


def test_logs_give_the_released_programs_state_and_outcomes(tmp_path):
    worlds = [
        *random_logs(EXPECTED_FILES, use_names_of_level_11),
        *random_logs(WEB_ACCESS, use_names_of_level_12),
        *random_logs(PULL_JOBS, use_names_of_level_13),
    ]
    for scenario in (leave_subdirectories_by_links, delete_after_downloads, pull_files_with_wrong_sizes):
        worlds.append(w := AtLevel12(PULL_JOBS, tmp_path / scenario.__name__))
        scenario(w)
    assert_same_replay(RELEASED_0_3, worlds, tmp_path)
