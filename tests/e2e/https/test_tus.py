"""Resumable uploads by tus: the protocol on one node, and tus-js-client through the death of its node."""

from __future__ import annotations

import base64
import hashlib
import http.client
import json
import os
import subprocess
import threading
from contextlib import closing
from pathlib import Path
from socketserver import ThreadingTCPServer

import pytest
from blake3 import blake3

from raftmft.files.resumable import QUICK_PUBLISH_BYTES
from raftmft.files.write.checkpoint import MAX_BEHIND_BYTES
from tests.fuzz.tus import encoded
from tests.support.clients import https
from tests.support.clients.node import PACKAGES
from tests.support.cluster.harness import wait_for
from tests.support.rules.icap_scanner import Scanner

pytestmark = [pytest.mark.timings({"files.write.checkpoint.EVERY_S": 0.1}), pytest.mark.contract("uploads")]
MIB = 1 << 20
CONTENT = {"Content-Type": "application/offset+octet-stream"}
KEY = b"0123456789abcdef"


class Tus(https.Session):
    def __init__(self, cluster, node=None, auth=True):
        super().__init__(cluster, node, auth)
        self.cluster = cluster
        self.node = node
        self.headers["Tus-Resumable"] = "1.0.0"

    def create(self, path, length, data=b"", headers=(), **metadata):
        size = {"Upload-Defer-Length": "1"} if length is None else {"Upload-Length": str(length)}
        return self.post(
            "/uploads",
            data=data,
            headers={**CONTENT, **size, **dict(headers), "Upload-Metadata": encoded({"path": path, **metadata})},
        )

    def new(self, *args, **metadata):
        reply = self.create(*args, **metadata)
        assert reply.status_code == 201, reply.text
        return reply.headers["Location"]

    def append(self, url, offset, data, **headers):
        return self.patch(url, data=data, headers={**CONTENT, "Upload-Offset": str(offset), **headers})

    def begin(self, method, url, length, data, headers):
        """Sends the beginning of a body, which is chunked if `length` is None, and returns the open connection."""
        framing = {"Transfer-Encoding": "chunked"} if length is None else {"Content-Length": str(length)}
        connection = http.client.HTTPConnection("localhost")
        connection.sock = https.connect(self.cluster, self.node)
        connection.request(
            method,
            url,
            data,
            {**CONTENT, **headers, **framing, "Tus-Resumable": "1.0.0", "Authorization": basic(self.cluster)},
        )
        return connection


def basic(cluster):
    return "Basic " + base64.b64encode(":".join(https.demo_login(cluster)).encode()).decode()


def offset(reply):
    return reply.status_code, int(reply.headers.get("Upload-Offset", -1))


def refusal(reply):
    assert reply.headers["Tus-Resumable"] == "1.0.0"
    return reply.status_code, reply.json()["code"]


def published(cluster, name, node=None):
    """The digests of the versions that were published under a name."""
    return [
        record["digest"]
        for record in cluster.audit(node=node)
        if record["kind"] == "publish" and record["path"] == f"/{name}"
    ]


def fetched(cluster, name, folder, node=None):
    cluster.sftp(node or cluster.names[0], f"get -p {name} {folder}/fetched")
    return (folder / "fetched").read_bytes()


def checkpoints(cluster):
    rows = json.loads(cluster.run("file", "list", "/demo", "--partials", "-o", "json").stdout)
    return {row["path"]: (row["partial_bytes"], row["uploading"]) for row in rows}


@pytest.fixture(scope="module")
def one(module_clusters):
    return module_clusters(1)


@pytest.fixture
def tus(one):
    with Tus(one) as session:
        yield session


@pytest.fixture
def scanner(one):
    with ThreadingTCPServer(("127.0.0.1", 0), Scanner) as server:
        server.may_answer = threading.Event()
        server.may_answer.set()
        where = f"127.0.0.1:{server.server_address[1]}"
        one.run("config", "set", "rules.allowed_hosts", where)
        one.run("rule", "add", "scan", "--on", "inspect", "--names", "*.doc", "--do", f"icap url=icap://{where}/scan")
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()
        one.run("rule", "remove", "scan", "--yes")


