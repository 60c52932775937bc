"""Authenticates HTTPS requests, and serves each in a pooled cluster session."""

from raftmft.protocols.https.access.credentials import SIGN_IN_COOKIE, Credential
from raftmft.protocols.https.access.serving import Access

__all__ = ["SIGN_IN_COOKIE", "Access", "Credential"]
