"""Stores objects in an S3-compatible bucket.

Each upload carries the signed SHA-256 of its body, which the service verifies. With Object Lock, AWS also requires
Content-MD5. That costs three times the CPU of SHA-256, so it is added only after the service has refused an upload.
"""

from __future__ import annotations

import base64
import hashlib
import socket
import ssl
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from raftmft.outbound import network, tls
from raftmft.outbound.network import Buffer, Pace, PermanentError, Resolve, Retrier, TransientError
from raftmft.outbound.s3 import responses
from raftmft.outbound.s3.bucket import Bucket
from raftmft.outbound.s3.http_client import Limits, Response, ResponseTooLarge
from raftmft.outbound.s3.service import Credentials, Service
from raftmft.repository.storage import base
from raftmft.text.addresses import address_text

MAX_PAGE_BYTES = 8 << 20
MAX_PAGES = 100_000
_ADVICE = responses.Advice(
    settings="location", bucket_is_full="raise its quota, or remove old snapshots with raftmft backup prune",
    bucket_in_host="give s3://BUCKET/PREFIX with --s3-endpoint", wrong_region="give that with --s3-region",
    instead_of_deleting=", or make the target append-only")


class S3Storage:
    """A Storage below a prefix of a bucket. `url` names it in errors. Without `ca`, the system's CAs are trusted."""

    def __init__(self, url: str, bucket: Bucket, credentials: Credentials, *, ca: str | None = None,
                 resolve: Resolve | None = None, pace: Pace = network.unpaced) -> None:
        self._url = url
        self._bucket = bucket
        context = tls.client_context(ca) if bucket.is_tls else None
        self._service = Service(bucket, credentials, partial(_dial, bucket, context, resolve), _ADVICE, pace)
        self._retrier = Retrier(url, base.StorageError)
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
                raise PermanentError(responses.NOT_S3)

        self._retrier.run(f"write {name}", attempt)

    def get(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        """Downloads an object or a range of it."""
        return self._retrier.run(f"read {name}", partial(self._download, name, offset, length))

    def list(self, prefix: str) -> Iterator[tuple[str, int]]:
        """Yields the objects below a prefix, page by page. The folder markers that consoles create are omitted."""
        query = {"list-type": "2", "prefix": self._bucket.prefix + base.checked_prefix(self, prefix)}
        seen_tokens: set[int] = set()

        def next_page() -> responses.Page:
            response = self._request("GET", "", query=query)
            if response.status != 200:
                raise self._error(response, "GET")
            page = responses.page_of(response.body)
            if hash(page.token) in seen_tokens or len(seen_tokens) >= MAX_PAGES:
                raise PermanentError("the listing does not end; check the service and any proxy in front of it")
            if not all(listed.key.startswith(query["prefix"]) for listed in page.objects):
                raise PermanentError("the service lists objects outside the prefix; check --s3-addressing")
            return page

        while True:
            page = self._retrier.run(f"list {prefix or 'the bucket'}", next_page)
            yield from ((listed.key.removeprefix(self._bucket.prefix), listed.size) for listed in page.objects
                        if not listed.key.endswith("/"))
            if not page.token:
                return
            seen_tokens.add(hash(page.token))
            query["continuation-token"] = page.token

    def delete(self, name: str) -> None:
        """Deletes an object. A bucket with versioning keeps its versions."""
        def attempt() -> None:
            response = self._request("DELETE", self._key(name))
            if response.status >= 300 and responses.code_of(response) != "NoSuchKey":
                raise self._error(response, "DELETE")

        self._retrier.run(f"delete {name}", attempt)

    def close(self) -> None:
        """Closes the connections."""
        self._service.close()

    def _key(self, name: str) -> str:
        return self._bucket.prefix + base.checked_name(self, name)

    def _error(self, response: Response, method: str) -> Exception:
        return self._service.error_of(response, method)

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
        if response.status == 404 and responses.code_of(response) == "NoSuchKey":
            raise base.missing(self, name)
        raise self._error(response, "GET")

    def _request(self, method: str, key: str, *, query: dict[str, str] | None = None,
                 headers: dict[str, str] | None = None, body: Buffer = b"") -> Response:
        try:
            return self._send(method, key, query or {}, headers or {}, body, MAX_PAGE_BYTES)
        except ResponseTooLarge:
            raise PermanentError(responses.NOT_S3) from None

    def _send(self, method: str, key: str, query: dict[str, str], headers: dict[str, str], body: Buffer,
              max_bytes: int) -> Response:
        response = self._service.send(method, key, query, headers, body, Limits(max_bytes))
        self._retrier.has_answered = True
        return response


def _dial(bucket: Bucket, context: ssl.SSLContext | None, resolve: Resolve | None) -> socket.socket:
    *others, last = network.addresses_of(bucket.host, bucket.port, resolve)
    try:
        for address in others:
            with suppress(OSError):
                return _dial_address(bucket, context, address)
        return _dial_address(bucket, context, last)
    except ssl.SSLCertVerificationError as error:
        raise PermanentError(f"the certificate of {address_text(bucket.host, bucket.port)} is not trusted "
                             f"({error.verify_message.rstrip('.')}); check the host name, or give --s3-ca-file"
                             ) from None


def _dial_address(bucket: Bucket, context: ssl.SSLContext | None, address: str) -> socket.socket:
    sock = network.connect(address, bucket.port)
    if context is None:
        return sock
    try:
        return context.wrap_socket(sock, server_hostname=bucket.host)
    except ssl.SSLError as error:
        if error.reason in tls.NOT_TLS_REASONS:
            raise PermanentError(f"{address_text(bucket.host, bucket.port)} does not use TLS; check the port, or "
                                 "write http://") from None
        raise


def _checked_range(response: Response, offset: int, length: int | None) -> bytes:
    """Returns the body of a partial response. A wrong or short range must not look like a damaged object."""
    start, total = responses.range_of(response) or (None, None)
    if start != offset:
        raise TransientError("the service sent a different range than was requested")
    body = response.body[:length]
    if total is not None and len(body) != length and offset + len(body) != total:
        raise TransientError("the service sent only a part of the requested range")
    return body
