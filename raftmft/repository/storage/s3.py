"""Stores objects in an S3-compatible bucket.

botocore signs the requests, and http_client.py sends them. The client of botocore is not used, because it resolves host
names itself and reads listings and errors without a size limit. It is given the keys and never searches for any.

Each upload carries the signed SHA-256 of its body, which the service verifies. With Object Lock, AWS also requires
Content-MD5. That costs three times the CPU of SHA-256, so it is added only after the service has refused an upload.
"""

from __future__ import annotations

import base64
import hashlib
import logging
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from urllib.parse import quote, urlencode

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest

from raftmft import __version__
from raftmft.outbound import tls
from raftmft.repository.storage import base, s3_responses
from raftmft.repository.storage.base import Buffer, Pace, Resolve
from raftmft.repository.storage.http_client import HttpClient, Response, ResponseTooLarge
from raftmft.repository.storage.network import PermanentError, Retrier, TransientError
from raftmft.repository.storage.urls import Bucket
from raftmft.text.addresses import address_text

MAX_PAGE_BYTES = 8 << 20
MAX_PAGES = 100_000
_CONTENT_RANGE = re.compile(r"bytes ([0-9]{1,18})-[0-9]+/([0-9]{1,18}|\*)")

logging.getLogger("botocore").setLevel(logging.WARNING)  # Its debug lines contain the session token.


@dataclass(frozen=True, slots=True)
class Credentials:
    """The keys of a bucket, under the names that botocore reads."""

    access_key: str = field(repr=False)
    secret_key: str = field(repr=False)
    token: str = field(default="", repr=False)


