"""Only a resend repeats a delivery: no retry, `rule run`, restore or pull job does."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import RELEASE_0_6, Verdict
from raftmft.core.pulls import registry
from raftmft.core.rules.corrections.repeats import DELIVERED
from tests.support.core.machine_world import World, content, path
from tests.support.core.pulls_world import SETTINGS, Pulling, remote
from tests.support.core.transfers_world import digest

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]
PUSH = "push connection=bank to=in/"


class Site(Pulling):
    def deliver_by(self, *lines, name="r", **conditions):
        actions = [{"line": line, "sealed": ""} for line in lines]
        self.rule(name, actions=actions, **{"folders": ["f"], "order": "sender", **conditions})

    def upload(self, name="/f/a", size=10):
        """Each upload has its own chunks, as with encryption."""
        upload = self.begin(self.ann, name, truncate=True)["upload"]
        manifest = content(size, seed=self.index % 200)
        version = self.ok(c.Publish(self.ann, upload, manifest, self.placement, digest(size)))["version"]
        self.wait(60)
        return version

    def event(self, number):
        return self.machine.events.get(number)

    def states(self):
        return [event.hold or event.state for event in self.machine.events.page()][::-1]

    def finish(self, number):
        while self.event(number).state == "waiting":
            self.attempt(number)

    def retry(self, *numbers, drop=False):
        self.ok(c.EventRetry(numbers, drop, "root"))

    def is_outdated(self, number):
        return self.machine.repeats.reuploads.is_outdated(self.event(number))

    def run_rule(self, name="r", location="/:f/a"):
        """Returns why the file is skipped."""
        self.wait(60)
        run = self.ok(c.RuleRunBegin(name, location))["run"]
        version = self.machine.deliveries.current(location).version
        return self.ok(c.RuleRun(name, run, ((location, version, False),)))["skipped"][0]

    def restore(self, version, name="/f/a", verdict=None):
        kept = self.machine.user_trash.find(self.ann, version)
        upload = self.begin(self.ann, name, truncate=True)["upload"]
        self.ok(c.CopyKept(self.ann, upload, version, kept.content))
        fields = (self.ann, upload, kept.content, self.placement, kept.digest, c.Attrs())
        self.ok(c.Publish(*fields) if verdict is None else c.ScreenedPublish(*fields, 0, False, verdict))
        return self.index

    def records(self):
        return self.machine.catalog.rows("SELECT count(*) FROM delivered_versions")[0][0]

    def restore_cluster(self):
        self.ok(c.ClusterPause("backup", "snapshot", 1, 1))
        while not self.ok(c.ClusterResume())["done"]:
            pass
        self.wait(60)


@pytest.fixture
def site(tmp_path, monkeypatch, request):
    if hasattr(request, "param"):
        monkeypatch.setattr(Site, "rise", lambda self: World.rise(self, request.param))
    world = Site(tmp_path / "state.db")
    world.deliver_by(PUSH)
    yield world
    assert world.replayed().digest() == world.machine.digest()
    world.machine.close()


# --- event retry -----------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("action", [PUSH, "copy to=/:g/", "webhook url=https://erp", "command program=pay"])
@pytest.mark.parametrize("fails_first", [True, False])
@pytest.mark.parametrize("later_state", ["waiting", "done"])
def test_a_retry_after_the_same_file_was_uploaded_again_delivers_nothing(site, action, fails_first, later_state):
    site.deliver_by(action, "delete")
    site.upload()
    if fails_first:
        site.attempt(1, "refused")
    site.upload()
    if not fails_first:
        site.attempt(1, "refused")
    if later_state == "done":
        site.finish(2)
    site.retry(1)
    assert site.states() == ["done", later_state]
    assert site.kept("/:f", trash=True) == [10]
    assert site.transfers()[0].delivery == "superseded"


def test_a_retry_delivers_the_file_if_the_later_event_was_dropped(site):
    site.upload()
    site.attempt(1, "refused")
    site.upload()
    site.retry(2, drop=True)
    site.retry(1)
    assert site.states() == ["waiting"]


def test_an_upload_that_repeats_a_retry_in_progress_is_held(site):
    site.upload()
    site.attempt(1, "refused")
    site.retry(1)
    site.upload()
    assert site.states() == ["waiting", "held"]


def test_the_same_content_after_a_delivery_is_a_new_transfer(site):
    site.upload()
    site.finish(1)
    site.upload()
    assert site.states() == ["done", "waiting"]


@pytest.mark.parametrize("error", ["", "refused"])
def test_other_content_makes_a_failed_event_outdated_but_it_can_still_be_retried(site, error):
    site.upload(size=1)
    site.attempt(1, "refused")
    assert not site.is_outdated(1)
    site.upload(size=2)
    site.attempt(2, error)
    assert site.is_outdated(1) and not site.is_outdated(2)
    site.retry(1)
    assert site.event(1).state == "waiting"


@pytest.mark.parametrize(("target", "needs_decision"), [("in/", False), ("in/{{time}}.xml", True)])
def test_an_action_that_overwrites_decides_by_itself(site, target, needs_decision):
    site.deliver_by(f"push connection=bank to={target} overwrite=yes")
    site.upload(size=1)
    site.attempt(1, "refused")
    site.upload(size=2)
    assert site.is_outdated(1) == needs_decision


@pytest.mark.parametrize("repeats_marker", [True, False])
def test_the_marker_of_a_superseded_file_is_neither_repeated_nor_early(site, repeats_marker):
    for name in ("/f/a", "/f/a.done"):
        site.upload(name)
    for number in (1, 2):
        site.attempt(number, "refused")
    for name in ("/f/a", "/f/a.done")[: 1 + repeats_marker]:
        site.upload(name)
    site.retry(1, 2)
    assert site.event(2).state == ("done" if repeats_marker else "waiting")
    assert site.due() == [3]


# --- rule run --------------------------------------------------------------------------------------------------------
def test_a_run_skips_what_the_rule_or_its_destination_has_received(site):
    site.upload()
    site.finish(1)
    assert site.run_rule() == DELIVERED
    site.ok(c.RuleSet("r", "", site.machine.rules.all["r"].version))
    site.deliver_by("zip", PUSH + " overwrite=yes", name="same")
    site.deliver_by("push connection=bank to=other/", name="other")
    assert (site.run_rule("same"), site.run_rule("other")) == (DELIVERED, "")


@pytest.mark.parametrize(("finished_steps", "state"), [(1, "waiting"), (2, "unknown")])
def test_a_run_after_a_drop_waits_for_a_decision_if_the_push_was_made(site, finished_steps, state):
    site.deliver_by("zip", PUSH, "webhook url=https://erp")
    site.upload()
    for _ in range(finished_steps):
        site.attempt(1)
    site.retry(1, drop=True)
    assert site.run_rule() == ""
    assert site.states() == [state]


@pytest.mark.parametrize("site", [RELEASE_0_6], indirect=True)
def test_a_delivery_from_before_the_upgrade_is_not_repeated_without_a_decision(site):
    site.upload()
    site.finish(1)
    World.rise(site)
    site.deliver_by("push connection=bank to=other/", name="new")
    assert site.run_rule() == site.run_rule("new") == ""
    assert site.states() == ["done", "unknown", "waiting"]


@pytest.mark.parametrize("site", [RELEASE_0_6], indirect=True)
def test_the_restore_of_a_version_from_before_the_upgrade_waits_for_a_decision(site):
    site.policy(versions=2)
    first = site.upload()
    site.finish(1)
    World.rise(site)
    site.ann = site.login("ann")
    site.upload(size=2)
    site.restore(first)
    assert site.states() == ["done", "waiting", "unknown"]


def test_a_run_skips_the_files_of_a_batch(site):
    site.deliver_by(PUSH, batch_marker="*.done")
    for name in ("/f/a", "/f/all.done"):
        site.upload(name)
    site.ok(c.BatchesStart((1,)))
    site.finish(1)
    assert site.run_rule() == site.run_rule(location="/:f/all.done") == DELIVERED


def test_the_records_end_with_their_version(site):
    site.switch_off_trash()
    site.upload()
    site.finish(1)
    count = site.records()
    site.upload()
    assert site.records() == count
    site.ok(c.Remove(site.ann, path("/f/a")))
    assert site.records() == 0


# --- restores --------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("outcome", "states"), [("waiting", ["waiting"]), ("done", ["done"]), ("failed", ["failed", "waiting"])]
)
def test_a_restore_from_the_trash_delivers_only_an_undelivered_file(site, outcome, states):
    site.policy(trash_s=3600)
    version = site.upload()
    if outcome != "waiting":
        site.attempt(1, "refused" if outcome == "failed" else "")
    site.ok(c.Remove(site.ann, path("/f/a")))
    site.restore(version)
    assert site.states() == states


def test_the_oldest_version_is_not_delivered_again_although_its_restore_evicts_it(site):
    site.policy(versions=1)
    first = site.upload(size=1)
    site.upload(size=2)
    site.finish(1)
    site.finish(2)
    site.restore(first)
    assert site.states() == ["done", "done"] and site.run_rule() == DELIVERED


def test_a_restore_that_awaits_inspection_is_not_delivered_again(site):
    site.policy(trash_s=3600)
    version = site.upload()
    site.finish(1)
    site.ok(c.Remove(site.ann, path("/f/a")))
    site.rule("scan", ["inspect"], hold=True)
    site.ok(c.HeldDecide(site.restore(version, verdict=Verdict()), True))
    assert site.states() == ["done"] and site.run_rule() == DELIVERED


def test_a_file_that_an_administrator_has_restored_still_counts_as_delivered(site):
    site.policy(trash_s=3600)
    site.upload()
    site.finish(1)
    site.ok(c.Remove(site.ann, path("/f/a")))
    site.ok(c.FileRestore("/:f/a"))
    assert site.run_rule() == DELIVERED


@pytest.mark.parametrize(("target", "skipped"), [("in/", DELIVERED), ("{{path}}", "")])
def test_a_moved_file_is_new_only_where_its_path_decides_the_destination(site, target, skipped):
    site.deliver_by(f"push connection=bank to={target}")
    version = site.upload()
    site.finish(1)
    tree = site.machine.browser.locate("/:f")[1].uid
    site.ok(c.FileRecall(path="/:f/a", inode=version, version=version, to="/:f/b", to_tree=tree))
    assert site.run_rule(location="/:f/b") == skipped


# --- pull jobs -------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("name", ["in", "renamed"])
def test_a_job_that_is_added_again_takes_over_the_records(site, name):
    site.connect()
    site.take(remote("a"))
    site.ok(c.PullJobRemove("in"))
    site.wait(60)
    site.name = name
    site.ok(c.PullJobSet(name, 0, SETTINGS.encode()))
    site.connect()
    assert site.job.records == 1
    assert "already taken" in site.apply(site.creating(remote("a"))).rejection.text


def test_only_the_latest_removed_jobs_keep_their_records(site, monkeypatch):
    monkeypatch.setattr(registry, "MAX_REMOVED_JOBS", 0)
    site.connect()
    site.take(remote("a"))
    site.ok(c.PullJobRemove("in"))
    assert site.machine.pulls.rows("SELECT * FROM pull_files") == []
    monkeypatch.setattr(site, "replayed", lambda: site.machine)


def test_a_restored_job_holds_the_files_that_the_lost_cluster_may_have_taken(site):
    site.restore_cluster()
    now_s = site.now_ms // 1000
    site.connect()
    site.take(remote("old", mtime=now_s - 3600))
    site.ok(site.putting(remote("untimed", mtime=None)))
    site.take(remote("wrong-clock", mtime=now_s + 3600))
    site.take(remote("new", mtime=now_s))
    assert site.states() == ["unknown", "unknown", "unknown", "waiting"]
    assert site.ok(c.EventsConfirm((1,), "root")) == {"events": 1, "held": 0}
    site.end()
    site.connect()
    site.take(remote("later", mtime=now_s - 3600))
    assert site.states()[-1] == "waiting"


def test_a_restored_job_stays_in_doubt_until_it_has_all_older_files(site):
    site.restore_cluster()
    site.connect()
    site.ok(c.PullNote(*site.attempt_now, remote("a").encode(), "failed", "unreadable"))
    site.end()
    site.connect()
    site.take(remote("a"))
    assert site.states() == ["unknown"]


def test_a_batch_with_a_file_that_may_have_been_delivered_is_held_once(site):
    site.deliver_by(PUSH, batch_marker="*.done")
    site.restore_cluster()
    site.connect()
    site.take(remote("a"))
    site.take(remote("all.done", mtime=site.now_ms // 1000))
    site.wait(60)
    site.ok(c.BatchesStart((1,)))
    assert site.states() == ["unknown"]
    site.retry(1)
    assert site.due() == [1]
