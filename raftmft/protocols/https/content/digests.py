"""Parses the checksums that a request states, and hashes its body as it is read.

Each field has its own syntax, and clients confuse them. All are therefore read in the same tolerant way: an algorithm,
a separator, and a value in Base64 or hex. The length of the digest tells the encodings apart. A value that cannot be
read is refused, and so is a request with only unknown algorithms, because its sender relies on the verification.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping
from contextlib import suppress

from raftmft.files.checksums import ALGORITHMS, Checksum, Hashes
from raftmft.protocols.https.http.messages import HttpError, HttpRequest

_FIELDS = {
    name.lower(): (name, algorithm)
    for name, algorithm in {
        "Content-Digest": "",
        "Repr-Digest": "",
        "Digest": "",
        "Upload-Checksum": "",
        "OC-Checksum": "",
        "X-Goog-Hash": "",
        "Content-MD5": "md5",
        "X-Ms-Blob-Content-MD5": "md5",
        "X-Amz-Content-Sha256": "sha256",
        **{
            f"{prefix}-{algorithm.title()}": algorithm
            for prefix in ("X-Checksum", "X-Amz-Checksum")
            for algorithm in (*ALGORITHMS, "crc32c", "crc64nvme")
        },
    }.items()
}
"""The usual spelling of each header or trailer, and its algorithm unless the value names that."""
_ALIASES = {"sha": "sha1", "adler": "adler32"}
_ITEM = re.compile(r"([A-Za-z0-9_-]+)[ =:]+([^ =:].*)")
_WANTED = dict.fromkeys(("want-content-digest", "want-repr-digest"), "sha-256=10, sha-512=5")


def parse_checksums(fields: Mapping[str, str]) -> list[Checksum]:
    """Returns the checksums in headers or trailers. Raises HttpError."""
    found = []
    unsupported = ""
    for key, text in fields.items():
        if key not in _FIELDS or text in ("", "UNSIGNED-PAYLOAD"):
            continue
        source, algorithm = _FIELDS[key]
        for item in filter(str.strip, text.split(",")):
            if (checksum := parse_checksum(f"{algorithm} {item}", source)) is None:
                unsupported = source
            else:
                found.append(checksum)
    if unsupported and not found:
        raise HttpError(
            400,
            f"the algorithm of {unsupported} is not supported; use one of {', '.join(ALGORITHMS)}",
            "invalid",
            _WANTED,
        )
    return found


def parse_checksum(text: str, source: str) -> Checksum | None:
    """Parses a text such as "sha1 BASE64". Returns None if the algorithm is unknown. Raises HttpError."""
    if (item := _ITEM.fullmatch(text.partition(";")[0].strip())) is None:
        raise HttpError(400, f"{source} must have an algorithm and a digest in Base64", "invalid")
    name = item[1].lower().replace("-", "")
    if (algorithm := _ALIASES.get(name, name)) not in ALGORITHMS:
        return None
    size = len(ALGORITHMS[algorithm]().digest())
    encoded = item[2].strip(' :"').rstrip("=")
    with suppress(ValueError):
        value = encoded.encode("ascii")
        if len(value) != 2 * size:
            value = base64.b64decode(value + b"=" * (-len(value) % 4), b"-_", validate=True)
        if len(value) == 2 * size:  # some clients apply Base64 to the hex digits
            value = bytes.fromhex(value.decode())
        if len(value) == size:
            return Checksum(algorithm, value, source)
    raise HttpError(400, f"the {algorithm} in {source} must be {size} bytes in Base64 or hex", "invalid")


def is_of_file(checksum: Checksum) -> bool:
    """Returns whether the checksum's field can describe a whole file of which the request has only a part."""
    return checksum.source in ("Repr-Digest", "Digest", "OC-Checksum") or checksum.source.startswith("X-Checksum")


class HashedBody:
    """A request's body with its stated checksums, which the caller verifies at the end. Raises HttpError.

    The algorithm of a trailer is unknown until it arrives, so announcing one has the body hashed with all of them.
    """

    def __init__(self, request: HttpRequest) -> None:
        self._request = request
        self.in_headers = parse_checksums(request.headers)
        names = request.headers.get("trailer", "").lower().replace(",", " ").split()
        self.announced = [name for name in names if name in _FIELDS]
        self.algorithms = {checksum.algorithm for checksum in self.in_headers}
        for name in self.announced:
            self.algorithms.update(one for one in ALGORITHMS if _FIELDS[name][1] in ("", one))
        self.hashes = Hashes(self.algorithms)

    async def read(self) -> memoryview:
        """Like `HttpRequest.read`."""
        piece = await self._request.read()
        self.hashes.update(piece)
        return piece

    def unmatched(self) -> list[Checksum]:
        """Returns the checksums in headers and trailers that the complete body does not have."""
        trailers = self._request.trailers
        for name in self.announced:
            if not trailers.get(name) and not self._request.headers.get(name):
                raise HttpError(
                    400,
                    f"the trailer {_FIELDS[name][0]} was announced but has not arrived; a proxy may "
                    "have removed it, so send it as a header",
                    "invalid",
                )
        in_trailers = parse_checksums(trailers)
        for checksum in in_trailers:
            if checksum.algorithm not in self.algorithms:
                raise HttpError(
                    400,
                    "a checksum after the body can be verified only if it is announced; add the "
                    f"header Trailer: {checksum.source}",
                    "invalid",
                )
        return self.hashes.unmatched(self.in_headers + in_trailers)
