"""Frozen data directories, backups and logs of each release. README.md describes them."""

from pathlib import Path

FROZEN = Path(__file__).parent
RELEASES = {"0.1.0": 1, "0.2.0": 5, "0.3.0": 12, "0.4.0": 13, "0.5.0": 14, "0.6.0": 15}
"""The feature level of each release."""
