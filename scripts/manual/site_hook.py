"""The MkDocs hook that turns Markdown written for GitHub into pages of the site.

It includes pages from outside docs/ without copying them, translates links from paths in the repository to paths in
the site, and adapts the syntax that MkDocs reads differently from GitHub.
"""

from __future__ import annotations

import logging
import os
import posixpath
import re
import textwrap
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

from scripts.manual.contents import CHECKOUT, DESIGNS, DOCS, OUTSIDE

INCLUDED = {**OUTSIDE, Path(__file__).resolve().with_name("manual.css"): "manual.css"}
"""File outside docs/ -> its path in the site."""

_FENCE = r"^(?P<indent> *)```(?P<language>\w*).*\n(?P<code>(?:.*\n)*?)(?P=indent)```$"
_SPAN = r"`[^`]+`"
_LINK = r"(?P<image>!?)\[(?P<label>(?:`[^`]+`|[^\]`])*)\]\((?P<target>[^)\s]+)\)"
_ELEMENT = re.compile(f"{_FENCE}|{_SPAN}|{_LINK}", re.MULTILINE)
"""Code spans are matched only so that their content is skipped."""

log = logging.getLogger("mkdocs.hooks.site")  # a strict build fails on warnings from loggers below "mkdocs"


def on_config(config: MkDocsConfig) -> None:
    """Appends the design documents to the navigation, and makes anchors the same as on GitHub."""
    assert config.nav is not None
    config.nav[-1]["Internals"] += [
        {"Architecture" if package == "." else f"Design: {package}": INCLUDED[path]}
        for path, package in DESIGNS.items()
    ]
    config.mdx_configs["toc"]["slugify"] = _github_anchor
    config.watch += [str(path) for path in INCLUDED if path.exists()]


def _github_anchor(heading: str, separator: str) -> str:
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", separator)


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Adds the files from outside docs/."""
    for path, uri in INCLUDED.items():
        files.append(File.generated(config, uri, abs_src_path=str(path)))


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Returns the page with its links and code blocks translated."""

    def translate(found: re.Match[str]) -> str:
        if found["target"]:
            return _link(found, page.file)
        return found[0] if found["code"] is None else _code_block(found)

    return _ELEMENT.sub(translate, markdown)


def _code_block(found: re.Match[str]) -> str:
    """Drops the label after the language. MkDocs has no fences inside lists, so those become indented blocks."""
    if not found["indent"]:
        return f"```{found['language']}\n{found['code']}```"
    list_depth = (len(found["indent"]) + 3) // 4
    return "\n" + textwrap.indent(textwrap.dedent(found["code"]), "    " * (list_depth + 1))


def _link(found: re.Match[str], file: File) -> str:
    path, hash_sign, anchor = found["target"].partition("#")
    if not path or re.match(r"[a-z]+:|/", path):
        return found[0]
    assert file.abs_src_path is not None
    target = Path(os.path.normpath(Path(file.abs_src_path).parent / path))
    if target in INCLUDED:
        uri = INCLUDED[target]
    elif target.is_relative_to(DOCS):
        uri = target.relative_to(DOCS).as_posix()
    else:
        return _mention(found["label"], target, file)
    relative = posixpath.relpath(uri, posixpath.dirname(file.src_uri) or ".")
    return f"{found['image']}[{found['label']}]({relative}{hash_sign}{anchor})"


def _mention(label: str, target: Path, file: File) -> str:
    """Returns the text that replaces a link to a file of the repository that is not part of the site."""
    if not target.exists() or not target.is_relative_to(CHECKOUT):
        log.warning("%s links to %s, which is not in the repository", file.src_uri, target)
        return label
    name = target.relative_to(CHECKOUT).as_posix()
    return f"`{name}`" if label.strip("`/") in (name, target.name) else f"{label} (`{name}` in the source tree)"
