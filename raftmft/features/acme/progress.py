"""What an attempt reports while it runs."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass
class OrderProgress:
    """`step` is a phrase for administrators."""

    step: str = "starting"
