"""The requests about objects that pulls and pushes share. Methods raise RemoteError (outbound/remote/base.py).

A conditional header is always sent. If the service answers that it is not implemented, the request is repeated without
it, so callers also check the condition themselves beforehand.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from xml.sax.saxutils import escape

from raftmft.child import link
from raftmft.outbound.network import PIECE_BYTES, Buffer, Retrier, TransientError
from raftmft.outbound.remote import checks, dialing
from raftmft.outbound.remote.base import CannotResume, FileError, OnPassed, RemoteError, Step
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.s3 import responses
from raftmft.outbound.s3.bucket import DEFAULT_REGION, Bucket
from raftmft.outbound.s3.credentials import QUESTION, Credentials, Renewing
from raftmft.outbound.s3.http_client import Limits, Response, ResponseTooLarge
from raftmft.outbound.s3.responses import Part
from raftmft.outbound.s3.service import SLOW_LIMITS, USUAL_LIMITS, Service, Unanswered

RANGE_BYTES = 8 << 20
MAX_PARTS = 10_000
MAX_PAGES = 10_000
MAX_PAGES_OF_PARTS = 100
IF_ABSENT = {"If-None-Match": "*"}
_CONDITIONS = {"If-Match", "If-None-Match"}
_REFUSALS_OF_OBJECTS = (
    "AccessDenied",
    "InvalidObjectState",
    "InvalidRequest",
    "InvalidArgument",
    "KeyTooLongError",
    "XMinioInvalidObjectName",
    "XMinioInvalidResourceName",
    "MethodNotAllowed",
)
_ADVICE = responses.Advice(
    settings="connection",
    bucket_is_full="ask its owner to raise the quota",
    bucket_in_host="give the endpoint without it",
    wrong_region="set that as the region",
)


class NoAnswer(RemoteError):
    """A request that must not be repeated blindly got no answer, so it may or may not have been carried out."""


class Objects:
    """The objects of an endpoint's bucket. Keys are whole keys, which `key_of` makes."""

    def __init__(self, endpoint: Endpoint, on_passed: OnPassed) -> None:
        self.step = Step.TRANSFER
        """The step that an error is reported for."""
        self.may_omit_conditions = True
        """Set it to False if the condition of a request could not be checked beforehand."""
        self._endpoint = endpoint
        self._on_passed = on_passed
        self._trust = dialing.Trust(endpoint) if endpoint.uses_tls else None
        self._prefix = endpoint.directory.strip("/").encode(errors="surrogateescape")
        bucket = Bucket(
            endpoint.uses_tls,
            endpoint.host,
            endpoint.port,
            endpoint.bucket,
            "",
            endpoint.region or DEFAULT_REGION,
            not endpoint.is_path_style,
            endpoint.sse,
            endpoint.sse_kms_key_id,
        )
        if not (endpoint.user.isascii() and endpoint.user.isprintable()):
            raise RemoteError(Step.LOGIN, "the access key contains an invalid character; give it again")
        retrier = Retrier(f"the bucket {endpoint.bucket}", lambda text: RemoteError(self.step, text))
        credentials = (
            Renewing(endpoint.credential_process, _from_node)
            if endpoint.credential_process
            else Credentials(endpoint.user, endpoint.password)
        )
        self._service = Service(
            bucket,
            credentials,
            self._dial,
            retrier,
            _ADVICE,
            stall_limit_s=endpoint.stall_limit_s,
            not_http=self._other_protocol,
        )
        self._service.needs_md5 = True  # a refusal could look like a request that got no answer

    def key_of(self, path: bytes) -> str:
        """Returns the key of a path, which begins at the top of the bucket if it begins with a slash."""
        return checks.joined(self._prefix, path).lstrip(b"/").decode(errors="surrogateescape")

    def request(
        self,
        method: str,
        key: str,
        *,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: Buffer = b"",
        limits: Limits = USUAL_LIMITS,
        before_last_piece: Callable[[], None] | None = None,
    ) -> Response:
        """Sends a request, and repeats it after temporary failures. Returns any other response, also a refusal.

        With `before_last_piece` (see HttpClient), a request without an answer is not repeated, and raises NoAnswer.
        """
        send = partial(
            self._service.request,
            f"{method} {_shown(key)}",
            method,
            key,
            lambda response: response,
            query=query,
            body=body,
            limits=limits,
            before_last_piece=before_last_piece,
        )
        with self._errors():
            response: Response = send(headers=headers)
            if response.status == 501 and self.may_omit_conditions and headers and headers.keys() & _CONDITIONS:
                response = send(headers={name: value for name, value in headers.items() if name not in _CONDITIONS})
        return response

    def error_of(self, response: Response, method: str, key: str) -> RemoteError:
        """Returns the error for a refusal. It is a FileError if other objects may not be affected."""
        code = responses.code_of(response)
        if key and code == "NoSuchKey":
            return checks.not_found(_path_of(key))
        text = str(self._service.error_of(response, method))
        if code in _REFUSALS_OF_OBJECTS or (key and responses.is_about_encryption(response)):  # keys differ by object
            return FileError(f"{_shown(key)}: {text}" if key else text)
        return RemoteError(Step.DIRECTORY if code == "NoSuchBucket" else self.step, text)

    def pages(self, prefix: str, **options: str) -> Iterator[responses.Page]:
        """Yields the keys and further prefixes that begin with `prefix`. Any page may be empty. Raises Truncated."""
        incomplete = partial(checks.truncated, _path_of(prefix or self._endpoint.bucket))
        with self._errors():
            yield from self._service.pages(
                "list it",
                prefix,
                partial(self.error_of, method="GET", key=""),
                needs_sizes=False,
                max_pages=MAX_PAGES,
                encoding_type="url",
                delimiter="/",
                incomplete=incomplete,
                **options,
            )

    def content(self, key: str, etag: str, size: int, offset: int = 0) -> Generator[bytes, None, None]:
        """Yields an object range by range, up to the length that the responses state. `size` is the listed one.

        Raises Changed as soon as the object has another ETag, or another length than in an earlier response.
        """
        start = offset
        length: int | None = None
        while length is None or start < length:
            headers = {"Range": f"bytes={start}-{start + RANGE_BYTES - 1}", **if_match(etag)}
            response = self.request("GET", key, headers=headers, limits=Limits(RANGE_BYTES))
            if response.status == 416 and length is None:  # the object has no byte at `start`
                return
            if response.status in (412, 416):
                raise checks.changed(_path_of(key))
            if response.status not in (200, 206):
                raise self.error_of(response, "GET", key)
            count = len(response.body)
            # A body that only the end of the connection delimits may have been cut off.
            is_whole = response.status == 200 and (
                "Content-Length" in response.headers or "Transfer-Encoding" in response.headers
            )
            first, total = responses.range_of(response) or (0, count if is_whole else size)
            sent_etag = responses.etag_of(response.headers.get("ETag", ""))
            if length not in (None, total) or (etag and sent_etag not in ("", etag)):
                raise checks.changed(_path_of(key))
            if first != start and offset:
                raise CannotResume(f"the service does not send {_shown(key)} from an offset")
            has_right_count = count > 0 if total is None else count == min(RANGE_BYTES, total - start)
            if first != start or not has_right_count:
                raise FileError(
                    f"the service sent a different range of {_shown(key)} than was requested; check any "
                    "proxy in front of it"
                )
            yield from (response.body[at : at + PIECE_BYTES] for at in range(0, count, PIECE_BYTES))
            start += count
            length = total

    def begin_upload(self, key: str, headers: Mapping[str, str]) -> str:
        """Returns the id of a new multipart upload."""
        response = self.request("POST", key, query={"uploads": ""}, headers=headers)
        if response.status != 200 or not (upload := responses.field_of(response, "UploadId")):
            raise self.error_of(response, "POST", key)
        return upload

    def parts(self, key: str, upload: str) -> list[Part] | None:
        """Returns the parts that the service has, or None if the upload was completed or aborted."""
        parts: list[Part] = []
        for _ in range(MAX_PAGES_OF_PARTS):
            marker = str(parts[-1].number) if parts else "0"
            response = self.request("GET", key, query={"uploadId": upload, "part-number-marker": marker})
            if responses.code_of(response) == "NoSuchUpload":
                return None
            if response.status != 200:
                raise self.error_of(response, "GET", key)
            try:
                page, has_more = responses.parts_of(response.body)
            except TransientError as error:
                raise RemoteError(self.step, f"{error}; check the service") from None
            parts += page
            if not has_more or len(parts) >= MAX_PARTS:
                break
        return parts

    def complete_upload(
        self,
        key: str,
        upload: str,
        etags: Sequence[str],
        headers: Mapping[str, str],
        before_last_piece: Callable[[], None] | None = None,
    ) -> Response:
        """Makes the object from its parts. Returns the response, whose status is 200 only on success."""
        parts = "".join(
            f'<Part><PartNumber>{number}</PartNumber><ETag>"{escape(etag)}"</ETag></Part>'
            for number, etag in enumerate(etags, 1)
        )
        body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        return self.request(
            "POST",
            key,
            query={"uploadId": upload},
            body=body,
            limits=SLOW_LIMITS,
            headers={"Content-Type": "application/xml", **headers},
            before_last_piece=before_last_piece,
        )

    def abort_upload(self, key: str, upload: str) -> None:
        """Discards the parts of an upload if the service allows it."""
        with suppress(RemoteError):
            self.request("DELETE", key, query={"uploadId": upload})

    def close(self) -> None:
        """Closes the connections."""
        self._service.close()

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except Unanswered as error:
            raise NoAnswer(self.step, f"{error}; check the service and the network") from None
        except ResponseTooLarge:
            raise RemoteError(
                self.step,
                "the answer is larger than was requested; check that this is an S3 service that supports ranges",
            ) from None

    def _other_protocol(self) -> RemoteError:
        return dialing.other_protocol(
            self._endpoint,
            dialing.greeting_of(self._endpoint),
            "does not answer in HTTP; check the port, and whether it needs https://",
        )

    def _dial(self) -> socket.socket:
        sock = dialing.dial(self._endpoint, self._on_passed)
        return self._trust.secure(sock, self._on_passed) if self._trust else sock


def if_match(etag: str) -> dict[str, str]:
    """Returns the header that restricts a request to the object with this ETag, if one is known."""
    return {"If-Match": f'"{etag}"'} if etag else {}


def is_condition_false(response: Response) -> bool:
    """Whether a request was refused because of a conditional header. That can also be reported after a 200."""
    return response.status == 412 or responses.code_of(response) == "PreconditionFailed"


def _from_node(command: str, refused: str) -> Credentials:
    return Credentials(*link.ask(QUESTION, command, refused))


def _path_of(key: str) -> bytes:
    return key.encode(errors="surrogateescape")


def _shown(key: str) -> str:
    return checks.shown(_path_of(key))
