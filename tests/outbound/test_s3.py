"""The S3 client with the peculiarities and faults of services."""

from __future__ import annotations

import gzip
import os
from collections.abc import Iterator
from contextlib import closing

import pytest

from raftmft.outbound import network
from raftmft.outbound.remote import objects, s3
from raftmft.outbound.remote.base import (
    CannotResume,
    Changed,
    FileError,
    NotFound,
    Remote,
    RemoteEntry,
    RemoteError,
    Truncated,
)
from raftmft.outbound.remote.clients import connect
from tests.support.partners.directories import BucketPartner, on_minio
from tests.support.repository.proxy import CUT, Answer, FaultyProxy, s3_error

pytestmark = pytest.mark.slow


@pytest.fixture
def bucket(s3_proxy: FaultyProxy, monkeypatch: pytest.MonkeyPatch) -> BucketPartner:
    monkeypatch.setattr(network, "sleep", lambda seconds: None)
    partner = on_minio(s3_proxy.minio, s3_proxy.port)
    partner.put("a", b"content")
    return partner


@pytest.fixture
def remote(bucket: BucketPartner) -> Iterator[Remote]:
    with closing(connect(bucket.endpoint)) as opened:
        yield opened


def entry_of(remote: Remote, path: bytes = b"a") -> RemoteEntry:
    entry = remote.stat(path)
    assert entry is not None
    return entry


def test_a_listing_has_all_pages_and_no_placeholders(
    bucket: BucketPartner, remote: Remote, s3_proxy: FaultyProxy
) -> None:
    for path in ("", "empty/", "b\x01 +", "c", "d/e"):
        bucket.put(path, b"")
    s3_proxy.page_size = 2
    assert {entry.name: entry.is_directory for entry in remote.entries(b"")} == {
        b"a": False,
        b"b\x01 +": False,
        b"c": False,
        b"d": True,
        b"empty": True,
    }
    assert list(remote.entries(b"empty")) == []


def test_a_listing_that_repeats_itself_ends(remote: Remote, s3_proxy: FaultyProxy) -> None:
    s3_proxy.inject(
        Answer(
            200,
            b"<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>again"
            b"</NextContinuationToken></ListBucketResult>",
        )
    )
    for operation in (lambda: list(remote.entries(b"")), lambda: remote.stat(b"a")):
        with pytest.raises(RemoteError, match="does not end"):
            operation()


def test_unusable_keys_are_left_out_and_a_listing_without_a_token_is_truncated(
    remote: Remote, s3_proxy: FaultyProxy
) -> None:
    prefixes = "".join(f"<CommonPrefixes><Prefix>outbox/{name}/</Prefix></CommonPrefixes>" for name in ("", ".."))
    objects = "".join(f"<Contents><Key>outbox/{name}</Key><Size>1</Size></Contents>" for name in ("", ".", "a"))
    s3_proxy.inject(
        Answer(200, f"<ListBucketResult><IsTruncated>true</IsTruncated>{prefixes}{objects}</ListBucketResult>".encode())
    )
    entries: list[RemoteEntry] = []
    with pytest.raises(Truncated, match="cannot continue"):
        entries.extend(remote.entries(b""))
    assert [(entry.name, entry.is_directory, bool(entry.left_out)) for entry in entries] == [
        (b"/", True, True),
        (b"..", True, True),
        (b"/", False, True),
        (b".", False, True),
        (b"a", False, False),
    ]
    assert "begin with outbox// " in entries[0].left_out


@pytest.mark.parametrize(("range_bytes", "expected_requests"), [(7, 1), (4, 3)])
def test_only_an_object_of_several_ranges_is_listed_again_after_its_download(
    remote: Remote, s3_proxy: FaultyProxy, monkeypatch: pytest.MonkeyPatch, range_bytes: int, expected_requests: int
) -> None:
    monkeypatch.setattr(objects, "RANGE_BYTES", range_bytes)
    entry = entry_of(remote)
    s3_proxy.requests.clear()
    assert b"".join(remote.read(b"a", entry)) == b"content"
    assert len(s3_proxy.requests) == expected_requests


@pytest.mark.parametrize(("content", "has_old_etag"), [(b"CONTENT", False), (b"content and more", True)])
def test_a_missing_or_constant_etag_does_not_hide_a_change(
    bucket: BucketPartner, remote: Remote, s3_proxy: FaultyProxy, content: bytes, has_old_etag: bool
) -> None:
    entry = entry_of(remote)
    bucket.put("a", content)
    headers = {"ETag": f'"{entry.etag}"'} if has_old_etag else {}
    s3_proxy.inject(Answer(200, content, headers), path="outbox/a", times=1)
    with pytest.raises(Changed):
        list(remote.read(b"a", entry))


def test_a_cut_response_is_requested_again_and_a_wrong_one_is_refused(remote: Remote, s3_proxy: FaultyProxy) -> None:
    entry = entry_of(remote)
    s3_proxy.inject(CUT, path="outbox/a", times=1)
    assert b"".join(remote.read(b"a", entry)) == b"content" and s3_proxy.faults == 1
    s3_proxy.inject(Answer(206, b"con", {"Content-Range": "bytes 0-2/7"}), path="outbox/a", times=1)
    with pytest.raises(FileError, match="different range"):
        next(remote.read(b"a", entry))
    s3_proxy.inject(Answer(200, b"CONTENT", {"ETag": '"ignores-if-match"'}), path="outbox/a")
    with pytest.raises(Changed):
        next(remote.read(b"a", entry))


