"""Turns the source files of a browser application into its page and its bundle."""

from __future__ import annotations

import base64
import gzip
import hashlib
import json
import re
from collections.abc import Mapping
from pathlib import Path

from raftmft.assets.linker import link
from raftmft.immutable import immutable

PACKAGE = Path(__file__).parents[1]
STARTUP = PACKAGE / "web" / "startup"
BUNDLE = "bundle.js"
"""Pages of every version ask for this name, so it must never change."""
MEDIA_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".mjs": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".svg": "image/svg+xml",
    ".txt": "text/plain; charset=utf-8",
}
_STYLE = re.compile(r' *<link rel="stylesheet" href="/static/([^"]+)">\n')
_LIBRARY = re.compile(r' *<script defer src="/static/([^"]+)"></script>\n')
_ENTRY = '<script type="module" src="/static/main.js"></script>'
_SOURCE_MAP = re.compile(r"^//# sourceMappingURL=.*", re.MULTILINE)
_ACCEPTS_GZIP = re.compile(r"(?:^|,)gzip(?:;q=(?:1|0\.0*[1-9])|,|$)")


@immutable
class Asset:
    """The body and headers of a response, and its compressed form if it has one."""

    body: bytes
    headers: dict[str, str]
    compressed: Asset | None = None

    def reply(self, request_headers: Mapping[str, str]) -> tuple[int, bytes, dict[str, str]]:
        """Returns the status, body and headers for a GET request."""
        encodings = request_headers.get("accept-encoding", "").replace(" ", "").lower()
        chosen = self.compressed if self.compressed and _ACCEPTS_GZIP.search(encodings) else self
        if is_cached(request_headers, chosen.headers["etag"]):
            return 304, b"", chosen.headers
        return 200, chosen.body, chosen.headers


@immutable
class Site:
    """All that a browser can load of an application. `static` has the files below /static/, by their path there."""

    page: Asset
    static: dict[str, Asset]


def is_cached(request_headers: Mapping[str, str], etag: str) -> bool:
    """Returns whether the client already has the response with this ETag."""
    # A proxy that compresses a response makes its ETag weak.
    return etag in [tag.strip().removeprefix("W/") for tag in request_headers.get("if-none-match", "").split(",")]


def read_sources(folder: Path, prefix: str = "") -> dict[str, bytes]:
    """Returns the content of the source files below a folder, by `prefix` and their relative path."""
    return {
        prefix + path.relative_to(folder).as_posix(): path.read_bytes()
        for path in folder.rglob("*")
        if path.suffix in MEDIA_TYPES
    }


def build_site(name: str, sources: Mapping[str, bytes], policy: str) -> Site:
    """Returns the application "client" or "panel". `policy` is the Content-Security-Policy of its port.

    Raises ValueError if the modules cannot be linked.
    """
    template = sources["index.html"].decode()
    static = {path: _asset(path, content) for path, content in sources.items() if path.endswith((".svg", ".txt"))}
    script = _bundle(name, template, sources, (STARTUP / "prepare.js").read_text()).encode()
    vary = {"vary": "accept-encoding"}
    compressed = _asset(BUNDLE, gzip.compress(script, 6, mtime=0), vary | {"content-encoding": "gzip"})
    static[BUNDLE] = _asset(BUNDLE, script, vary, compressed)
    return Site(_page(template, (STARTUP / "loader.js").read_text(), policy), static)


def _page(template: str, loader: str, policy: str) -> Asset:
    inline = f"\n{loader}loadBundle();\n"
    digest = base64.b64encode(hashlib.sha256(inline.encode()).digest()).decode()
    # Both tags share one request. The second suffices if a proxy adds a policy that blocks the first.
    tags = f'<script type="module">{inline}</script>\n    <script type="module" src="/static/{BUNDLE}"></script>'
    page = _STYLE.sub("", _LIBRARY.sub("", template)).replace(_ENTRY, tags)
    policy = policy.replace("script-src 'self'", f"script-src 'self' 'sha256-{digest}'")
    return _asset("index.html", page.encode(), {"content-security-policy": policy})


def _bundle(name: str, template: str, sources: Mapping[str, bytes], prepare: str) -> str:
    styles = [sources[path].decode() for path in _STYLE.findall(template)]
    libraries = [sources[path].decode() + "\n;" for path in _LIBRARY.findall(template)]
    script = "\n".join(
        [
            "export const $modules = {};",
            f"{{\n{prepare}preparePage({json.dumps(name)}, {json.dumps(styles)});\n}}",
            # The libraries that the page names are classic scripts, in which `this` is the window.
            "(function () {",
            *libraries,
            link(sources, "main.js"),
            "}).call(globalThis);\n",
        ]
    )
    return _SOURCE_MAP.sub("", script)


def _asset(path: str, body: bytes, headers: Mapping[str, str] | None = None, compressed: Asset | None = None) -> Asset:
    return Asset(
        body,
        {
            "content-type": MEDIA_TYPES[Path(path).suffix],
            "cache-control": "no-cache",
            "etag": f'"{hashlib.sha256(body).hexdigest()[:24]}"',
            **(headers or {}),
        },
        compressed,
    )
