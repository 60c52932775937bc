"""The session pool of a worker, over the real file layer and state machine. The node's verdicts are scripted."""

import asyncio
import base64
import functools

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.credentials.api_key_format import render_api_key
from raftmft.core.outcome import Code
from raftmft.files.errors import FileError, Refused
from raftmft.node.runtime.errors import Rejected
from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.https.access import Access, Credential, pool
from raftmft.protocols.https.access.credentials import parse_authorization
from raftmft.protocols.https.http.messages import HttpError
from raftmft.wire.worker.https_logins import UNAUTHENTICATED, ConfirmLogin, HttpsLogin, LogInByCredential
from raftmft.worker.connections import WorkerTimings
from tests.support.session_model.expecting import until
from tests.support.session_model.world import TwoNodes

pytestmark = pytest.mark.slow

KEY = render_api_key(17, "x" * 43)


def basic(raw):
    return "Basic " + base64.b64encode(raw).decode()


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        (basic("jörg:pä:ss".encode()), ("password", "jörg", "pä:ss")),
        (basic("jörg:pä:ss".encode("latin-1")), ("password", "jörg", "pä:ss")),
        (basic("jo\u0308rg:".encode()), ("password", "jörg", "")),
        (basic(f"ann:{KEY}".encode()), ("api-key", "ann", KEY)),
        (basic(f"{KEY}:".encode()), ("api-key", "", KEY)),
        (f"bearer  {KEY}", ("api-key", "", KEY)),
        ("Bearer", None),
        ("Basic !", None),
        (basic(b"no colon"), None),
        ("Digest a", None),
        (basic(b":" * 2000), None),
    ],
)
def test_each_form_of_the_authorization_header_is_parsed(header, expected):
    assert parse_authorization(header) == (expected and Credential(*expected))


class FakeRequest:
    origin = "https://files.example"
    is_untouched = True

    def __init__(self, password="right", address="192.0.2.1:5000", **headers):
        self.headers = {"authorization": basic(f"ann:{password}".encode()), **headers}
        self.client = AcceptedClient(address, 1, 120.0)
        self.aborted = asyncio.Event()
        self.interrupt = self.aborted.set

    def on_abort(self, callback):
        pass


class Site:
    """A worker's Access. Passwords that begin with "right" are accepted."""

    def __init__(self, folder):
        self.cluster = TwoNodes(folder, ["ann"], is_inline=True)
        self.world = self.cluster.world
        self.node = self.cluster.nodes[0]
        self.world.ok(c.ConfigSet("login.protocols", "all"))
        self._serve_files = self.node.serve
        self.node.serve = self._serve
        self.access = Access(self.node.connections)
        self.logins = 0
        self.valid_s = 3600.0

    async def _serve(self, message):
        if isinstance(message, ConfirmLogin):
            return message.session in self.live()
        if not isinstance(message, LogInByCredential):
            return await self._serve_files(message)
        self.logins += 1
        if not message.secret.startswith("right"):
            raise Rejected(UNAUTHENTICATED, "wrong")
        epoch = self.world.machine.members.epoch("id-n1")
        value = self.world.ok(c.ProtocolLogin("id-n1", epoch, "ann", message.address, "password", 1, protocol="https"))
        self.node.worker.sessions[value["session"]] = "ann"
        return HttpsLogin(value["session"], value["uid"], "ann", "password", "", 1, self.valid_s)

    def live(self):
        return [session.id for session in self.world.machine.sessions.list()]

    async def session(self, *arguments, **options):
        """Serves a request, and returns its session or the status of its refusal."""

        async def work(files):
            return files.user.id

        try:
            return await self.access.serve(FakeRequest(*arguments, **options), work)
        except HttpError as error:
            return f"status {error.status}"

    async def upload(self, name, data, request=None):
        """Starts a request that writes `data`. Returns its task, and an event that makes it commit."""
        written = asyncio.Event()
        finish = asyncio.Event()

        async def work(files):
            handle = await files.open_write(name)
            await files.write(handle, 0, memoryview(data))
            written.set()
            await finish.wait()
            await files.commit(handle)

        task = asyncio.create_task(self.access.serve(request or FakeRequest(), work))
        await written.wait()
        return task, finish

    async def read(self, name):
        async def work(files):
            return b"".join([bytes(part) async for part in await files.read(await files.open_read(name), 0, 9)])

        return await self.access.serve(FakeRequest(), work)