def test_an_upload_continues_after_an_outage_of_the_scanner(one, tus, scanner, monkeypatch, tmp_path):
    data = os.urandom(QUICK_PUBLISH_BYTES + 1)
    url = tus.new(b"scanned.doc", len(data))
    with monkeypatch.context() as patch:
        patch.setattr(scanner, "finish_request", lambda *_: None)
        assert refusal(tus.append(url, 0, data)) == (503, "unavailable")
        assert tus.head(url).status_code == 423
        assert refusal(tus.create(b"without-id.doc", len(data), data)) == (503, "unavailable")
    assert [path for path in checkpoints(one) if path.endswith(".doc")] == ["/demo/scanned.doc"]

    assert offset(tus.head(url)) == (200, len(data))
    assert fetched(one, "scanned.doc", tmp_path) == data


def test_a_file_arrives_in_pieces_and_is_published_once_with_its_digest(one, tus, tmp_path):
    data = os.urandom(2 * MIB + 5)
    cut = MIB + 7
    tus.new(b"/pieces", 3, b"old")
    url = tus.new(b"/pieces", None, data[:10], mtime=b"1600000000.25")
    described = tus.head(url)
    assert (offset(described), described.headers["Upload-Defer-Length"]) == ((200, 10), "1")
    assert described.headers["Upload-Metadata"] == encoded({"path": b"/pieces", "mtime": b"1600000000.25"})
    assert described.headers["Cache-Control"] == "no-store" and described.headers["Upload-Expires"].endswith("GMT")
    assert refusal(tus.append(url, 9, b"x")) == (409, "wrong_offset")
    assert offset(
        tus.post(
            url,
            data=iter([data[10:cut]]),
            headers={**CONTENT, "Upload-Offset": "10", "X-HTTP-Method-Override": "PATCH"},
        )
    ) == (204, cut)
    assert offset(tus.append(url, cut, data[cut:])) == (204, len(data))
    assert fetched(one, "pieces", tmp_path) == b"old"

    for _ in range(2):
        assert offset(tus.append(url, len(data), b"", **{"Upload-Length": str(len(data))})) == (204, len(data))
    assert tus.head(url).headers["Upload-Length"] == str(len(data))
    assert refusal(tus.append(url, len(data), b"x")) == (413, "too_large")
    assert (tus.delete(url).status_code, offset(tus.head(url))) == (204, (404, -1))
    assert fetched(one, "pieces", tmp_path) == data and (tmp_path / "fetched").stat().st_mtime == 1_600_000_000
    assert published(one, "pieces") == [blake3(b"old").hexdigest(), blake3(data).hexdigest()]


def test_a_cut_request_keeps_its_bytes_and_a_stalled_one_is_taken_over(one, tus, tmp_path):
    data = os.urandom(300_000)
    url = tus.new(b"/cut", len(data))
    with closing(tus.begin("PATCH", url, len(data), data[:1000], {"Upload-Offset": "0"})):
        wait_for("the writer", lambda: checkpoints(one)["/demo/cut"][1])
    wait_for("the end of the writer", lambda: checkpoints(one)["/demo/cut"] == (1000, False))

    with closing(tus.begin("PATCH", url, len(data) - 1000, data[1000:2000], {"Upload-Offset": "1000"})) as stalled:
        wait_for("a timed checkpoint", lambda: checkpoints(one)["/demo/cut"] == (2000, True))
        assert offset(tus.head(url)) == (200, 2000)
        stalled.send(bytes(len(data) - 2000))
        assert stalled.getresponse().status == 409
    assert offset(tus.head(url)) == (200, 2000)
    assert offset(tus.append(url, 2000, data[2000:])) == (204, len(data))
    assert fetched(one, "cut", tmp_path) == data
    assert [record["kind"] for record in one.audit() if record["path"] == "/cut"][:2] == ["open", "publish"]
    assert published(one, "cut") == [blake3(data).hexdigest()]


