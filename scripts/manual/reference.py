"""Lists the generated pages of the manual, and compares them with the committed files."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from scripts.manual import api, commands, contents, tables


def pages() -> dict[str, str]:
    """Returns the text of each page by its path in docs/. It does not depend on the host or terminal."""
    reference = {
        "reference/commands.md": commands.commands_page(),
        "reference/options.md": tables.options_page(),
        "reference/settings.md": tables.settings_page(),
        "reference/api.md": api.api_page(),
        "reference/metrics.md": tables.metrics_page(),
        "reference/exit-codes.md": tables.exit_codes_page(),
    }
    return {**reference, "index.md": contents.index_page(reference), "internals/index.md": contents.internals_page()}


def stale(generated: Mapping[str, str], directory: Path = contents.DOCS) -> list[str]:
    """Returns the names of the pages that are missing from `directory` or differ from `generated`."""
    return [name for name, text in generated.items()
            if not (directory / name).exists() or (directory / name).read_text(encoding="utf-8") != text]
