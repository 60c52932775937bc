"""Describes a bucket. It imports no client library, so a node can use it."""

from __future__ import annotations

from raftmft.immutable import immutable

DEFAULT_REGION = "us-east-1"
SSE_METHODS = ("AES256", "aws:kms", "aws:kms:dsse")
"""The values of the header x-amz-server-side-encryption."""


@immutable
class Bucket:
    """A prefix in an S3-compatible bucket. `host` is what is dialed, and starts with the name if `is_virtual`."""

    is_tls: bool
    host: str
    port: int
    name: str
    prefix: str
    """Empty, or ends with a slash."""
    region: str
    is_virtual: bool
    sse: str = ""
    """The server-side encryption to request for new objects: one of SSE_METHODS, or "" for the bucket's default."""
    sse_kms_key_id: str = ""


def uses_kms(sse: str) -> bool:
    """Whether a method of server-side encryption takes its keys from a key management service."""
    return sse.startswith("aws:kms")
