"""Describes a bucket. It imports no client library, so a node can use it."""

from __future__ import annotations

from dataclasses import dataclass

DEFAULT_REGION = "us-east-1"


@dataclass(frozen=True, slots=True)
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
