"""Lists the generated pages of docs/reference, and compares them with the committed files."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from scripts.manual import api, commands, tables

DIRECTORY = Path(__file__).parents[2] / "docs" / "reference"


def pages() -> dict[str, str]:
    """Returns the text of each page by file name. It depends only on the source, not on the host or terminal."""
    return {
        "commands.md": commands.commands_page(),
        "options.md": tables.options_page(),
        "settings.md": tables.settings_page(),
        "api.md": api.api_page(),
        "metrics.md": tables.metrics_page(),
        "exit-codes.md": tables.exit_codes_page(),
    }


def stale(generated: Mapping[str, str], directory: Path = DIRECTORY) -> list[str]:
    """Returns the names of the pages that are missing from `directory` or differ from `generated`."""
    return [name for name, text in generated.items()
            if not (directory / name).exists() or (directory / name).read_text(encoding="utf-8") != text]
