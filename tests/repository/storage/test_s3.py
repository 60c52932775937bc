"""The S3 backend against MinIO, directly and through a proxy that injects faults."""

from __future__ import annotations

import json
import random
import re
import ssl
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import urlencode

import botocore.auth
import pytest
import trustme

from raftmft.outbound import network
from raftmft.outbound.buckets.credentials import Credentials
from raftmft.outbound.buckets.s3 import S3Service
from raftmft.outbound.dialer import DialRoute
from raftmft.repository.storage import base
from raftmft.repository.storage.base import Storage
from raftmft.repository.storage.bucket import BucketStorage
from raftmft.repository.storage.locations import StorageLocation, open_storage
from tests.support.repository import proxy
from tests.support.repository.proxy import Answer, FaultyProxy, s3_error
from tests.support.repository.refusals import failure, failures
from tests.support.repository.servers import ACCESS_KEY, HOST, KMS_KEY, SECRET_KEY, Minio

pytestmark = [pytest.mark.slow, pytest.mark.contract(11)]
DATA = random.Random(1).randbytes(700_000)
KEYS = {"access_key": ACCESS_KEY, "secret_key": SECRET_KEY}
Open = Callable[[StorageLocation], Storage]


@pytest.fixture(autouse=True)
def delays(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The pauses between attempts, which take no time."""
    recorded: list[float] = []
    monkeypatch.setattr(network, "sleep", recorded.append)
    return recorded


@pytest.fixture
def opened() -> Iterator[Open]:
    with ExitStack() as stack:
        yield lambda location: stack.enter_context(
            closing(open_storage(location, resolve=lambda *_: DialRoute([HOST])))
        )


@pytest.fixture
def storage(s3_proxy: FaultyProxy, opened: Open) -> Storage:
    """Has the object `config`."""
    storage = opened(s3_proxy.target().location)
    storage.put("config", DATA)
    s3_proxy.requests.clear()
    return storage


@pytest.mark.parametrize("fault", [proxy.SLOW_DOWN, Answer(502), proxy.CUT, proxy.LOSE_RESPONSE])
def test_transient_faults_are_retried(s3_proxy: FaultyProxy, storage: Storage, fault: proxy.Fault) -> None:
    for method, path in (("PUT", ""), ("GET", "/pack"), ("GET", "list-type"), ("DELETE", "")):
        s3_proxy.inject(fault, method=method, path=path, times=2)
    storage.put("pack", DATA)
    assert storage.get("pack") == DATA
    storage.delete("config")
    assert list(storage.list("")) == [("pack", len(DATA))]
    assert s3_proxy.faults == 8


def test_retries_back_off_follow_retry_after_and_end(
    s3_proxy: FaultyProxy, storage: Storage, delays: list[float]
) -> None:
    for seconds in ("7", "86400"):
        s3_proxy.inject(s3_error(503, "SlowDown", headers={"Retry-After": seconds}), times=1)
    s3_proxy.inject(s3_error(503, "SlowDown"))
    assert "(6 attempts): the service answers 503 SlowDown" in failure(storage, lambda: storage.get("config"))
    assert delays == pytest.approx([7, network.MAX_DELAY_S, 1, 2, 4], rel=0.25)


@pytest.mark.parametrize("fault", [proxy.STALL, proxy.TRICKLE])
def test_a_stalled_or_trickling_response_times_out(
    s3_proxy: FaultyProxy, opened: Open, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    location = s3_proxy.target().location
    opened(location).put("config", DATA)
    monkeypatch.setattr(network, "MAX_ATTEMPTS", 1)
    s3_proxy.inject(fault)
    with closing(
        BucketStorage(
            S3Service,
            location.url,
            location.bucket(),
            Credentials(ACCESS_KEY, SECRET_KEY),
            stall_limit_s=5 * proxy.TRICKLE_EVERY_S,
        )
    ) as storage:
        assert "does not answer, or is too slow" in failure(storage, lambda: storage.get("config"))


def test_a_listing_in_pages_is_complete_or_fails(s3_proxy: FaultyProxy, storage: Storage) -> None:
    names = [f"packs/{number}" for number in range(7)]
    for name in names:
        storage.put(name, b"x")
    s3_proxy.page_size = 2
    s3_proxy.inject(proxy.CUT, path="continuation-token", after=1, times=1)
    assert [name for name, _ in storage.list("packs/")] == names
    assert s3_proxy.faults == 1
    s3_proxy.inject(proxy.SLOW_DOWN, path="continuation-token")
    assert "cannot list packs/" in failure(storage, lambda: list(storage.list("packs/")))


def listing(content: str) -> Answer:
    return Answer(200, f"<ListBucketResult>{content}</ListBucketResult>".encode())


def test_wrong_answers_are_rejected(s3_proxy: FaultyProxy, storage: Storage) -> None:
    def listed() -> object:
        return list(storage.list(""))

    more = "<IsTruncated>true</IsTruncated>"
    last = "<IsTruncated>false</IsTruncated>"
    elsewhere = {"Location": f"http://{s3_proxy.minio.address}/"}
    cases: list[tuple[Answer, Callable[[], object], str]] = [
        (Answer(200, b"<html/>"), listed, "not from an S3 service"),
        (Answer(200, b"<html/>"), lambda: storage.put("pack", b"x"), "not from an S3 service"),
        (Answer(404, b"Not Found"), lambda: storage.get("config"), "not from an S3 service"),
        (listing(""), listed, "incomplete or malformed"),
        (listing(more), listed, "cannot continue a listing"),
        (listing(f"{more}<NextContinuationToken>a</NextContinuationToken>"), listed, "does not end"),
        (listing(f"{last}<Contents><Key>other</Key><Size>1</Size></Contents>"), listed, "outside the prefix"),
        (Answer(200, b'<!DOCTYPE a [<!ENTITY b "c">]>' + listing(last).body), listed, "malformed"),
        (Answer(206, b"ab", {"Content-Range": "bytes 0-1/9"}), lambda: storage.get("config", 1, 2), "different range"),
        (Answer(206, b"ab", {"Content-Range": "bytes 1-2/9"}), lambda: storage.get("config", 1, 5), "only a part"),
        (Answer(307, b"", elsewhere), lambda: storage.get("config"), "never followed"),
        (Answer(301, b"", {"x-amz-bucket-region": "eu-west-1"}), listed, "in the region eu-west-1"),
        (s3_error(403, "InvalidObjectState"), lambda: storage.get("config"), "archive storage class"),
        (s3_error(400, "Odd", f"{ACCESS_KEY}\n{SECRET_KEY}"), listed, "400 Odd (***\\u000a***)"),
        (proxy.FULL, lambda: storage.put("pack", b"x"), "the bucket is full"),
    ]
    for answer, operation, expected in cases:
        s3_proxy.heal()
        s3_proxy.inject(answer)
        assert expected in failure(storage, operation)


def test_archived_and_refused_objects_differ_from_other_failures(s3_proxy: FaultyProxy, storage: Storage) -> None:
    s3_proxy.inject(
        listing(
            "<IsTruncated>false</IsTruncated>"
            + "".join(
                f"<Contents><Key>{storage._bucket.prefix}{name}</Key><Size>1</Size><StorageClass>{name}</StorageClass>"
                "</Contents>"
                for name in ("STANDARD", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE")
            )
        )
    )
    assert len(list(storage.list(""))) == 4 and storage.doubtful == {"GLACIER", "DEEP_ARCHIVE"}
    for status, code, is_of_object in (
        (403, "InvalidObjectState", True),
        (403, "AccessDenied", True),
        (400, "KMS.DisabledException", True),
        (400, "KMS.ThrottlingException", False),
        (403, "InvalidAccessKeyId", False),
        (400, "ExpiredToken", False),
    ):
        s3_proxy.heal()
        s3_proxy.inject(s3_error(status, code))
        with pytest.raises(base.StorageError) as caught:
            storage.get("pack")
        assert (caught.type is base.ObjectUnreadable) == is_of_object, code


def test_wrong_settings_are_named(
    minio: Minio, opened: Open, monkeypatch: pytest.MonkeyPatch, delays: list[float]
) -> None:
    good = minio.target().location
    for location, expected in (
        (replace(good, secrets=KEYS | {"access_key": "other"}), "does not know the access key"),
        (replace(good, secrets=KEYS | {"secret_key": "other"}), "secret key does not match"),
        (replace(good, secrets=KEYS | {"session_token": "other"}), "session token is invalid"),
        (replace(good, url=f"http://{minio.address}/absent"), "the bucket absent does not exist"),
    ):
        assert all(expected in text for text in failures(opened(location)))
    storage = opened(replace(good, url=good.url.replace("http:", "https:")))
    assert "does not use TLS" in failure(storage, lambda: storage.get("config"))
    storage = opened(replace(good, url=re.sub(r"//.*?:(\d+)/(.*?)/", r"//\2.s3.test:\1/", good.url)))
    assert "host name seems to contain the bucket" in failure(storage, lambda: list(storage.list("")))
    monkeypatch.setattr(botocore.auth, "get_current_datetime", lambda: datetime.now(UTC) - timedelta(hours=1))
    assert all("the clocks of this host and of the service differ" in text for text in failures(opened(good)))
    assert not delays


def test_an_unreachable_service_is_reported_after_retries(minio: Minio, opened: Open) -> None:
    with FaultyProxy(minio) as gone:
        storage = opened(gone.target().location)
    assert f"(2 attempts): {HOST}:{gone.port}: Connection refused" in failure(storage, lambda: storage.get("config"))


def test_a_bucket_over_its_quota_is_reported_as_full(minio: Minio, opened: Open) -> None:
    location = minio.target().location
    assert (
        minio.request(
            "PUT",
            f"/minio/admin/v3/set-bucket-quota?bucket={location.bucket().name}",
            b'{"quota": 1000, "size": 1000, "quotatype": "hard"}',
        )[0]
        == 200
    )
    storage = opened(location)
    assert "the bucket is full" in failure(storage, lambda: storage.put("pack", bytes(16 << 20)))
    assert list(storage.list("")) == []


def test_uploads_work_in_a_bucket_with_object_lock(s3_proxy: FaultyProxy, opened: Open) -> None:
    """MinIO accepts an upload without Content-MD5, so the proxy refuses it as AWS does."""
    location = s3_proxy.target(locked=True).location
    opened(location).put("config", b"x")
    s3_proxy.inject(s3_error(400, "InvalidRequest"), method="PUT", when=lambda sent: "Content-MD5" not in sent.headers)
    storage = opened(location)
    for name in ("one", "two"):
        storage.put(name, DATA)
        assert storage.get(name) == DATA
    assert s3_proxy.faults == 1
    unversioned = opened(s3_proxy.target().location)
    unversioned.put("config", b"x")
    assert storage.keeps_versions and not unversioned.keeps_versions
    minio = s3_proxy.minio
    bucket = location.bucket().name
    for name in ("config", "two"):
        assert b"COMPLIANCE" in minio.request("GET", f"/{bucket}/backups/{name}?retention=")[1]


def test_the_documented_policy_suffices_with_a_session_token(minio: Minio, opened: Open) -> None:
    location = minio.target().location
    page = (Path(__file__).parents[3] / "docs/reference/recovery.md").read_text()
    policy = re.findall(r"```json\n(.*?)```", page, re.DOTALL)[0]
    policy = policy.replace("example-backups", location.bucket().name).replace("/files/", "/backups/")

    def restricted(policy: str, **options: str) -> Storage:
        form = {"Action": "AssumeRole", "Version": "2011-06-15", "Policy": json.dumps(json.loads(policy))}
        _, body = minio.request(
            "POST", "/", urlencode(form).encode(), {"Content-Type": "application/x-www-form-urlencoded"}, "sts"
        )
        tags = {"access_key": "AccessKeyId", "secret_key": "SecretAccessKey", "session_token": "SessionToken"}
        secrets = {name: re.findall(f"<{tag}>(.*?)<", body.decode())[0] for name, tag in tags.items()}
        return opened(replace(location, options=options, secrets=secrets))

    append_only = restricted(policy.replace(', "s3:DeleteObject"', ""))
    append_only.put("config", b"x")
    assert (append_only.get("config"), list(append_only.list(""))) == (b"x", [("config", 1)])
    assert "allow s3:DeleteObject" in failure(append_only, lambda: append_only.delete("config"))
    restricted(policy).delete("config")
    assert list(append_only.list("")) == []

    only_kms = json.loads(policy)
    only_kms["Statement"].append(
        {
            "Effect": "Deny",
            "Action": ["s3:PutObject"],
            "Resource": ["arn:aws:s3:::*"],
            "Condition": {"StringNotEquals": {"s3:x-amz-server-side-encryption": "aws:kms"}},
        }
    )
    plain = restricted(json.dumps(only_kms))
    assert "give --s3-sse if" in failure(plain, lambda: plain.put("config", b"x"))
    encrypting = restricted(json.dumps(only_kms), sse="aws:kms", sse_kms_key_id=KMS_KEY)
    encrypting.put("config", DATA)
    assert (encrypting.get("config", 5, 9), list(plain.list(""))) == (DATA[5:14], [("config", len(DATA))])


def test_tls_works_with_virtual_host_addressing_and_an_unusual_prefix(
    minio: Minio, opened: Open, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = trustme.CA()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    bucket = minio.bucket()
    authority.issue_cert(f"{bucket}.s3.test").configure_cert(context)
    with FaultyProxy(minio, context) as front, FaultyProxy(minio) as bypassed:
        monkeypatch.setenv("HTTPS_PROXY", f"http://{HOST}:{bypassed.port}")
        options = {
            "endpoint": f"https://s3.test:{front.port}",
            "addressing": "virtual",
            "ca": authority.cert_pem.bytes().decode(),
        }
        location = StorageLocation(f"s3://{bucket}/Zürich a+b=c&d%~", options, KEYS)
        storage = opened(location)
        front.inject(proxy.CUT, times=1)
        storage.put("packs/1", DATA)
        storage.put("packs/2", DATA)
        assert storage.get("packs/1", 5) == DATA[5:]
        assert list(storage.list("")) == [("packs/1", len(DATA)), ("packs/2", len(DATA))]
        assert {sent.headers["Host"] for sent in front.requests} == {f"{bucket}.s3.test:{front.port}"}
        for wrong in ({"ca": trustme.CA().cert_pem.bytes().decode()}, {"addressing": "path"}):
            untrusting = opened(replace(location, options=options | wrong))
            assert all("is not trusted" in text for text in failures(untrusting))