class S3Storage:
    """A Storage below a prefix of a bucket. `url` names it in errors. Without `ca`, the system's CAs are trusted."""

    def __init__(self, url: str, bucket: Bucket, credentials: Credentials, *, ca: str | None = None,
                 resolve: Resolve | None = None, pace: Pace = base.unpaced) -> None:
        self._url = url
        self._bucket = bucket
        self._secrets = (credentials.token, credentials.secret_key, credentials.access_key)
        self._signer = S3SigV4Auth(credentials, "s3", bucket.region)
        self._http = HttpClient(bucket.host, bucket.port, tls.client_context(ca) if bucket.is_tls else None, resolve,
                                pace)
        self._retrier = Retrier(url)
        self._needs_md5 = False

    def __str__(self) -> str:
        return self._url

    def put(self, name: str, data: Buffer) -> None:
        """Uploads an object with one request."""
        key, body = self._key(name), memoryview(data).cast("B")
        with_md5 = self._needs_md5

        def attempt() -> None:
            nonlocal with_md5
            # Every repetition has Content-MD5, because a refusal can also arrive as a reset connection.
            had_md5, with_md5 = with_md5, True
            response = self._upload(key, body, had_md5)
            if response.status == 400 and not had_md5:
                response = self._upload(key, body, True)
                self._needs_md5 = response.status == 200
            if response.status >= 300:
                raise self._error(response, "PUT")
            if "ETag" not in response.headers:
                raise PermanentError(s3_responses.NOT_S3)

        self._retrier.run(f"write {name}", attempt)

    def get(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        """Downloads an object or a range of it."""
        return self._retrier.run(f"read {name}", partial(self._download, name, offset, length))

    def list(self, prefix: str) -> Iterator[tuple[str, int]]:
        """Yields the objects below a prefix, page by page. The folder markers that consoles create are omitted."""
        query = {"list-type": "2", "prefix": self._bucket.prefix + base.checked_prefix(self, prefix)}
        seen_tokens: set[int] = set()

        def next_page() -> s3_responses.Page:
            response = self._request("GET", "", query=query)
            if response.status != 200:
                raise self._error(response, "GET")
            page = s3_responses.page_of(response.body)
            if hash(page.token) in seen_tokens or len(seen_tokens) >= MAX_PAGES:
                raise PermanentError("the listing does not end; check the service and any proxy in front of it")
            if not all(key.startswith(query["prefix"]) for key, _ in page.objects):
                raise PermanentError("the service lists objects outside the prefix; check --s3-addressing")
            return page

        while True:
            page = self._retrier.run(f"list {prefix or 'the bucket'}", next_page)
            yield from ((key.removeprefix(self._bucket.prefix), size) for key, size in page.objects
                        if not key.endswith("/"))
            if not page.token:
                return
            seen_tokens.add(hash(page.token))
            query["continuation-token"] = page.token

    def delete(self, name: str) -> None:
        """Deletes an object. A bucket with versioning keeps its versions."""
        def attempt() -> None:
            response = self._request("DELETE", self._key(name))
            if response.status >= 300 and s3_responses.code_of(response) != "NoSuchKey":
                raise self._error(response, "DELETE")

        self._retrier.run(f"delete {name}", attempt)

    def close(self) -> None:
        """Closes the connections."""
        self._http.close()

    def _key(self, name: str) -> str:
        return self._bucket.prefix + base.checked_name(self, name)

    def _error(self, response: Response, method: str) -> Exception:
        return s3_responses.error_of(response, method, self._bucket, self._secrets)

    def _upload(self, key: str, body: Buffer, with_md5: bool) -> Response:
        headers = {"Content-Length": str(len(body)), "Content-Type": "application/octet-stream"}
        if with_md5:
            headers["Content-MD5"] = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
        return self._request("PUT", key, headers=headers, body=body)

    def _download(self, name: str, offset: int, length: int | None) -> bytes:
        last = "" if length is None else offset + max(length, 1) - 1  # HTTP has no empty range
        headers = {"Range": f"bytes={offset}-{last}"} if offset or length is not None else {}
        try:
            response = self._send("GET", self._key(name), {}, headers, b"", base.MAX_OBJECT_BYTES)
        except ResponseTooLarge:
            raise base.too_large(self, name) from None
        if response.status == 200:  # a server may ignore the range
            return response.body[offset:None if length is None else offset + length]
        if response.status == 206:
            return _checked_range(response, offset, length)
        if response.status == 416:  # the range starts after the end
            return b""
        if response.status == 404 and s3_responses.code_of(response) == "NoSuchKey":
            raise base.missing(self, name)
        raise self._error(response, "GET")

    def _request(self, method: str, key: str, *, query: dict[str, str] | None = None,
                 headers: dict[str, str] | None = None, body: Buffer = b"") -> Response:
        try:
            return self._send(method, key, query or {}, headers or {}, body, MAX_PAGE_BYTES)
        except ResponseTooLarge:
            raise PermanentError(s3_responses.NOT_S3) from None

    def _send(self, method: str, key: str, query: dict[str, str], headers: dict[str, str], body: Buffer,
              max_bytes: int) -> Response:
        bucket = self._bucket
        path = f"/{key}" if bucket.is_virtual else f"/{bucket.name}/{key}".removesuffix("/")
        target = quote(path) + (f"?{urlencode(query, quote_via=quote)}" if query else "")
        host = address_text(bucket.host, bucket.port).removesuffix(":443" if bucket.is_tls else ":80")
        request = AWSRequest(method, f"{'https' if bucket.is_tls else 'http'}://{host}{target}",
                             {"Host": host, **headers}, body or b"")
        self._signer.add_auth(request)
        # Proxies may change these two, so they are not signed.
        signed = {**dict(request.headers.items()), "User-Agent": f"raftmft/{__version__}",
                  "Accept-Encoding": "identity"}
        response = self._http.request(method, target, signed, body, max_bytes)
        self._retrier.has_answered = True
        return response


def _checked_range(response: Response, offset: int, length: int | None) -> bytes:
    """Returns the body of a partial response. A wrong or short range must not look like a damaged object."""
    match = _CONTENT_RANGE.fullmatch(response.headers.get("Content-Range", ""))
    if not match or int(match[1]) != offset:
        raise TransientError("the service sent a different range than was requested")
    body = response.body[:length]
    if match[2] != "*" and len(body) != length and offset + len(body) != int(match[2]):
        raise TransientError("the service sent only a part of the requested range")
    return body
