"""A file whose time or path changes is neither delivered twice nor missed, in simulated time."""

import json
import os

import pytest
import trio

from raftmft.core import commands as c
from raftmft.errors import RaftmftError
from raftmft.features.rules.facts import placeholder_values
from tests.support.core.pull_attempts import running

pytestmark = [pytest.mark.slow, pytest.mark.contract(12)]

w = pytest.fixture(running)


def shift(w, seconds):
    w.server.files = {path: (data, mtime + seconds) for path, (data, mtime) in w.server.files.items()}


@pytest.mark.parametrize("stable_for_s", [0, 30])
@pytest.mark.parametrize("change", ["time", "connection", "move", "everything"])
def test_only_the_content_decides_whether_a_file_that_looks_different_is_new(w, change, stable_for_s):
    w.edit(recursive=True, stable_for_s=stable_for_s)
    w.server.put("same", b"1")
    w.server.put("rewritten", b"2")
    w.poll()
    w.server.put("rewritten", b"3")
    if change in ("time", "everything"):
        shift(w, 12_345)
    if change == "everything":
        w.edit(source="/home/out")
    if change in ("connection", "everything"):
        w.ok(c.ConnectionSet("new", json.dumps({"url": "sftp://u@new.bank.example"})))
        w.edit(connection="new")
    if change == "move":
        w.server.files = {path.replace(b"/", b"/old/"): file for path, file in w.server.files.items()}
        w.ok(c.Mkdir(w.ann, (b"f", b"old"), None))
    report = w.poll()
    fetched = w.server.count("fetch")
    assert (report.unchanged, report.lost, report.failed, w.job.taken_files) == (1, 0, 0, 3)
    assert (w.poll().unchanged, w.server.count("fetch")) == (0, fetched)


def test_content_that_returns_after_another_version_or_after_a_removal_is_a_new_delivery(w):
    for mtime, data in enumerate((b"open", b"shut", b"open")):
        w.server.put("status", data, mtime)
        w.poll()
    assert w.job.taken_files == 3
    w.edit(after="delete")
    w.poll_until_killed("removed")
    w.poll()
    w.server.put("status", b"open", 10)
    w.poll()
    assert w.job.taken_files == 4


@pytest.mark.parametrize(("is_mailbox", "if_unchanged"), [(True, "skip"), (False, "take")])
def test_the_same_content_is_delivered_again_from_a_mailbox_or_on_request(w, is_mailbox, if_unchanged):
    w.edit(if_unchanged=if_unchanged)
    w.server.is_mailbox = is_mailbox
    for day in range(2):
        w.server.put("no transactions", mtime=86_400 * day)
        w.poll()
    assert w.job.taken_files == 2


def test_files_with_shifted_mtimes_are_recognized_although_the_quota_is_full(w):
    w.server.put("a")
    w.poll()
    w.do("set folder f", quota_bytes=7)
    shift(w, 3600)
    report = w.poll()
    assert (report.unchanged, report.failed, w.states()) == (1, 0, [("a", "taken")])


@pytest.mark.parametrize("stable_for_s", [0, 30])
@pytest.mark.parametrize("after", ["keep", "delete"])
def test_each_version_is_pulled_once_from_a_server_that_always_lists_the_current_time(w, after, stable_for_s):
    w.edit(after=after, stable_for_s=stable_for_s)
    w.server.time_of = lambda mtime: w.now_ms // 1000 + len(w.server.calls) + int(trio.current_time())
    for version in (1, 2):
        w.server.put("a", os.urandom(7))
        for _ in range(3):
            report = w.poll()
        assert (w.job.taken_files, report.failed, report.waiting) == (version, 0, 0)
    assert "lost" not in dict(map(reversed, w.states()))


def test_a_file_without_a_time_that_is_generated_for_each_download_is_taken_once(w):
    w.server.before = lambda operation, path: w.server.put("a", os.urandom(7), None)
    for _ in range(3):
        w.poll()
    assert (w.job.taken_files, w.server.count("digest")) == (1, 4)


def test_existing_files_are_skipped_through_a_shift_of_their_times_until_they_change(w):
    now_s = w.now_ms // 1000
    w.edit(after="delete")
    for name, mtime in (("old", 1000), ("hourly", now_s), ("wanted", 1000)):
        w.server.put(name, mtime=mtime)
    w.server.max_entries = 2
    with pytest.raises(RaftmftError, match="incomplete"):
        w.skip_existing()
    w.server.max_entries = 9
    assert (w.skip_existing(), w.skip_existing()) == (3, 0)
    w.server.put("new")
    w.ok(c.PullForget("in", b"out/wanted"))
    assert (w.poll().skipped, w.stored_names()) == (2, ["new", "wanted"])
    shift(w, 3600)
    w.edit(source="/home/out")
    w.poll()
    assert (w.stored_names(), w.server.names()) == (["hourly", "new", "wanted"], ["old"])


def test_a_rewritten_skipped_file_is_taken_while_the_recorded_time_is_ahead(w):
    w.advance_recorded_time()
    w.server.put("old", mtime=1000)
    w.server.put("hourly", mtime=w.now_ms // 1000)
    w.skip_existing()
    shift(w, 3600)
    w.poll()
    assert w.stored_names() == ["hourly"]


def test_the_actions_of_a_rule_get_the_name_that_the_partner_used(w):
    w.rule(names="orders.csv")
    for day in range(2):
        w.server.put("orders.csv", b"%d" % day, mtime=day)
        w.poll()
    values = [
        placeholder_values(w.machine, "r", json.loads(facts))
        for (facts,) in w.machine.pulls.rows("SELECT facts FROM events ORDER BY id")
    ]
    assert [(one["name"], one["sent_name"]) for one in values] == [
        ("orders.csv", "orders.csv"),
        ("orders (2).csv", "orders.csv"),
    ]
