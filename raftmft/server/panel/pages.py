"""Serves the static files in raftmft/web, and those that are generated from the features and their models.

They are read at startup, so that after a package upgrade the panel still matches the version that is running.
"""

from __future__ import annotations

import json
from functools import cache
from pathlib import Path

from blake3 import blake3
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from raftmft.core.audit.kinds import KINDS as AUDIT_KINDS
from raftmft.node.api.guard import STATIC
from raftmft.server.features import FEATURES
from raftmft.server.panel.forms import definitions

FOLDER = Path(__file__).parents[2] / "web"
KINDS = {".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml",
         ".txt": "text/plain"}


@cache
def static_files() -> dict[str, tuple[bytes, str]]:
    """Returns the content and the media type of each file, by its name."""
    files = {path.relative_to(FOLDER).as_posix(): (path.read_bytes(), KINDS[path.suffix])
             for path in FOLDER.rglob("*") if path.suffix in KINDS}
    constants = {"DEFINITIONS": definitions(), "AUDIT_KINDS": AUDIT_KINDS}
    exports = "".join(f"export const {name} = {json.dumps(value)};\n" for name, value in constants.items())
    files["definitions.js"] = exports.encode(), KINDS[".js"]
    folders = [feature.panel for feature in FEATURES if feature.panel]
    for name in ("pages.js", "actions.js", "texts.js"):
        files[f"features/{name}"] = _list_of_modules([f"./{folder}/{name}" for folder in folders]), KINDS[".js"]
    files["features/style.css"] = b"".join(files[f"features/{one}/style.css"][0] for one in folders), KINDS[".css"]
    return files


def _list_of_modules(paths: list[str]) -> bytes:
    """Returns a module that exports the modules at `paths` as the array FEATURES."""
    modules = {f"feature{number}": path for number, path in enumerate(paths)}
    imports = "".join(f'import * as {name} from "{path}";\n' for name, path in modules.items())
    return f"{imports}export const FEATURES = [{', '.join(modules)}];\n".encode()


def open_routes() -> list[Route]:
    """Returns the routes for the page and its static files, which need no authentication."""
    files = static_files()

    async def give(request: Request) -> Response:
        found = files.get(request.path_params.get("name", "index.html"))
        if found is None:
            raise HTTPException(404)
        headers = {"etag": f'"{blake3(found[0]).hexdigest(12)}"', "cache-control": "no-cache"}
        if request.headers.get("if-none-match") == headers["etag"]:
            return Response(status_code=304, headers=headers)
        return Response(found[0], headers=headers, media_type=found[1])

    return [Route("/", give), Route(STATIC + "{name:path}", give)]
