"""The signatures and formats of S3.

botocore signs the requests, and http_client.py sends them. The client of botocore is not used, because it resolves host
names itself and reads listings and errors without a size limit. It is given the keys and never searches for any.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from urllib.parse import quote

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest

from raftmft.outbound.buckets import responses
from raftmft.outbound.buckets.bucket import Bucket
from raftmft.outbound.buckets.credentials import Credentials
from raftmft.outbound.buckets.http_client import Limits, Response
from raftmft.outbound.buckets.store import ObjectStore, query_of
from raftmft.outbound.network import Buffer

logging.getLogger("botocore").setLevel(logging.WARNING)  # Its debug lines contain the session token.

SLOW_LIMITS = Limits(1 << 20, stall_s=900.0)
"""For copies and completions, during which the service sends at most a few spaces."""


class S3Service(ObjectStore):
    """Each body carries its signed SHA-256, which the service verifies.

    With Object Lock, AWS also requires Content-MD5. That costs three times the CPU, so it is not sent by default.
    """

    not_this_service = responses.NOT_S3

    def error_of(self, response: Response, method: str) -> Exception:
        """See ObjectStore."""
        return responses.error_of(response, method, self._bucket, self._secrets(), self._advice)

    def _signed(
        self, keys: Credentials, method: str, key: str, query: Mapping[str, str], headers: dict[str, str], body: Buffer
    ) -> tuple[str, dict[str, str]]:
        bucket = self._bucket
        path = f"/{key}" if bucket.is_virtual else f"/{bucket.name}/{key}" if key else f"/{bucket.name}"
        target = quote(path, errors="surrogateescape") + (f"?{query_of(query)}" if query else "")
        encryption = _encryption_headers(bucket, method, query)
        request = AWSRequest(method, bucket.origin + target, headers | encryption, body or b"")
        S3SigV4Auth(keys, "s3", bucket.region).add_auth(request)
        return target, dict(request.headers.items())

    def _refuses_credentials(self, response: Response, method: str) -> bool:
        return responses.refuses_credentials(response, method)

    def _listing_query(self, token: str, is_one_level: bool, page_size: int) -> dict[str, str]:
        query = {
            "list-type": "2",
            "encoding-type": "url" if is_one_level else "",
            "max-keys": str(page_size or ""),
            "continuation-token": token,
        }
        return {name: value for name, value in query.items() if value}

    def _page_of(self, body: bytes, is_one_level: bool) -> responses.ObjectPage:
        return responses.page_of(body, needs_sizes=not is_one_level)

    def _outcome(self, response: Response, limits: Limits) -> Response:
        if response.status == 200 and limits is SLOW_LIMITS and not responses.is_result(response):
            return Response(400 if responses.code_of(response) else 500, response.headers, response.body)
        return response


def _encryption_headers(bucket: Bucket, method: str, query: Mapping[str, str]) -> dict[str, str]:
    """Only PutObject, CopyObject and CreateMultipartUpload take these. S3 refuses them for parts, GET and HEAD."""
    creates_object = (method == "PUT" and "uploadId" not in query) or (method == "POST" and "uploads" in query)
    headers = {
        "x-amz-server-side-encryption": bucket.sse,
        "x-amz-server-side-encryption-aws-kms-key-id": bucket.sse_kms_key_id,
    }
    return {name: value for name, value in headers.items() if value and creates_object}
