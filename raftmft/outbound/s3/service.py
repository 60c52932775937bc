"""The requests to one bucket, for backup targets and connections alike: signing, checksums, retries and listings.

botocore signs the requests, and http_client.py sends them. The client of botocore is not used, because it resolves host
names itself and reads listings and errors without a size limit. It is given the keys and never searches for any.
"""

from __future__ import annotations

import base64
import hashlib
import logging
import socket
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import TypeVar
from urllib.parse import quote, urlencode

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest

from raftmft import __version__
from raftmft.outbound.network import STALL_LIMIT_S, Buffer, Pace, PermanentError, Retrier, TransientError, unpaced
from raftmft.outbound.s3 import responses
from raftmft.outbound.s3.bucket import Bucket
from raftmft.outbound.s3.credentials import Credentials, Renewing
from raftmft.outbound.s3.http_client import HttpClient, Limits, NotHttp, Response
from raftmft.text.addresses import address_text

logging.getLogger("botocore").setLevel(logging.WARNING)  # Its debug lines contain the session token.

T = TypeVar("T")
MAX_PAGES = 100_000
MAX_HIDDEN_CREDENTIALS = 4
"""An answer may repeat the credentials of its request, which may have been replaced since."""
USUAL_LIMITS = Limits(8 << 20)
SLOW_LIMITS = Limits(1 << 20, stall_s=900.0)
"""For copies and completions, during which the service sends at most a few spaces."""


class Unanswered(Exception):
    """A request that must not be repeated blindly got no answer, so it may or may not have been carried out."""