def test_head_publishes_a_file_whose_bytes_have_all_arrived(one, tus):
    url = tus.new(b"/all", 3)
    with closing(http.client.HTTPConnection("localhost")) as stalled:
        stalled.sock = https.connect(one)
        stalled.request(
            "PATCH",
            url,
            b"3\r\nabc\r\n",
            {
                **CONTENT,
                "Upload-Offset": "0",
                "Transfer-Encoding": "chunked",
                "Tus-Resumable": "1.0.0",
                "Authorization": basic(one),
            },
        )
        wait_for("the last checkpoint", lambda: checkpoints(one)["/demo/all"] == (3, True))
        assert published(one, "all") == []
        assert offset(tus.head(url)) == (200, 3)
        assert published(one, "all") == [blake3(b"abc").hexdigest()]
        stalled.send(b"0\r\n\r\n")
        assert stalled.getresponse().status == 409
    assert len(published(one, "all")) == 1


@pytest.mark.parametrize("size", [0, 100, 100_000])
def test_a_repeated_creation_with_the_same_key_is_the_same_upload(one, tus, size):
    data = os.urandom(size)
    name = f"repeated{size}"
    for sent in (size // 2, size, size) if size > 100 else (size, size):
        reply = tus.create(name.encode(), size, data[:sent], overwrite=b"false", idempotency_key=KEY)
        assert offset(reply) == (201, sent)
    assert offset(tus.head(reply.headers["Location"])) == (200, size)
    assert refusal(tus.create(name.encode(), size, data, overwrite=b"false")) == (409, "exists")
    opened, stored = (row for row in one.audit() if row["path"] == f"/{name}" and row["kind"] != "upload_failed")
    assert stored["digest"] == blake3(data).hexdigest()
    assert (opened["index"] == stored["index"]) == (size <= 100), "a small file takes one log entry"


def test_bad_requests_are_refused_and_change_nothing(one, tus):
    with Tus(one, auth=None) as anonymous:
        assert "creation-with-upload" in anonymous.options("/uploads").headers["Tus-Extension"]
        url = tus.new(b"/bad", 10, b"abc", overwrite=b"false")
        assert anonymous.head(url).status_code == 401
    old = tus.post("/uploads", headers={"Tus-Resumable": "0.2.2"})
    assert (old.status_code, old.headers["Tus-Version"]) == (412, "1.0.0")
    for reply, expected in [
        (tus.create(b"/a/../b", 1), 400),
        (tus.create(b"/", 1), 400),
        (tus.create(b"/a", -1), 400),
        (tus.create(b"/a", 1, overwrite=b"no"), 400),
        (tus.create(b"/a", 1, idempotency_key=b"short"), 400),
        (tus.create(b"/missing/a", 1), 404),
        (tus.create(b"/a", 1 << 50), 413),
        (tus.create(b"/a", 1, b"ab"), 413),
        (tus.append(url, 3, bytes(8)), 413),
        (tus.append(url, 3, iter([bytes(8)])), 413),
        (tus.append(url, 3, b"d", **{"Content-Type": "text/plain"}), 415),
        (tus.append(url, "x", b"d"), 400),
        (tus.append(url, 3, b"d", **{"Upload-Length": "11"}), 400),
        (tus.append(url + "0", 3, b"d"), 404),
        (tus.post(url), 405),
    ]:
        assert refusal(reply)[0] == expected, reply.text
    assert offset(tus.head(url)) == (200, 3)

    tus.new(b"/bad", 1, b"x")
    assert refusal(tus.append(url, 3, bytes(7))) == (409, "exists")
    assert offset(tus.head(url)) == (404, -1), "an upload that can never be published is deleted"
    assert published(one, "bad") == [blake3(b"x").hexdigest()]


def sha1(data):
    return {"Upload-Checksum": f"sha1 {base64.b64encode(hashlib.sha1(data).digest()).decode()}"}


def sha256(data):
    return {"Repr-Digest": f"sha-256=:{base64.b64encode(hashlib.sha256(data).digest()).decode()}:"}


def with_trailers(tus, method, url, data, trailers, headers):
    """Sends a chunked body, and returns the status."""
    lines = "".join(f"{name}: {value}\r\n" for name, value in trailers.items()).encode()
    with closing(tus.begin(method, url, None, b"%x\r\n%b\r\n0\r\n%b\r\n" % (len(data), data, lines), headers)) as sent:
        return sent.getresponse().status


def test_only_verified_bytes_become_part_of_the_offset(one, tus):
    long = bytes(MAX_BEHIND_BYTES + MIB)  # without a checksum, this would have a checkpoint
    url = tus.new(b"/verified", None, b"a")
    assert refusal(tus.append(url, 1, long, **sha1(b"other"))) == (460, "checksum_mismatch")
    assert offset(tus.append(url, 1, b"b", **sha1(b"b"))) == (204, 2)
    at_end = {"Upload-Offset": "2", "Upload-Length": "3"}
    with closing(tus.begin("PATCH", url, None, b"1\r\nX\r\ncut\r\n", {**at_end, **sha1(b"c")})) as cut:
        assert cut.getresponse().status == 400
    announced = {**at_end, "Trailer": "Upload-Checksum"}
    assert with_trailers(tus, "PATCH", url, b"X", sha1(b"c"), announced) == 460
    assert with_trailers(tus, "PATCH", url, b"X", {}, announced) == 400
    assert refusal(tus.append(url, 2, b"X", **{"Upload-Checksum": "whirlpool AAAA"}))[0] == 400
    assert refusal(tus.append(url, 2, b"X", **{"Content-Encoding": "gzip"}))[0] == 415
    assert refusal(tus.append(url, 2, b"X", **sha256(b"abc")))[0] == 460
    assert offset(tus.head(url)) == (200, 2)
    assert with_trailers(tus, "PATCH", url, b"c", sha1(b"c"), {**announced, **sha256(b"abc")}) == 204
    assert tus.get("/files/verified").content == b"abc"


def test_the_checksum_of_a_whole_file_is_verified_before_it_is_published(tus):
    tus.new(b"/whole", 3, b"old")
    for stated, last, status, content in (
        (sha256, b"X", 460, b"old"),
        (sha1, b"X", 460, b"old"),
        (sha256, b"c", 204, b"abc"),
    ):
        url = tus.new(b"/whole", 3, headers=stated(b"abc"))
        assert offset(tus.append(url, 0, b"ab", **stated(b"abc"))) == (204, 2)
        assert tus.head(url).headers["Upload-Metadata"] == encoded({"path": b"/whole"})
        assert (tus.append(url, 2, last).status_code, tus.head(url).ok) == (status, status == 204)
        assert tus.get("/files/whole").content == content
    assert [tus.append(url, 3, b"", **sha256(late)).status_code for late in (b"abc", b"abX")] == [204, 400]
    url = tus.new(b"/whole", None, b"abX")
    assert refusal(tus.append(url, 3, b"", **sha256(b"abc"), **{"Upload-Length": "3"}))[0] == 460
    assert not tus.head(url).ok, "HEAD must not publish what was refused"
    for status, headers, metadata in [
        (460, sha1(b"new"), {}),
        (460, {}, {"checksum": b"MD5 " + b"0" * 32}),
        (409, {"If-None-Match": "*"}, {}),
        (400, {"Upload-Concat": "partial"}, {}),
        (400, {"If-Match": '"1"'}, {}),
        (400, {"Upload-Offset": "3"}, {}),
    ]:
        assert refusal(tus.create(b"/whole", 3, b"bad", headers, **metadata))[0] == status, headers
    assert tus.get("/files/whole").content == b"abc"


def test_the_file_api_stores_exactly_the_file_or_keeps_the_old_one(one, tus):
    url = "/files/forms/a"
    data = os.urandom(300_000)
    form = {"files": {"file": ("a", data)}}
    assert tus.post("/files/forms/?parents", **form, headers=sha256(data)).json()["path"] == "/forms/a"
    for status, query, options in [
        (400, "", {"data": b"bad", "headers": sha256(b"new")}),
        (409, "?overwrite=false", {"data": b"bad"}),
        (400, "?append", {"data": b"bad"}),
        (400, "", {"data": iter([b"bad"]), "headers": {"X-File-Size": "9"}}),
        (400, "", {**form, "headers": {"Content-Type": "multipart/form-data"}}),
        (400, "", {"files": {"file": b"bad", "second": b"bad"}}),
        (400, "", {"files": {"file": b"bad", "chunks": (None, "2")}}),
        (409, "", {"files": {"file": b"bad", "overwrite": (None, "false")}}),
    ]:
        assert tus.put(url + query, **options).status_code == status, options
    plain = {"Content-Type": "text/plain"}
    assert with_trailers(tus, "PUT", url, b"bad", sha256(b"new"), plain) == 400
    assert b"would empty" in https.curl(one, url, "-X", "PUT", check=False).stdout
    assert (tus.delete(f"{url}?dry_run").status_code, tus.get(url).content) == (400, data)
    assert tus.put("/files/forms", files={"file": ("a", b"new")}).status_code == 204
    wait_for(
        "the record",
        lambda: any(
            record["path"] == "/forms/a"
            and record["outcome"].startswith("invalid: the content does not match Repr-Digest")
            for record in one.audit("--kind", "upload_failed")
        ),
    )


def test_a_file_beyond_the_size_limit_is_refused_when_its_size_is_known(one, tus):
    one.run("user", "set", "demo", "--max-upload", "1MiB")
    assert refusal(tus.create(b"/large", MIB + 1)) == (413, "too_large")
    url = tus.new(b"/large", None, bytes(MIB))
    assert refusal(tus.append(url, MIB, b"x")) == (413, "too_large")
    assert offset(tus.head(url)) == (404, -1)
    one.run("user", "set", "demo", "--max-upload", "0")


def test_tus_js_client_finishes_an_overwrite_through_another_node(cluster, tmp_path):
    data = os.urandom(9 * MIB)
    source = tmp_path / "source"
    source.write_bytes(data)
    serving = cluster.leader()
    second, third = (name for name in cluster.names if name != serving)
    with Tus(cluster, serving) as tus:
        tus.new(b"/big", 3, b"old")
    asked = {
        "urls": [cluster.https_url(serving), cluster.https_url(second)],
        "file": str(source),
        "metadata": {"filename": "big"},
        "authorization": basic(cluster),
        "chunkBytes": 3 * MIB + 1,
        "pauseAtBytes": 5 * MIB,
    }
    with subprocess.Popen(
        ["node", str(Path(__file__).parents[2] / "support/clients/tus_client.js"), json.dumps(asked)],
        text=True,
        stdout=subprocess.PIPE,
        env={**os.environ, "NODE_PATH": str(PACKAGES), "NODE_EXTRA_CA_CERTS": cluster.ca},
    ) as client:
        try:
            assert [client.stdout.readline().strip() for _ in range(3)] == [
                "POST 201 0",
                f"PATCH 204 {3 * MIB + 1}",
                "paused",
            ]
            assert fetched(cluster, "big", tmp_path, serving) == b"old"
            cluster.kill(serving)
            replies = [line.split() for line in client.stdout]
            assert client.wait() == 0
        finally:
            client.kill()
    assert "POST" not in [method for method, _, _ in replies], "the client did not start again"
    assert next(int(at) for method, status, at in replies if (method, status) == ("HEAD", "200")) > 3 * MIB
    assert fetched(cluster, "big", tmp_path, third) == data
    assert published(cluster, "big", third)[1:] == [blake3(data).hexdigest()]
    assert not {"upload_failed", "partial"} & {record["kind"] for record in cluster.audit(node=third)}
