"""The requests about objects that pulls and pushes share. Methods raise RemoteError (outbound/remote/base.py).

A conditional header is always sent. If the service answers that it is not implemented, the request is repeated without
it, so callers also check the condition themselves beforehand.

A refusal concerns only the object or prefix that its request names, unless the connection itself fails. Its code cannot
show that: every service has codes of its own, and the servers in front of it send none. A listing of the connection's
own prefix therefore decides. Redirects, a missing or full bucket, and temporary failures that outlast their retries
always concern the connection.
"""

from __future__ import annotations

import socket
import zlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from email.message import Message
from functools import partial
from typing import ClassVar

from raftmft.child import link
from raftmft.outbound.buckets import responses
from raftmft.outbound.buckets.credentials import QUESTION, Credentials, Issuer, Renewing
from raftmft.outbound.buckets.http_client import Limits, Response, ResponseTooLarge
from raftmft.outbound.buckets.responses import Part
from raftmft.outbound.buckets.store import USUAL_LIMITS, ObjectStore, StreamedBody, Unanswered
from raftmft.outbound.network import PIECE_BYTES, Buffer, Retrier
from raftmft.outbound.remote import checks, dialing
from raftmft.outbound.remote.base import CannotResume, ConnectionStep, FileError, OnPassed, RemoteEntry, RemoteError
from raftmft.outbound.remote.endpoint import Endpoint

RANGE_BYTES = 8 << 20
MAX_PAGES = 10_000
IF_ABSENT = {"If-None-Match": "*"}
_CONDITIONS = {"If-Match", "If-None-Match"}
_GZIP_FORMAT = 16 + zlib.MAX_WBITS
_ADVICE = responses.Advice(
    settings="connection",
    bucket_is_full="ask its owner to raise the quota",
    bucket_in_host="give the endpoint without it",
    wrong_region="set that as the region",
)


class NoAnswer(RemoteError):
    """A request that must not be repeated blindly got no answer, so it may or may not have been carried out."""


class _Transcoded(FileError):
    """The service stores the object compressed, and has decompressed it for the answer, which ignores any range."""


