"""Signs and sends requests to one bucket.

botocore signs the requests, and http_client.py sends them. The client of botocore is not used, because it resolves host
names itself and reads listings and errors without a size limit. It is given the keys and never searches for any.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest

from raftmft import __version__
from raftmft.outbound.network import Buffer, Pace, unpaced
from raftmft.outbound.s3 import responses
from raftmft.outbound.s3.bucket import Bucket
from raftmft.outbound.s3.http_client import HttpClient, Limits, Response
from raftmft.text.addresses import address_text

logging.getLogger("botocore").setLevel(logging.WARNING)  # Its debug lines contain the session token.


@dataclass(frozen=True, slots=True)
class Credentials:
    """The keys of a bucket, under the names that botocore reads."""

    access_key: str = field(repr=False)
    secret_key: str = field(repr=False)
    token: str = field(default="", repr=False)


class Service:
    """A thread-safe client of a bucket. `dial` returns a new connection to it."""

    def __init__(self, bucket: Bucket, credentials: Credentials, dial: Callable[[], socket.socket],
                 advice: responses.Advice, pace: Pace = unpaced) -> None:
        self._bucket = bucket
        self._advice = advice
        self._secrets = (credentials.token, credentials.secret_key, credentials.access_key)
        self._signer = S3SigV4Auth(credentials, "s3", bucket.region)
        self._http = HttpClient(bucket.host, bucket.port, dial, pace)

    def send(self, method: str, key: str, query: Mapping[str, str], headers: Mapping[str, str], body: Buffer,
             limits: Limits, before_last_piece: Callable[[], None] | None = None) -> Response:
        """Sends one request about an object, or about the bucket if `key` is empty. See HttpClient.request."""
        bucket = self._bucket
        path = f"/{key}" if bucket.is_virtual else f"/{bucket.name}/{key}" if key else f"/{bucket.name}"
        target = quote(path, errors="surrogateescape")
        if query:
            target += "?" + urlencode(query, quote_via=quote, errors="surrogateescape")
        host = address_text(bucket.host, bucket.port).removesuffix(":443" if bucket.is_tls else ":80")
        request = AWSRequest(method, f"{'https' if bucket.is_tls else 'http'}://{host}{target}",
                             {"Host": host, **headers}, body or b"")
        self._signer.add_auth(request)
        # Proxies may change these two, so they are not signed.
        signed = {**dict(request.headers.items()), "User-Agent": f"raftmft/{__version__}",
                  "Accept-Encoding": "identity"}
        return self._http.request(method, target, signed, body, limits, before_last_piece)

    def error_of(self, response: Response, method: str) -> Exception:
        """Returns the TransientError or PermanentError for a failed request. Its text contains no secret."""
        return responses.error_of(response, method, self._bucket, self._secrets, self._advice)

    def close(self) -> None:
        """Closes the connections."""
        self._http.close()
