"""The file API of a real cluster, with curl, `requests` and OpenSSH's sftp."""

import base64
import io
import json
import os
import socket
import struct
import threading
import zipfile
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from socketserver import ThreadingTCPServer

import pytest
from blake3 import blake3

from raftmft.files.write.checkpoint import MAX_BEHIND_BYTES
from tests.support.clients.https import Session, connect, curl, demo_login
from tests.support.clients.https_fuzz import fuzz
from tests.support.cluster.harness import wait_for
from tests.support.rules.icap_scanner import Scanner

pytestmark = [
    pytest.mark.timings({"features.rules.scheduler.LOOK_EVERY_S": 0.2, "features.rules.inspection.LOOK_EVERY_S": 0.2}),
    pytest.mark.contract("uploads"),
]
BIG = os.urandom(2_500_000)


@pytest.fixture(scope="module")
def cluster(module_clusters, tmp_path_factory):
    """`demo` has folders for the tests: a drop box, a small one, one with retention, and one that a rule empties."""
    cluster = module_clusters(3)
    for folder, rights, *options in (
        ("box", "drop-box"),
        ("small", "all", "--quota", "1MiB"),
        ("kept", "all"),
        ("out", "all"),
    ):
        cluster.run("folder", "add", folder, *options)
        cluster.run("folder", "grant", folder, "--user", "demo", "--rights", rights)
    cluster.run("retention", "set", "/:kept", "--versions", "2", "--trash", "1d")
    cluster.settle()
    return cluster


@pytest.fixture
def one(cluster):
    with Session(cluster, "n1") as session:
        yield session


@pytest.fixture
def two(cluster):
    with Session(cluster, "n2") as session:
        yield session


def start_request(cluster, line, *headers, node="n1"):
    """Sends the head of a request on a new connection, and returns that connection."""
    connection = connect(cluster, node)
    login = base64.b64encode(":".join(demo_login(cluster)).encode()).decode()
    connection.sendall(
        "\r\n".join([f"{line} HTTP/1.1", "Host: x", f"Authorization: Basic {login}", *headers, "", ""]).encode()
    )
    return connection


def status_of(connection):
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        head += connection.recv(1) or pytest.fail(f"the connection ended after {head!r}")
    return int(head.split()[1])