class Service:
    """A thread-safe client of a bucket. `dial` returns a new connection to it, and `retrier` makes the errors.

    `not_http` may return a better error for a server that has never answered in HTTP.

    Each body carries its signed SHA-256, which the service verifies. With Object Lock, AWS also requires Content-MD5.
    That costs three times the CPU of SHA-256, so it is added only after a refusal, unless `needs_md5` is set.
    """

    def __init__(
        self,
        bucket: Bucket,
        credentials: Credentials | Renewing,
        dial: Callable[[], socket.socket],
        retrier: Retrier,
        advice: responses.Advice,
        *,
        pace: Pace = unpaced,
        stall_limit_s: float = STALL_LIMIT_S,
        not_http: Callable[[], Exception] | None = None,
    ) -> None:
        self.needs_md5 = False
        self._retrier = retrier
        self._not_http = not_http
        self._bucket = bucket
        self._advice = advice
        self._credentials = credentials
        self._used: deque[Credentials] = deque(maxlen=MAX_HIDDEN_CREDENTIALS)
        self._http = HttpClient(bucket.host, bucket.port, dial, pace, stall_limit_s)

    def request(
        self,
        action: str,
        method: str,
        key: str,
        read: Callable[[Response], T],
        *,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: Buffer = b"",
        limits: Limits = USUAL_LIMITS,
        before_last_piece: Callable[[], None] | None = None,
    ) -> T:
        """Sends a request about an object, or about the bucket if `key` is empty, and returns `read(response)`.

        `read` also gets refusals. The request is repeated after temporary failures, and if `read` raises
        TransientError. With `before_last_piece` (see HttpClient), one without an answer raises Unanswered instead.
        Also raises ResponseTooLarge, and the retrier's errors, in which `action` is like "read config".
        """
        with_md5 = self.needs_md5
        may_be_done = False
        encryption = _encryption_headers(self._bucket, method, query or {})

        def last_chance() -> None:
            nonlocal may_be_done
            if before_last_piece:
                before_last_piece()
                may_be_done = True

        def send(has_md5: bool) -> Response:
            response = send_with(keys := self._keys(), has_md5)
            if responses.refuses_credentials(response, method) and (renewed := self._keys(refused=keys)) != keys:
                response = send_with(renewed, has_md5)
            return response

        def send_with(keys: Credentials, has_md5: bool) -> Response:
            nonlocal may_be_done
            may_be_done = False
            all_headers = {**(headers or {}), **encryption, **_headers_of(body, method, has_md5)}
            try:
                response = self._send(keys, method, key, query or {}, all_headers, body, limits, last_chance)
            except TransientError as error:
                if may_be_done:
                    raise Unanswered(error) from None
                if isinstance(error, NotHttp) and self._not_http and not self._retrier.has_answered:
                    raise self._not_http() from None
                raise
            self._retrier.has_answered = True
            return response

        def attempt() -> T:
            nonlocal with_md5
            # Every repetition has Content-MD5, because a refusal can also arrive as a reset connection.
            had_md5 = with_md5
            with_md5 = True
            response = send(had_md5)
            if response.status == 400 and method == "PUT" and not had_md5:
                response = send(True)
                self.needs_md5 = response.status == 200
            if response.status == 200 and limits is SLOW_LIMITS and not responses.is_result(response):
                response = Response(400 if responses.code_of(response) else 500, response.headers, response.body)
            if response.status >= 300 and isinstance(failure := self.error_of(response, method), TransientError):
                raise failure
            return read(response)

        return self._retrier.run(action, attempt)

    def pages(
        self,
        action: str,
        prefix: str,
        refusal: Callable[[Response], Exception],
        *,
        needs_sizes: bool = True,
        max_pages: int = MAX_PAGES,
        incomplete: Callable[[str, str], Exception] | None = None,
        **options: str,
    ) -> Iterator[responses.Page]:
        """Yields the listing of the keys that begin with `prefix`. Raises `refusal(response)`, or as `request` does.

        Any page may be empty, such as one that covers only deleted versions. `options` are added to the query.
        With `incomplete`, a page that cannot be continued is yielded before `incomplete(cause, advice)` is raised.
        """
        query = {"list-type": "2", "prefix": prefix} | {name.replace("_", "-"): options[name] for name in options}
        seen_tokens: set[int] = set()

        def problem_of(page: responses.Page) -> tuple[str, str] | None:
            if page.is_truncated and not page.token:
                return "the service cannot continue a listing", "use one that supports ListObjectsV2"
            if hash(page.token) in seen_tokens or (page.token and len(seen_tokens) >= max_pages):
                return "the listing does not end", "check the service and any proxy in front of it"
            return None

        def read(response: Response) -> responses.Page:
            if response.status != 200:
                raise refusal(response)
            page = responses.page_of(response.body, needs_sizes=needs_sizes)
            if not incomplete and (problem := problem_of(page)):
                raise PermanentError("; ".join(problem))
            if not all(key.startswith(prefix) for key in [*page.prefixes, *(listed.key for listed in page.objects)]):
                raise PermanentError(f"the service lists objects outside the prefix; check {self._advice.addressing}")
            return page

        while True:
            yield (page := self.request(action, "GET", "", read, query=query))
            if incomplete and (problem := problem_of(page)):
                raise incomplete(*problem)
            if not page.token:
                return
            seen_tokens.add(hash(page.token))
            query["continuation-token"] = page.token

    def error_of(self, response: Response, method: str) -> Exception:
        """Returns the TransientError or PermanentError for a failed request. Its text contains no secret."""
        secrets = [secret for one in self._used.copy() for secret in (one.token, one.secret_key, one.access_key)]
        return responses.error_of(response, method, self._bucket, secrets, self._advice)

    def close(self) -> None:
        """Closes the connections."""
        self._http.close()

    def _keys(self, refused: Credentials | None = None) -> Credentials:
        keys = self._credentials if isinstance(self._credentials, Credentials) else self._credentials.get(refused)
        if keys not in self._used.copy():
            self._used.append(keys)
        return keys

    def _send(
        self,
        keys: Credentials,
        method: str,
        key: str,
        query: Mapping[str, str],
        headers: Mapping[str, str],
        body: Buffer,
        limits: Limits,
        before_last_piece: Callable[[], None],
    ) -> Response:
        bucket = self._bucket
        path = f"/{key}" if bucket.is_virtual else f"/{bucket.name}/{key}" if key else f"/{bucket.name}"
        target = quote(path, errors="surrogateescape")
        if query:
            target += "?" + urlencode(query, quote_via=quote, errors="surrogateescape")
        host = address_text(bucket.host, bucket.port).removesuffix(":443" if bucket.is_tls else ":80")
        request = AWSRequest(
            method, f"{'https' if bucket.is_tls else 'http'}://{host}{target}", {"Host": host, **headers}, body or b""
        )
        S3SigV4Auth(keys, "s3", bucket.region).add_auth(request)
        # Proxies may change these two, so they are not signed.
        signed = {
            **dict(request.headers.items()),
            "User-Agent": f"raftmft/{__version__}",
            "Accept-Encoding": "identity",
        }
        return self._http.request(method, target, signed, body, limits, before_last_piece)


def _encryption_headers(bucket: Bucket, method: str, query: Mapping[str, str]) -> dict[str, str]:
    """Only PutObject, CopyObject and CreateMultipartUpload take these. S3 refuses them for parts, GET and HEAD."""
    creates_object = (method == "PUT" and "uploadId" not in query) or (method == "POST" and "uploads" in query)
    headers = {
        "x-amz-server-side-encryption": bucket.sse,
        "x-amz-server-side-encryption-aws-kms-key-id": bucket.sse_kms_key_id,
    }
    return {name: value for name, value in headers.items() if value and creates_object}


def _headers_of(body: Buffer, method: str, has_md5: bool) -> dict[str, str]:
    headers = {"Content-Length": str(len(body))} if method in ("PUT", "POST") else {}
    if body and has_md5:
        headers["Content-MD5"] = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
    return headers
