"""Lists the generated pages of the manual, and compares them with the committed files."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from scripts.manual import api, commands, contents, promises, tables


def pages() -> dict[str, str]:
    """Returns the text of each page by its path in docs/. It does not depend on the host or terminal."""
    by_name = {
        **commands.commands_pages(),
        **api.api_pages(),
        "options.md": tables.options_page(),
        "settings.md": tables.settings_page(),
        "metrics.md": tables.metrics_page(),
        "client-guesses.md": tables.client_guesses_page(),
        "file-policies.md": tables.file_policies_page(),
        "exit-codes.md": tables.exit_codes_page(),
        "promise-tests.md": promises.promise_tests_page(),
    }
    reference = {f"reference/{name}": text for name, text in by_name.items()}
    return {**reference, "index.md": contents.index_page(reference), "internals/index.md": contents.internals_page()}


def stale(generated: Mapping[str, str], directory: Path = contents.DOCS) -> list[str]:
    """Returns the pages in `directory` that are missing, differ from `generated`, or are no longer generated."""
    split_pages = sorted(path.relative_to(directory).as_posix() for path in directory.glob("reference/*/*.md"))
    return [
        name
        for name in dict.fromkeys([*generated, *split_pages])
        if not (directory / name).exists() or (directory / name).read_text(encoding="utf-8") != generated.get(name)
    ]