class Objects(ABC):
    """The objects of an endpoint's bucket. Keys are whole keys, which `key_of` makes.

    s3.py and azure.py add what differs between the services.
    """

    service_class: ClassVar[type[ObjectStore]]
    noun: ClassVar[str]
    """What the service calls a bucket."""
    login_noun: ClassVar[str]
    created: ClassVar[int]
    """The status of a request that has stored an object or a part."""
    max_parts: ClassVar[int]
    scope_header: ClassVar[str]
    """Marks an object with the push that created it."""

    def __init__(self, endpoint: Endpoint, on_passed: OnPassed) -> None:
        self.step = ConnectionStep.TRANSFER
        """The step that an error is reported for."""
        self.may_omit_conditions = True
        """Set it to False if the condition of a request could not be checked beforehand."""
        self.was_decoded = False
        """Whether the last `content` was decompressed here, up to a correct checksum."""
        self.was_atomic = False
        """Whether the last `content` came in one response, which had the expected ETag and size."""
        self._endpoint = endpoint
        self._on_passed = on_passed
        self._trust = dialing.Trust(endpoint) if endpoint.uses_tls else None
        self._prefix = endpoint.directory.strip("/").encode(errors="surrogateescape")
        retrier = Retrier(f"the {self.noun} {endpoint.bucket}", lambda text: RemoteError(self.step, text))
        login = self._login()
        self._service = self.service_class(
            endpoint.as_bucket(),
            login if isinstance(login, Credentials) else Renewing(login, _from_node),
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

    def prefix_of(self, directory: bytes) -> str:
        """Returns what the keys in a directory begin with."""
        key = self.key_of(directory)
        return key and key + "/"

    def check_login(self) -> None:
        """Raises RemoteError unless the service has the bucket and accepts the credentials."""
        with suppress(FileError):  # they may be allowed only to write, or to list another prefix
            next(self.pages(self.prefix_of(b""), page_size=1))

    def request(
        self,
        method: str,
        key: str,
        *,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: Buffer | StreamedBody = b"",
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
        with self._errors(key):
            response: Response = send(headers=headers)
            is_unsupported = response.status >= 400 and responses.is_not_implemented(response)
            if is_unsupported and self.may_omit_conditions and headers and headers.keys() & _CONDITIONS:
                response = send(headers={name: value for name, value in headers.items() if name not in _CONDITIONS})
        return response

    def error_of(self, response: Response, method: str, key: str, prefix: str = "") -> RemoteError:
        """Returns the error for a refused request about a key, or for a refused listing of `prefix`.

        It is a FileError unless the connection itself fails, which may take another request to find out.
        """
        code = responses.code_of(response)
        if key and code in responses.NO_OBJECT:
            return checks.not_found(path_of(key))
        text = str(self._service.error_of(response, method))
        if code in responses.NO_BUCKET:
            return RemoteError(ConnectionStep.DIRECTORY, text)
        if code not in responses.NO_PERMISSION:
            is_own_listing = not key and prefix == self.prefix_of(b"")
            if response.status < 400 or is_own_listing or responses.is_full(response) or not self._is_usable():
                return RemoteError(self.step, text)
        if not code:
            text = f"the service refuses it without a reason ({response.status}); it may not allow this name"
        return FileError(f"{_shown(key)}: {text}" if key else text)

    def pages(self, prefix: str, page_size: int = 0) -> Iterator[responses.ObjectPage]:
        """Yields the keys and further prefixes that begin with `prefix`. Any page may be empty. Raises Truncated."""
        incomplete = partial(checks.truncated, path_of(prefix or self._endpoint.bucket))
        with self._errors():
            yield from self._service.pages(
                "list it",
                prefix,
                partial(self.error_of, method="GET", key="", prefix=prefix),
                is_one_level=True,
                page_size=page_size,
                max_pages=MAX_PAGES,
                incomplete=incomplete,
            )

    def content(self, key: str, etag: str, size: int, offset: int = 0) -> Generator[bytes]:
        """Yields an object range by range, up to the length that the responses state. `size` is the listed one.

        Raises Changed as soon as the object has another ETag, or another length than in an earlier response.
        An object that Google would decompress is fetched as it is stored, and decompressed here.
        """
        position = offset
        self.was_decoded = self.was_atomic = False
        try:
            for piece in self._ranges(key, etag, size, offset, "identity"):
                position += len(piece)
                yield piece
        except _Transcoded:
            if position:
                raise CannotResume(f"{_shown(key)} is compressed, so it must be read from its start") from None
            yield from _decompressed(self._ranges(key, etag, size, 0, "gzip"), key)
            self.was_decoded = True

    def _ranges(self, key: str, etag: str, size: int, offset: int, encoding: str) -> Generator[bytes]:
        start = offset
        length: int | None = None
        while length is None or start < length:
            headers = {
                "Range": f"bytes={start}-{start + RANGE_BYTES - 1}",
                "Accept-Encoding": encoding,
                **if_match(etag),
            }
            response = self.request("GET", key, headers=headers, limits=Limits(RANGE_BYTES))
            if response.status == 416 and length is None:  # the object has no byte at `start`
                return
            if response.status in (412, 416):
                raise checks.changed(path_of(key))
            if response.status not in (200, 206):
                raise self.error_of(response, "GET", key)
            _refuse_transcoded(response.headers, key)
            count = len(response.body)
            # A body that only the end of the connection delimits may have been cut off.
            is_whole = response.status == 200 and (
                "Content-Length" in response.headers or "Transfer-Encoding" in response.headers
            )
            first, total = responses.range_of(response) or (0, count if is_whole else size)
            sent_etag = responses.etag_of(response.headers.get("ETag", ""))
            if length not in (None, total) or (etag and sent_etag not in ("", etag)):
                raise checks.changed(path_of(key))
            if first != start and offset:
                raise CannotResume(f"the service does not send {_shown(key)} from an offset")
            has_right_count = count > 0 if total is None else count == min(RANGE_BYTES, total - start)
            if first != start or not has_right_count:
                raise FileError(
                    f"the service sent a different range of {_shown(key)} than was requested; check any "
                    "proxy in front of it"
                )
            self.was_atomic = bool(etag) and sent_etag == etag and count == total == size
            yield from (response.body[at : at + PIECE_BYTES] for at in range(0, count, PIECE_BYTES))
            start += count
            length = total

    def name_problem(self, key: str) -> str:
        """Returns why no object can be created with this key, as the rest of a sentence about it, or ""."""
        return "" if key == key.encode(errors="replace").decode() else "is not valid UTF-8, which the service requires"

    @abstractmethod
    def begin_upload(self, key: str, metadata: Mapping[str, str]) -> str:
        """Returns the id of a new upload in parts, which are invisible until it is completed."""

    @abstractmethod
    def parts(self, key: str, upload: str) -> list[Part] | None:
        """Returns the parts that the service has, or None if the upload was completed or aborted."""

    @abstractmethod
    def send_part(self, key: str, upload: str, number: int, content: bytes) -> tuple[Response, str]:
        """Returns the response, and the ETag of the part."""

    @abstractmethod
    def complete_upload(
        self,
        key: str,
        upload: str,
        etags: Sequence[str],
        metadata: Mapping[str, str],
        condition: Mapping[str, str],
        before_last_piece: Callable[[], None] | None = None,
    ) -> Response:
        """Makes the object from its parts. Returns the response, whose status is `created` only on success."""

    @abstractmethod
    def abort_upload(self, key: str, upload: str) -> None:
        """Discards the parts of an upload if the service allows it."""

    @abstractmethod
    def copy(self, old: str, new: str, expected: RemoteEntry) -> Response | None:
        """Copies an unchanged object to an unused key. Returns None once the copy is complete, or the refusal."""

    def close(self) -> None:
        """Closes the connections."""
        self._service.close()

    @abstractmethod
    def _login(self) -> Credentials | Issuer:
        """Returns the endpoint's credentials, or what the node gets them from."""

    def _is_usable(self) -> bool:
        try:
            self.check_login()
        except RemoteError:
            return False
        return True

    @contextmanager
    def _errors(self, key: str = "") -> Iterator[None]:
        try:
            yield
        except Unanswered as error:
            raise NoAnswer(self.step, f"{error}; check the service and the network") from None
        except ResponseTooLarge as error:
            _refuse_transcoded(error.headers, key)
            text = "the answer is larger than was requested; check the host and the port, and that it supports ranges"
            if key and self._is_usable():
                raise FileError(f"{_shown(key)}: {text}") from None
            raise RemoteError(self.step, text) from None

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
    """Whether a request was refused because of a conditional header.

    S3 can report that after a 200. Azure answers 409 to IF_ABSENT, and also answers 412 for a blob with a lease.
    """
    code = responses.code_of(response)
    return code in ("PreconditionFailed", "BlobAlreadyExists") or (response.status == 412 and "Lease" not in code)


def _refuse_transcoded(headers: Message, key: str) -> None:
    if headers.get("x-goog-stored-content-encoding") == "gzip" and headers.get("Content-Encoding") != "gzip":
        raise _Transcoded(f"the service does not send {_shown(key)} as it is stored, with gzip; check any proxy")


def _decompressed(pieces: Iterator[bytes], key: str) -> Iterator[bytes]:
    """Yields the content of all members of a gzip file, in pieces of a bounded size."""
    decoder = zlib.decompressobj(_GZIP_FORMAT)
    with suppress(zlib.error):
        for piece in pieces:
            while piece:
                if decoder.eof:
                    decoder = zlib.decompressobj(_GZIP_FORMAT)
                if content := decoder.decompress(piece, PIECE_BYTES):
                    yield content
                piece = decoder.unused_data if decoder.eof else decoder.unconsumed_tail
    if not decoder.eof:
        raise FileError(f"{_shown(key)} has the encoding gzip, but is not valid gzip; ask the partner to replace it")


def _from_node(issuer: Issuer, refused: str) -> Credentials:
    return Credentials(*link.ask(QUESTION, issuer, refused))


def path_of(key: str) -> bytes:
    """Returns the bytes of a key."""
    return key.encode(errors="surrogateescape")


def _shown(key: str) -> str:
    return checks.shown(path_of(key))