def with_site(test):
    async def run(folder, options):
        site = Site(folder)
        try:
            await test(site, **options)
        finally:
            await site.cluster.close()

    def run_test(tmp_path, monkeypatch):
        asyncio.run(run(tmp_path, {"limit": functools.partial(monkeypatch.setattr, pool)}))

    return run_test


@with_site
async def test_requests_of_one_credential_and_host_share_one_login(site, limit):
    first = await asyncio.gather(*(site.session(address=f"192.0.2.1:{port}") for port in range(20)))
    assert len({*first, await site.session()}) == site.logins == 1
    assert await site.session(address="192.0.2.2:1") != first[0] and site.logins == 2
    assert set(await asyncio.gather(*(site.session("wrong") for _ in range(20)))) == {"status 401"}
    assert site.logins == 3
    assert await site.session(origin="https://other.example") == "status 403"


@with_site
async def test_a_session_that_the_cluster_has_ended_serves_no_further_request(site, limit):
    first = await site.session()
    site.world.ok(c.SessionKill(first))
    assert await site.session() == site.live()[0] != first

    async def work(files):
        if site.logins == 2:  # it ends between the confirmation and the first operation
            site.world.ok(c.SessionKill(files.user.id))
        await files.mkdir(b"/made")

    await site.access.serve(FakeRequest(), work)
    assert site.logins == 3 and site.world.names() == [b"made"]


@with_site
async def test_an_idle_or_old_session_ends_after_its_requests(site, limit):
    site.valid_s = 0.0
    task, finish = await site.upload(b"/a", b"data")
    old = site.live()[0]
    site.node.connections.timings = WorkerTimings(https_idle_s=0.01)
    assert await site.session() != old
    while site.live() != [old]:
        await asyncio.sleep(0.01)
    finish.set()
    await task
    await until(lambda: not site.live())
    assert site.world.names() == [b"a"]


@with_site
async def test_killing_a_session_aborts_its_transfers_but_an_idle_eviction_does_not(site, limit):
    request = FakeRequest()
    task, _ = await site.upload(b"/a", b"data", request)
    await site.node.connections.kill(site.live()[0], "idle", only_if_idle=True)
    assert not request.aborted.is_set()
    killing = asyncio.create_task(site.node.connections.kill(site.live()[0], "killed"))
    await request.aborted.wait()
    task.cancel()  # a real handler fails at its next read
    await killing
    await until(lambda: not site.live())
    assert not site.world.names()


@with_site
async def test_sessions_and_requests_are_bounded(site, limit):
    limit("MAX_SESSIONS", 2)
    limit("MAX_REQUESTS", 1)
    busy = [await site.upload(b"/a", b"data")]
    assert await site.session() == "status 429"
    idle = await site.session("right too")
    assert await site.session("wrong") == "status 401" and idle in site.live()
    busy.append(await site.upload(b"/b", b"data", FakeRequest("right as well")))
    await until(lambda: idle not in site.live())
    assert await site.session("right too") == "status 503"
    for task, finish in busy:
        finish.set()
        await task


@with_site
async def test_requests_do_not_see_or_join_each_others_uploads(site, limit):
    async def look(files):
        with pytest.raises(FileError):
            await files.stat(name)
        assert name[1:] not in [entry async for entry, _ in files.entries(b"/")]
        for operation in (files.open_read(name), files.remove(name), files.rename(name, b"/x", replace=True)):
            with pytest.raises(Refused) as refusal:
                await operation
            assert refusal.value.code == Code.NOT_FOUND

    for name, size in ((b"/inline", 9), (b"/registered", 100_000)):
        uploads = {data: await site.upload(name, data * size) for data in (b"1", b"2")}
        await site.access.serve(FakeRequest(), look)
        for data, (task, finish) in uploads.items():
            finish.set()
            await task
            assert await site.read(name) == data * 9


@with_site
async def test_an_upload_over_a_file_that_another_request_removes_fails(site, limit):
    for data in (b"1", b"2"):
        task, finish = await site.upload(b"/a", data * 100_000)
        if data == b"2":
            assert await site.read(b"/a") == b"1" * 9
            await site.access.serve(FakeRequest(), lambda files: files.remove(b"/a"))
        finish.set()
        (failure,) = await asyncio.gather(task, return_exceptions=True)
        assert isinstance(failure, Refused) == (data == b"2")
