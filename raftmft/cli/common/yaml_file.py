"""The configuration file for commands. node/config/yaml_file.py reads and writes it, also for the panel."""

from __future__ import annotations

from typing import Any

import click

from raftmft.node.config import yaml_file
from raftmft.node.config.yaml_file import MAX_FILE_BYTES, export_text, json_text, yaml_text

__all__ = ["MAX_FILE_BYTES", "export_text", "json_text", "read_document", "yaml_text"]


def read_document(data: bytes, name: str) -> dict[str, Any]:
    """Parses the file. Raises a one-line usage error."""
    try:
        return yaml_file.read_document(data, name)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