def reset(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def outcomes(cluster, kind, path):
    return [record["outcome"] for record in cluster.audit("--kind", kind) if record["path"] == path]


def names(session, directory):
    return [entry["name"] for entry in session.get(f"/files{directory}/").json()["entries"]]


def test_curl_and_sftp_read_what_the_other_has_sent_to_another_node(cluster, tmp_path):
    (tmp_path / "big").write_bytes(BIG)
    curl(cluster, "/files/by/curl?parents&mtime=1000000000", "-T", str(tmp_path / "big"), node="n1")
    curl(cluster, "/files/by/pipe", "-T", "-", node="n1", input=BIG[:100_000])
    cluster.sftp("n2", f"lcd {tmp_path}\nget -p by/curl\nget by/pipe\nput big by/sftp\n")
    assert ((tmp_path / "curl").read_bytes(), (tmp_path / "pipe").read_bytes()) == (BIG, BIG[:100_000])
    assert (tmp_path / "curl").stat().st_mtime == 1_000_000_000
    (tmp_path / "resumed").write_bytes(BIG[:1_100_000])
    curl(cluster, "/files/by/sftp", "-C", "-", "-o", str(tmp_path / "resumed"), node="n3")
    assert (tmp_path / "resumed").read_bytes() == BIG


@pytest.mark.parametrize("body", [b"", b"0123456789", BIG], ids=len)
def test_validators_and_ranges_agree_on_all_nodes(cluster, one, two, body):
    url = f"/files/v{len(body)}%22%0D%FF.html"
    size = len(body)
    first = one.put(url, data=b"old")
    second = one.put(url, data=body)
    old = first.headers["etag"]
    etag = second.headers["etag"]
    assert (first.status_code, second.status_code, old == etag) == (201, 204, False)
    head = two.head(url)
    assert head.headers["content-disposition"].startswith(f'attachment; filename="v{size}___.html"')
    assert head.headers["content-security-policy"].startswith("sandbox")
    assert base64.b64decode(head.headers["repr-digest"].split(":")[1]) == blake3(body).digest()
    for status, headers in [
        (304, {"If-None-Match": f"{old}, W/{etag}"}),
        (412, {"If-Match": old}),
        (304, {"If-Modified-Since": head.headers["last-modified"]}),
        (416, {"Range": f"bytes={size}-"}),
    ]:
        assert two.get(url, headers=headers).status_code == status, headers
    opens = [record for record in cluster.audit("--kind", "open") if record["path"].startswith(f'/v{size}"')]
    assert [record["outcome"] for record in opens] == ["ok, to write"] * 2, "none of these is a download"
    whole = two.get(url, headers={"Range": "bytes=2-4", "If-Range": old})
    assert (whole.status_code, whole.content, whole.headers["etag"]) == (200, body, etag)
    assert {**whole.headers, "date": ""} == {**head.headers, "date": ""}
    if body:
        part = two.get(url, headers={"Range": "bytes=3-1200000", "If-Range": etag})
        assert (part.status_code, part.content) == (206, body[3:1_200_001])
    assert [two.delete(url, headers={"If-Match": tag}).status_code for tag in (old, etag, etag)] == [412, 204, 404]


def test_exactly_one_concurrent_conditional_upload_succeeds(cluster, one):
    condition = "If-None-Match: *"
    for success in (201, 204):
        racers = [
            start_request(cluster, "PUT /files/lock", condition, "Content-Length: 1", "Expect: 100-continue", node=node)
            for node in cluster.names
        ]
        assert [status_of(racer) for racer in racers] == [100] * 3, "all have passed the first check"
        for number, racer in enumerate(racers):
            racer.sendall(b"%d" % number)
        statuses = [status_of(racer) for racer in racers]
        for racer in racers:
            racer.close()
        assert sorted(statuses) == [success, 412, 412]
        stored = one.get("/files/lock")
        assert int(stored.content) == statuses.index(success)
        condition = f"If-Match: {stored.headers['etag']}"


def test_a_cut_or_refused_upload_leaves_nothing_and_is_audited(cluster, one):
    one.put("/files/small/old", data=b"old")
    free = one.get("/api/space?path=/small").json()["free"]
    with start_request(cluster, "PUT /files/small/endless", "Transfer-Encoding: chunked") as connection:
        connection.sendall(b"%x\r\n%b\r\n" % (1_200_000, BIG[:1_200_000]))
        assert status_of(connection) == 507, "it is refused although it has not ended"
    for path, size in (("/small/old", 500_000), ("/small/new", 500_000), ("/long", MAX_BEHIND_BYTES + 1)):
        connection = start_request(cluster, f"PUT /files{path}", f"Content-Length: {size + 1}", "Expect: 100-continue")
        assert status_of(connection) == 100
        connection.sendall(bytes(size))
        connection.close()
    for status, path, header in [
        (507, "/small/full", "Content-Length: 2000000"),
        (404, "/no/a", "Content-Length: 1"),
        (400, "/part", "Content-Length: 1\r\nContent-Range: bytes 0-0/2"),
    ]:
        with start_request(cluster, f"PUT /files{path}", header, "Expect: 100-continue") as connection:
            assert status_of(connection) == status, "it is refused before the body"
    expected = {
        "/small/old": "connection lost",
        "/small/new": "connection lost",
        "/small/full": "quota",
        "/no/a": "not found",
        "/part": "invalid",
        "/small/endless": "quota",
        "/long": "connection lost",
    }
    wait_for(
        "the audit records",
        lambda: (
            expected.items()
            <= {
                record["path"]: record["outcome"].partition(":")[0]
                for record in cluster.audit("--kind", "upload_failed")
            }.items()
        ),
    )
    assert (names(one, "/small"), one.get("/files/small/old").content) == (["old"], b"old")

    with start_request(cluster, "PUT /files/small/slow", "Content-Length: 900000") as connection:
        connection.sendall(b"a")
        (slow,) = wait_for(
            "the reservation", lambda: json.loads(cluster.run("file", "unfinished", "/:small", "-o", "json").stdout)
        )
        assert "unfinished uploads hold 900000 bytes" in one.put("/files/small/late", BIG[:200_000]).text
        assert str(slow["id"]) in [item["id"] for item in one.get("/api/unfinished").json()["items"]]
        assert [one.delete(f"/api/unfinished/{slow['id']}").status_code for _ in range(2)] == [204, 404]
    assert one.get("/api/space?path=/small").json()["free"] == free == 2**20 - 3
    assert not cluster.audit("--kind", "partial"), "over SFTP, the long upload would have had a checkpoint"


def test_directories_are_listed_moved_and_removed(cluster, one, two):
    assert [
        one.post(f"/files/t/{query}").status_code
        for query in ("d?action=mkdir", "d/e?action=mkdir&parents", "d?action=mkdir", "d?action=mkdir&parents")
    ] == [404, 201, 409, 204]
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda name: one.put(f"/files/t/d/{name}", data=name), ["a", "b%20%FF", "c", "e/f"]))
    one.put("/files/outside/x?parents", data=b"x")
    cluster.sftp("n1", "ln -s /outside t/d/e/link\nln -s /outside t/link\n")
    page = two.get("/files/t/d?limit=2").json()
    assert [two.get(entry["href"]).text for entry in page["entries"]] == ["a", "b%20%FF"]
    assert one.delete(page["entries"][1]["href"]).status_code == 204
    rest = two.get(f"/files/t/d?limit=2&after={page['next']}").json()
    assert [(entry["name"], entry["type"]) for entry in rest["entries"]] == [("c", "file"), ("e", "directory")]
    assert rest["next"] is None

    assert [
        one.post(f"/files/t/d/{query}").status_code
        for query in (
            "a?action=copy&to=/t/d/c",
            "a?action=copy&to=/t/d/c&overwrite",
            "e?action=copy&to=/t/g",
            "c?action=move&to=/t/d/a",
            "c?action=move&to=/t/c",
        )
    ] == [409, 204, 409, 409, 201]
    assert two.get("/files/t/c").text == "a"
    assert [
        one.delete(f"/files/{query}").status_code
        for query in ("t", "?recursive", "t/link/?recursive", "t?recursive", "t")
    ] == [409, 409, 204, 204, 404]
    assert names(two, "/outside") == ["x"], "links are not followed"
    one.put("/files/kept/stays", data=b"x")
    assert (one.delete("/files/kept?recursive").status_code, one.head("/files/kept/stays").status_code) == (409, 200)


