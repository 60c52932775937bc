"""A file that is refused after a mailbox server has handed it out is kept until it is delivered or dropped."""

import os

import pytest
from blake3 import blake3

from raftmft.errors import RaftmftError
from raftmft.features.pulls import spool
from tests.support.cluster.harness import wait_for
from tests.support.cluster.polled_outbox import polled
from tests.support.cluster.pull_jobs import Jobs
from tests.support.partners.outbox import Fate, Habits, Mailbox, Outbox, Sizes, Times

pytestmark = [pytest.mark.slow, pytest.mark.timings({"features.pulls.attempt.MAX_RESCUED_FILES": 2})]


@pytest.fixture(scope="module")
def jobs(module_clusters):
    return Jobs(module_clusters(1))


def mailbox(**habits):
    return Outbox(Habits(mailbox=Mailbox.GONE, spends_on_open=True, **habits))


def rescued(jobs, user):
    return [one for one in jobs.call("GET", "inspections")["held"] if one["user"] == user]


def test_files_beyond_the_quota_are_kept_up_to_a_limit_and_survive_a_crash(jobs, tmp_path):
    def kinds():
        return {entry["kind"] for entry in jobs.cluster.status()["attention"]}

    outbox = mailbox(sizes=Sizes.ZERO)
    files = {"large": os.urandom(3_000_000), "small": os.urandom(3000), "later": os.urandom(3000)}
    offers = [outbox.put(name, content) for name, content in files.items()]
    with polled(jobs, "quota", outbox) as job:
        job.set_quota(1000)
        assert "opens no other files" in job.poll()["last_run"]["error"]
        assert [offer.opens for offer in offers] == [1, 1, 0]
        jobs.cluster.kill("n1")
        jobs.cluster.restart("n1")
        jobs.cluster.wait_ready("n1")
        job.poll()
        large, small = rescued(jobs, "quota")
        assert (large["size"], job.download(tmp_path / "before")) == (3_000_000, {}) and "quota" in large["error"]
        wait_for("an entry in the status", lambda: "rescued-job-files" in kinds())
        assert "stuck-inspections" not in kinds()
        for call in ("DELETE", "jobs/quota"), ("POST", "inspections/release", {"id": large["id"]}):
            with pytest.raises(RaftmftError, match="raftmft job run quota"):
                jobs.call(*call)

        jobs.run("inspection", "drop", str(small["id"]), "--yes")
        del files["small"]
        job.set_quota(0)
        assert (job.poll()["state"], rescued(jobs, "quota")) == ("ok", [])
        assert job.download(tmp_path / "after") == files
        wait_for("the end of the entry", lambda: "rescued-job-files" not in kinds())


@pytest.mark.parametrize(
    ("field", "value"),
    [("max_upload_bytes", 9), ("names", "*.csv"), ("read_only", True), ("enabled", False), ("removed", None)],
)
def test_a_file_is_kept_whatever_happens_to_its_user_during_the_download(jobs, field, value):
    outbox = mailbox()
    name = field.replace("_", "-")
    offer = outbox.put("day.xml", os.urandom(3000 if field == "names" else 500_000))
    change = ("DELETE", f"users/{name}") if field == "removed" else ("PATCH", f"users/{name}", {field: value})
    outbox.on_open = lambda: jobs.call(*change)
    with polled(jobs, name, outbox) as job:
        assert job.poll()["state"] != "ok" and len(rescued(jobs, name)) == 1
        job.call("PATCH", body={"user": "demo", "to": f"/{name}"})
        assert job.poll()["state"] == "ok"
        assert jobs.published(name) == [("day.xml", blake3(offer.content).hexdigest())]


def test_a_file_whose_session_is_ended_arrives_in_the_same_run(jobs):
    def disable_briefly():
        for is_enabled in False, True:
            jobs.call("PATCH", "users/ended", {"enabled": is_enabled})

    outbox = mailbox()
    outbox.on_open = disable_briefly
    for name in "ab":
        outbox.put(name, os.urandom(100_000))
    with polled(jobs, "ended", outbox, after="delete") as job:
        assert (job.poll()["state"], job.stored()) == ("ok", ["a", "b"])


def test_a_rescued_file_does_not_hide_a_successor_that_looks_the_same(jobs, tmp_path):
    outbox = mailbox(sizes=Sizes.ZERO, times=Times.ABSENT)
    with polled(jobs, "daily", outbox) as job:
        job.set_quota(1)
        for content in b"Monday", b"Tuesday":
            outbox.put("day", content)
            shown = job.poll()
            assert shown["state"] == "incomplete" and shown["last_run"]["text"].startswith("took no files")
        job.set_quota(0)
        assert job.poll()["state"] == "ok"
        assert job.download(tmp_path / "all") == {"day": b"Monday", "day (2)": b"Tuesday"}


def test_an_ordinary_server_keeps_the_file_until_it_is_delivered(jobs):
    outbox = Outbox(Habits(sizes=Sizes.ZERO))
    offer = outbox.put("day", b"Monday")
    with polled(jobs, "ordinary", outbox, "ftps", after="delete") as job:
        job.set_quota(1)
        assert (job.poll()["state"], offer.fate) == ("incomplete", Fate.AVAILABLE)
        job.set_quota(0)
        assert (job.poll()["state"], job.stored(), offer.fate) == ("ok", ["day"], Fate.REMOVED)


def test_a_rescued_file_does_not_replace_a_later_version(jobs, tmp_path):
    outbox = mailbox(sizes=Sizes.ZERO)
    with polled(jobs, "replacing", outbox, if_exists="replace") as job:
        for content, quota_bytes in (b"the old one", 5), (b"new", 5), (None, 0):
            if content:
                outbox.put("day", content)
            job.set_quota(quota_bytes)
            job.poll()
        assert job.download(tmp_path / "all") == {"day": b"new"} and job.stored() == ["day", "day"]


@pytest.mark.parametrize(("min_free_bytes", "is_whole"), [(0, True), (1 << 62, False)])
def test_the_spool_uses_the_disk_only_while_it_has_space(tmp_path, monkeypatch, min_free_bytes, is_whole):
    monkeypatch.setattr(spool, "MIN_FREE_BYTES", min_free_bytes)
    copy = spool.Spool(str(tmp_path), 1 << 30)
    for data in bytes(spool.MEMORY_BYTES), b"end":
        copy.write(memoryview(data))
    assert copy.is_whole == is_whole and not list(tmp_path.iterdir())
    assert not is_whole or copy.piece(spool.MEMORY_BYTES // spool.PIECE_BYTES) == b"end"
    copy.close()
