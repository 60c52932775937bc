"""Parses the listings and errors of an S3 service. Nothing in them is trusted."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from xml.etree import ElementTree

from raftmft.repository.storage.http_client import Response
from raftmft.repository.storage.network import PermanentError, TransientError
from raftmft.repository.storage.urls import Bucket
from raftmft.text.display import clipped

MAX_CLOCK_SKEW_S = 15 * 60
"""S3 refuses a signature whose time differs by more than this."""
NOT_S3 = "the answer is not from an S3 service; check the host and the port"
_TRANSIENT_STATUSES = {408, 429, 500, 502, 503, 504}
_TRANSIENT_CODES = {"RequestTimeout", "SlowDown", "OperationAborted", "IncompleteBody", "BadDigest",
                    "XAmzContentSHA256Mismatch"}
_FULL = re.compile(r"quota|storage.?full|insufficient.?(storage|capacity)|cap.?exceeded", re.IGNORECASE)
_PERMISSIONS = {"PUT": "s3:PutObject", "GET": "s3:GetObject and s3:ListBucket", "DELETE": "s3:DeleteObject"}
_TOKEN = "the session token is invalid or has expired; give new credentials"
_EXPLANATIONS = {
    "InvalidAccessKeyId": "the service does not know the access key; check the credentials",
    "SignatureDoesNotMatch": "the secret key does not match the access key; check the credentials",
    # Only a listing gets here: the service took the bucket's name for that of an object.
    "NoSuchKey": "the host name seems to contain the bucket; give s3://BUCKET/PREFIX with --s3-endpoint",
    "ExpiredToken": _TOKEN, "InvalidToken": _TOKEN, "InvalidTokenId": _TOKEN,
    "InvalidObjectState": "the object is in an archive storage class; restore it there, and exclude the prefix from "
                          "lifecycle rules",
}


@dataclass(frozen=True, slots=True)
class Page:
    """The keys and sizes of one page of a listing. `token` requests the next page, and is empty on the last."""

    objects: list[tuple[str, int]]
    token: str


def page_of(body: bytes) -> Page:
    """Parses the answer to ListObjectsV2. Raises PermanentError or TransientError."""
    root = _document(body)
    if root is None and b"<ListBucketResult" in body:
        raise TransientError("the listing is incomplete or malformed")
    if root is None or root.tag.rpartition("}")[2] != "ListBucketResult":
        raise PermanentError(NOT_S3)
    entries = [(entry.findtext("{*}Key", ""), entry.findtext("{*}Size", "")) for entry in root.iterfind("{*}Contents")]
    is_truncated = root.findtext("{*}IsTruncated", "").lower()
    if is_truncated not in ("true", "false") or not all(re.fullmatch(r"[0-9]{1,18}", size) for _, size in entries):
        raise TransientError("the listing is incomplete or malformed")
    token = root.findtext("{*}NextContinuationToken", "") if is_truncated == "true" else ""
    if is_truncated == "true" and not token:
        raise PermanentError("the service cannot continue a listing; use one that supports ListObjectsV2")
    return Page([(key, int(size)) for key, size in entries], token)


def code_of(response: Response) -> str:
    """Returns the S3 error code, like "NoSuchKey", or ""."""
    return _field(response, "Code")


def error_of(response: Response, method: str, bucket: Bucket, secrets: Iterable[str]) -> Exception:
    """Returns the TransientError or PermanentError for a failed request, without any of `secrets` in its text."""
    def shown(text: str) -> str:
        for secret in filter(None, secrets):
            text = text.replace(secret, "***")
        return clipped(text.rstrip("."), 160)

    status, code, message = response.status, code_of(response), _field(response, "Message")
    answer = shown(f"{status} {code}".strip())
    region = response.headers.get("x-amz-bucket-region") or _field(response, "Region")
    skew_s = _seconds_until(response.headers.get("Date", "")) or 0.0
    is_throttled = status in (429, 503)  # these may mention a quota of requests
    if status == 507 or (_FULL.search(f"{code} {message}") and not is_throttled):
        return PermanentError(f"the bucket is full ({answer}); raise its quota, or remove old snapshots with raftmft "
                              "backup prune")
    if status in _TRANSIENT_STATUSES or code in _TRANSIENT_CODES:
        return TransientError(f"the service answers {answer}", _retry_after_s(response))
    if code == "RequestTimeTooSkewed" or (status == 403 and abs(skew_s) > MAX_CLOCK_SKEW_S):
        amount = f"by {abs(skew_s) / 60:.0f} minutes" if abs(skew_s) > 60 else "too much"
        return PermanentError(f"the clocks of this host and of the service differ {amount}; synchronize them")
    if code == "NoSuchBucket":
        return PermanentError(f"the bucket {bucket.name} does not exist; create it, or correct the location")
    if code in _EXPLANATIONS:
        return PermanentError(_EXPLANATIONS[code])
    if region and region != bucket.region and (status < 400 or code.startswith(("Authorization", "IllegalLocation"))):
        return PermanentError(f"the bucket is in the region {shown(region)}; give that with --s3-region")
    if status < 400:
        return PermanentError(f"the service answers with a redirect ({answer}), which is never followed; give the "
                              "bucket's own endpoint and region")
    if code == "AccessDenied":
        alternative = ", or make the target append-only" if method == "DELETE" else ""
        detail = "" if message.lower().rstrip(".") in ("", "access denied") else f" ({shown(message)})"
        return PermanentError(f"access is denied{detail}; allow {_PERMISSIONS[method]} for this key{alternative}")
    if not code:
        advice = "check the host and the port" + ("" if bucket.is_tls else ", and whether it needs https://")
        return PermanentError(f"the answer ({answer}) is not from an S3 service; {advice}")
    return PermanentError(f"the service answers {answer} ({shown(message)}); check the location and the bucket's "
                          "settings")


def _document(body: bytes) -> ElementTree.Element | None:
    try:
        text = body.decode()
        # A document type could define entities that expand without bound. NUL would hide one as UTF-16.
        return None if "<!DOCTYPE" in text or "\0" in text else ElementTree.fromstring(text)
    except (ValueError, ElementTree.ParseError):
        return None


def _field(response: Response, name: str) -> str:
    root = _document(response.body)
    return "" if root is None else root.findtext("{*}" + name, "")


def _retry_after_s(response: Response) -> float | None:
    text = response.headers.get("Retry-After", "").strip()
    return float(text) if re.fullmatch(r"[0-9]{1,9}", text) else _seconds_until(text)


def _seconds_until(date: str) -> float | None:
    try:
        return parsedate_to_datetime(date).timestamp() - time.time()
    except (ValueError, OverflowError):
        return None