def test_a_search_continues_on_another_node_and_shows_only_what_can_be_listed(one, two):
    for name in ("needles/a/Needle%FF", "needles/b/c/needle 2", "needles/hay", "box/needle"):
        one.put(f"/files/{name}?parents", data=b"found").raise_for_status()
    hrefs = []
    after = ""
    for session in cycle((two, one)):
        page = session.get("/api/search", params={"q": "NEEDLE", "limit": 1, "after": after}).json()
        hrefs += [entry["href"] for entry in page["entries"]]
        if (after := page["next"]) is None:
            break
    assert hrefs == ["/files/needles", "/files/needles/a/Needle%FF", "/files/needles/b/c/needle%202"]
    assert [
        one.get(f"/api/search?{query}").status_code
        for query in (
            "q=a&path=/box",
            "q=a&path=/absent",
            "q=a&path=/needles/hay",
            "path=/",
            "q=+",
            "q=a&after=!",
            "q=%FF%00",
        )
    ] == [403, 404, 404, 400, 400, 400, 200]


def test_a_drop_box_takes_files_and_shows_none(one):
    assert [one.put("/files/box/a", data=b"x").status_code for _ in range(2)] == [201, 403]
    assert {
        one.request(method, url).status_code
        for method, url in [
            ("GET", "/files/box/"),
            ("GET", "/files/box/a"),
            ("HEAD", "/files/box/a"),
            ("GET", "/zip?dir=/box"),
            ("DELETE", "/files/box/a"),
            ("POST", "/files/box/a?action=copy&to=/a"),
        ]
    } == {403}
    assert one.get("/files/box?stat").json()["rights"] == ["write", "mkdir"]


def test_a_zip_download_lists_the_files_that_it_omits(cluster, one):
    for name in ("a:b", "A%3Fb", "..%5Cup", "d/big"):
        one.put(f"/files/z/{name}?parents", data=BIG if name == "d/big" else name)
    cluster.sftp("n1", "ln -s /z z/d/loop\nmkdir z/empty\n")
    archive = zipfile.ZipFile(io.BytesIO(one.post("/zip", data={"dir": "/", "name": ["z", "box", "gone"]}).content))
    assert {name: archive.read(name) for name in archive.namelist() if name.startswith("z/")} == {
        "z/": b"",
        "z/.._up": b"..%5Cup",
        "z/A_b": b"A%3Fb",
        "z/a_b (2)": b"a:b",
        "z/d/": b"",
        "z/empty/": b"",
        "z/d/big": BIG,
    }
    left_out = archive.read("FILES-LEFT-OUT.txt").decode().splitlines()[2:]
    assert sorted(line.partition(":")[0] for line in left_out) == ["box/", "gone", "z/d/loop"]


