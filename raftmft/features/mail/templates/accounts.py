"""The messages about accounts."""

from __future__ import annotations

from raftmft.features.mail.letter import Template

TEMPLATES: dict[str, Template] = {}
