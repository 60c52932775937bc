"""A job reads and removes a bucket's small objects at the same time, and publishes them in order."""

import threading

import pytest

from tests.support.cluster.harness import wait_for
from tests.support.cluster.polled_outbox import name_of, polled
from tests.support.cluster.pull_jobs import Jobs, digests
from tests.support.partners.directories import on_minio
from tests.support.partners.outbox import Outbox
from tests.support.repository.proxy import STALL, FaultyProxy, s3_error

pytestmark = [pytest.mark.slow, pytest.mark.contract(12)]
FILE_BYTES = 1000
NAMES = [f"{number:02}.csv" for number in range(20)]
FILES = {name: name.encode().ljust(FILE_BYTES) for name in NAMES}
DENIED = s3_error(403, "AccessDenied")


@pytest.fixture(scope="module")
def jobs(module_clusters):
    return Jobs(module_clusters(1))


@pytest.fixture
def proxy(minio):
    with FaultyProxy(minio) as proxy:
        yield proxy


@pytest.fixture
def bucket(minio, proxy):
    bucket = on_minio(minio, proxy.port)
    for name, content in FILES.items():
        bucket.put(name, content)
    return bucket


def is_for_object(request):
    return request.path.endswith(".csv") and "?" not in request.path


def requested(proxy, method):
    return sorted(one.path.rpartition("/")[2] for one in proxy.requests if one.method == method and is_for_object(one))


def assert_all_taken_in_order(jobs, job, files=FILES):
    assert jobs.finish(job)["failures"] == []
    assert jobs.published(job) == digests(files)
    assert [name_of(record) for record in jobs.audit("publish", job)] == NAMES


@pytest.mark.parametrize("method", ["GET", "DELETE"])
def test_objects_are_requested_at_the_same_time_and_once_each(jobs, proxy, bucket, method):
    job = f"together-{method.lower()}"
    proxy.inject(STALL, method=method, after=1, when=is_for_object)
    jobs.add(job, bucket, after="delete")
    jobs.start(job)
    wait_for("several requests at once", lambda: proxy.faults > 1)
    proxy.heal()
    assert_all_taken_in_order(jobs, job)
    assert requested(proxy, method) == NAMES
    assert bucket.names() == []


def test_objects_of_any_size_keep_their_place_and_are_moved(jobs, minio):
    files = FILES | {NAMES[5]: bytes(100_000), NAMES[9]: bytes(2 << 20), NAMES[12]: b""}
    bucket = on_minio(minio)
    for name, content in files.items():
        bucket.put(name, content)
    jobs.add("mixed", bucket, after="move", move_to="done")
    jobs.start("mixed")
    assert_all_taken_in_order(jobs, "mixed", files)
    assert bucket.files() == {f"done/{name}": content for name, content in files.items()}


@pytest.mark.parametrize("method", ["GET", "DELETE"])
def test_a_refusal_within_a_batch_fails_no_object(jobs, proxy, bucket, method):
    job = f"refused-{method.lower()}"
    proxy.inject(DENIED, method=method, path=NAMES[7], times=1, when=is_for_object)
    jobs.add(job, bucket, after="delete")
    jobs.start(job)
    assert_all_taken_in_order(jobs, job)
    assert proxy.faults == 1
    assert bucket.names() == []


def test_objects_beyond_the_quota_are_not_read(jobs, proxy, bucket):
    jobs.call("POST", "users", {"name": "limited", "quota_bytes": 10 * FILE_BYTES})
    jobs.add("quota", bucket, user="limited", after="delete")
    jobs.start("quota")
    jobs.finish("quota")
    assert requested(proxy, "GET") == NAMES[:10]
    assert bucket.names() == NAMES[10:]


def test_a_connection_with_a_session_limit_gets_no_batches(jobs, proxy, bucket):
    published_at_requests = []

    def record(request):
        if is_for_object(request):
            published_at_requests.append(len(jobs.call("GET", "jobs/parallel/files?state=taken")["files"]))
        return False

    proxy.inject(STALL, method="GET", when=record)
    jobs.add("parallel", bucket)
    jobs.call("PATCH", "connections/parallel", {"parallel": 1})
    jobs.start("parallel")
    assert_all_taken_in_order(jobs, "parallel")
    assert published_at_requests == list(range(len(NAMES)))


def test_a_file_is_checked_before_the_previous_one_is_published(jobs):
    outbox = Outbox()
    outbox.put("first.csv", b"first")
    outbox.put("second.csv", b"second")
    find = outbox.find
    stored_at_requests = []

    def record(path):
        if path.endswith("second.csv"):
            stored_at_requests.append(job.stored())
        return find(path)

    outbox.find = record
    with polled(jobs, "early", outbox) as job:
        job.poll()
    assert stored_at_requests[0] == []


@pytest.mark.parametrize("after", ["keep", "delete"])
def test_a_crash_loses_one_file_of_a_server_that_removes_downloads_later(jobs, after):
    outbox = Outbox()
    offers = [outbox.put(name, content) for name, content in FILES.items()]
    killed = threading.Event()
    [node] = jobs.cluster.names

    def kill_at_the_tenth_file():
        if offers[9].opens and not killed.is_set():
            jobs.cluster.kill(node)
            killed.set()

    outbox.on_open = kill_at_the_tenth_file
    with polled(jobs, f"later-{after}", outbox, after=after) as job:
        jobs.start(job.name)
        wait_for("the crash", killed.is_set)
        for offer in outbox.visible():
            if offer.opens:
                outbox.withdraw(offer)
        jobs.cluster.restart(node)
        jobs.cluster.settle()
        jobs.finish(job.name)
        assert job.names_in_state("lost") == [NAMES[9]]
        assert job.stored() == NAMES[:9] + NAMES[10:]