def test_an_unfinished_file_is_marked_and_left_out_of_a_directorys_zip(one):
    for name in ("a.csv", "b.csv.part"):
        one.put(f"/files/marks/{name}?parents", data=b"1,2")
    marks = {"a.csv": None, "b.csv.part": "temporary-name"}
    for url in ("/files/marks/", "/api/search?path=/marks&q=csv"):
        assert {entry["name"]: entry["unfinished"] for entry in one.get(url).json()["entries"]} == marks
    assert {name: one.get(f"/files/marks/{name}?stat").json()["unfinished"] for name in marks} == marks
    archive = zipfile.ZipFile(io.BytesIO(one.get("/zip?dir=/marks").content))
    assert archive.namelist() == ["a.csv", "FILES-LEFT-OUT.txt"]
    assert b"b.csv.part: it has the name of an unfinished upload" in archive.read("FILES-LEFT-OUT.txt")
    selected = zipfile.ZipFile(io.BytesIO(one.get("/zip?dir=/marks&name=b.csv.part").content))
    assert selected.namelist() == ["b.csv.part"]


def test_a_rule_deletes_only_what_the_client_has_received(cluster, one):
    cluster.run("rule", "add", "collect", "--on", "download", "--folder", "out", "--user", "demo", "--do", "delete")
    for name in ("file", "d/first", "d/second"):
        one.put(f"/files/out/{name}?parents", data=BIG[:160_000])
    for line, path, read in (
        ("GET /files/out/file", "/out/file", 1),
        ("GET /zip?dir=/out/d", "/out/d/second", 170_000),
    ):
        connection = start_request(cluster, line)
        assert status_of(connection) == 200
        with connection.makefile("rb") as body:
            assert len(body.read(read)) == read
        reset(connection)
        wait_for("the end", lambda path=path: "connection lost" in outcomes(cluster, "read_end", path))
    assert outcomes(cluster, "read_end", "/out/d/first") == ["sent in a zip archive", "connection lost"]
    assert one.get("/files/out/file", headers={"Range": "bytes=0-9"}).status_code == 206
    assert (names(one, "/out"), names(one, "/out/d")) == (["d", "file"], ["first", "second"])
    one.get("/files/out/file", headers={"Range": "bytes=10-"})
    one.get("/zip?dir=/out/d")
    wait_for("the rule", lambda: (names(one, "/out"), names(one, "/out/d")) == (["d"], []))
    wait_for(
        "the transfers",
        lambda: (
            ["failed", "ok"]
            == sorted(
                row["result"]
                for row in json.loads(cluster.run("transfer", "list", "--kind", "download", "-o", "json").stdout)[
                    "transfers"
                ]
                if row["path"] == "/out/d/first"
            )
        ),
    )


def test_a_user_restores_versions_and_deleted_files(cluster, one, two):
    for body in (BIG, b"second"):
        one.put("/files/kept/d/a?parents&mtime=5", data=body)
    (version,) = two.get("/api/versions?path=/kept/d/a").json()["versions"]
    assert two.post(f"/api/versions/{version['id']}/restore?to=/small/a").status_code == 507
    assert two.post(f"/api/versions/{version['id']}/restore").status_code == 204
    assert one.get("/files/kept/d/a").content == BIG
    one.delete("/files/kept/d?recursive")
    newest = two.get("/api/trash?limit=1").json()["items"][0]
    assert (newest["path"], newest["size"], newest["expires"] > newest["deleted"]) == ("/kept/d/a", len(BIG), True)
    assert [two.post(f"/api/trash/{newest['id']}/restore").status_code for _ in range(2)] == [201, 409]
    back = one.get("/files/kept/d/a")
    assert (back.content, back.headers["last-modified"]) == (BIG, "Thu, 01 Jan 1970 00:00:05 GMT")
    assert outcomes(cluster, "copy", "/kept/d/a")[-1] == f"ok, to restore version {newest['id']}"