@pytest.mark.parametrize(
    "answer", [s3_error(403, "AccessDenied"), s3_error(404, "NoSuchBucket"), Answer(404), s3_error(503, "SlowDown")]
)
def test_a_refusal_or_an_outage_is_not_a_missing_file(remote: Remote, s3_proxy: FaultyProxy, answer: Answer) -> None:
    entry = entry_of(remote)
    s3_proxy.inject(answer)
    for operation in (
        lambda: remote.stat(b"a"),
        lambda: list(remote.entries(b"")),
        lambda: next(remote.read(b"a", entry)),
    ):
        with pytest.raises(RemoteError) as failure:
            operation()
        assert not isinstance(failure.value, NotFound)


@pytest.mark.parametrize("answer", [s3_error(200, "InternalError"), s3_error(200, "AccessDenied"), Answer(200, b"  ")])
def test_a_copy_that_fails_after_its_status_deletes_nothing(
    bucket: BucketPartner, remote: Remote, s3_proxy: FaultyProxy, answer: Answer
) -> None:
    s3_proxy.inject(answer, method="PUT")
    with pytest.raises(RemoteError):
        remote.move(b"a", b"done/a", entry_of(remote))
    assert bucket.files() == {"a": b"content"}


@pytest.mark.parametrize("in_parts", [False, True])
def test_an_interrupted_move_is_finished(
    bucket: BucketPartner, remote: Remote, s3_proxy: FaultyProxy, in_parts: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    bucket.put("a", content := os.urandom((5 << 20) + 1 if in_parts else 10))
    monkeypatch.setattr(s3, "MAX_COPY_BYTES", 1000)
    monkeypatch.setattr(s3, "COPY_PART_BYTES", 5 << 20)
    s3_proxy.inject(s3_error(403, "AccessDenied"), method="DELETE", times=1)
    with pytest.raises(FileError, match="allow s3:DeleteObject"):
        remote.move(b"a", b"done/a", entry_of(remote))
    remote.move(b"a", b"done/a", entry_of(remote))
    assert bucket.files() == {"done/a": content} and bucket.unfinished_uploads() == 0
    assert sum(request.method == "PUT" for request in s3_proxy.requests) == 1 + in_parts


@pytest.mark.parametrize(
    "answer",
    [
        s3_error(400, "UnheardOf", "outbox/quota kms.csv"),
        s3_error(409, "OperationAborted"),
        Answer(403, b"<html>Blocked</html>"),
        Answer(200, bytes(objects.RANGE_BYTES + 1)),
    ],
    ids=["unknown code", "conflict", "no code", "range ignored"],
)
def test_any_refusal_of_one_object_fails_only_that_file(remote: Remote, s3_proxy: FaultyProxy, answer: Answer) -> None:
    s3_proxy.inject(answer, path="outbox/a")
    with pytest.raises(FileError) as failure:
        next(remote.read(b"a", entry_of(remote)))
    assert "full" not in str(failure.value) and "encryption" not in str(failure.value)


@pytest.mark.parametrize(
    "answer", [s3_error(403, "InvalidAccessKeyId"), s3_error(400, "InvalidArgument", "kms"), Answer(403), Answer(503)]
)
def test_a_refusal_of_all_requests_concerns_the_connection(
    remote: Remote, s3_proxy: FaultyProxy, answer: Answer
) -> None:
    entry = entry_of(remote)
    s3_proxy.inject(answer)
    with pytest.raises(RemoteError) as failure:
        next(remote.read(b"a", entry))
    assert not isinstance(failure.value, FileError)


@pytest.mark.parametrize("answer", [Answer(507), s3_error(400, "XMinioAdminBucketQuotaExceeded")])
def test_a_full_bucket_concerns_the_connection(remote: Remote, s3_proxy: FaultyProxy, answer: Answer) -> None:
    s3_proxy.inject(answer, method="PUT")
    with pytest.raises(RemoteError, match="the bucket is full") as failure:
        remote.move(b"a", b"done/a", entry_of(remote))
    assert not isinstance(failure.value, FileError)


def transcode(s3_proxy: FaultyProxy, content: bytes) -> None:
    """Answers as Google does for an object with Content-Encoding: gzip."""
    answer = Answer(200, content, {"x-goog-stored-content-encoding": "gzip"})
    s3_proxy.inject(answer, path="outbox/a", when=lambda request: request.headers["Accept-Encoding"] != "gzip")


@pytest.mark.parametrize("size", [10, 2500])
def test_an_object_that_google_decompresses_is_read_decompressed(
    bucket: BucketPartner, remote: Remote, s3_proxy: FaultyProxy, size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(objects, "RANGE_BYTES", 1000)
    members = [os.urandom(size), bytes(size * size // 10)]
    bucket.put("a", b"".join(map(gzip.compress, members)))
    transcode(s3_proxy, b"".join(members))
    assert b"".join(remote.read(b"a", entry_of(remote))) == b"".join(members)
    with pytest.raises(CannotResume):
        next(remote.read(b"a", entry_of(remote), 5))


@pytest.mark.parametrize("stored", [gzip.compress(b"content")[:-1], b"content"], ids=["cut", "not gzip"])
def test_a_damaged_compressed_object_is_not_taken(
    bucket: BucketPartner, remote: Remote, s3_proxy: FaultyProxy, stored: bytes
) -> None:
    bucket.put("a", stored)
    transcode(s3_proxy, b"cont")
    with pytest.raises(FileError, match="gzip"):
        list(remote.read(b"a", entry_of(remote)))


def test_a_refused_move_names_the_rights_for_tags(remote: Remote, s3_proxy: FaultyProxy) -> None:
    s3_proxy.inject(s3_error(403, "AccessDenied"), method="PUT")
    with pytest.raises(FileError, match="s3:GetObjectTagging and s3:PutObjectTagging"):
        remote.move(b"a", b"done/a", entry_of(remote))
