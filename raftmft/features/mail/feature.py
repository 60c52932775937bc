"""Declares the cluster's mail server."""

from __future__ import annotations

from raftmft.features.base import Feature


class MailFeature(Feature):
    """The delivery of rules' events sends the queued messages."""