def test_a_restored_file_is_not_delivered_again(cluster, one):
    cluster.run("rule", "add", "pay", "--on", "upload", "--names", "*.pay", "--do", "copy to=paid-{{name}}.txt")
    one.put("/files/kept/a.pay", data=b"100")
    wait_for("the delivery", lambda: one.head("/files/kept/paid-a.pay.txt").ok)
    one.delete("/files/kept/a.pay")
    deleted = one.get("/api/trash?limit=1").json()["items"][0]
    assert one.post(f"/api/trash/{deleted['id']}/restore").status_code == 201
    events = json.loads(cluster.run("event", "list", "--rule", "pay", "-o", "json").stdout)
    assert [event["state"] for event in events] == ["done"]
    cluster.run("rule", "remove", "pay")


def test_the_reply_says_what_inspection_has_decided(cluster, one):
    one.put("/files/kept/old.doc", data=b"a sneeze")
    one.delete("/files/kept/old.doc")
    with ThreadingTCPServer(("127.0.0.1", 0), Scanner) as server:
        server.may_answer, where = threading.Event(), f"127.0.0.1:{server.server_address[1]}"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            cluster.run("config", "set", "rules.allowed_hosts", where)
            for name, *hold in (("doc",), ("pdf", "--hold")):
                cluster.run(
                    "rule",
                    "add",
                    name,
                    "--on",
                    "inspect",
                    "--names",
                    f"*.{name}",
                    *hold,
                    "--do",
                    f"icap url=icap://{where}/scan timeout=5m",
                )
            cluster.settle()
            held = one.put("/files/a.pdf", data=b"fine", headers={"If-None-Match": "*"})
            assert (held.status_code, held.json()["pending"], "etag" in held.headers) == (202, True, False)
            assert (one.get("/files/a.pdf?stat").json()["pending"], one.head("/files/a.pdf").status_code) == (True, 404)
            server.may_answer.set()
            wait_for("the verdict", lambda: one.head("/files/a.pdf").ok)
            assert [one.put("/files/a.doc", data=body).status_code for body in (b"a sneeze", b"fine")] == [422, 201]
            infected = one.get("/api/trash?limit=1").json()["items"][0]
            assert one.post(f"/api/trash/{infected['id']}/restore").status_code == 422
            server.finish_request = lambda *_: None
            outage = one.put("/files/b.doc", data=b"fine")
            assert (outage.status_code, outage.json()["code"], outage.headers["retry-after"]) == (
                503,
                "unavailable",
                "2",
            )
        finally:
            server.may_answer.set()
            server.shutdown()


def test_responses_to_fuzzed_requests_match_the_openapi_document(cluster, one):
    one.put("/files/report.csv", data=b"a,b\n")
    statuses = fuzz(cluster)
    assert statuses[200] and statuses[201] and statuses[400], statuses


@pytest.mark.parametrize("ending", ["upload", "discard"])
def test_head_fails_only_for_the_lftp_whose_overwrite_was_cut(cluster, one, two, ending):
    def answers(agent):
        heads = [session.head(path, headers={"User-Agent": agent}) for session in (one, two)]
        return {head.headers["content-length"] if head.ok else head.status_code for head in heads}

    def unfinished():
        rows = json.loads(cluster.run("file", "unfinished", "/demo", "-o", "json").stdout)
        return [row["id"] for row in rows if row["path"].endswith(name) and row["state"] == "interrupted"]

    name = f"lftp-{ending}"
    lftp = "lftp/4.9.2"
    one.put(path := f"/files/{name}", data=b"old")
    assert answers(lftp) == {"3"}
    with start_request(cluster, f"PUT {path}", f"User-Agent: {lftp}", "Content-Length: 3") as connection:
        connection.sendall(b"n")
        wait_for("the error before the server has noticed a cut", lambda: answers(lftp) == {409})
    wait_for("the end of the upload", lambda: f"/{name}" in str(cluster.audit("--kind", "upload_failed")))
    (attempt,) = wait_for("the interrupted overwrite", unfinished)
    assert (answers(lftp), answers("curl/8")) == ({409}, {"3"})
    assert two.get(path, headers={"User-Agent": lftp}).content == b"old"

    if ending == "upload":
        two.put(path, data=b"new", headers={"User-Agent": lftp}).raise_for_status()
    else:
        cluster.run("file", "discard", str(attempt))
    assert answers(lftp) == {"3"}
