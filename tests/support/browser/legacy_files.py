"""Finds in the git history what the pages of the releases without a bundle request."""

from __future__ import annotations

import io
import posixpath
import re
import subprocess
import tarfile
from collections import defaultdict
from pathlib import Path

from tests.support.cluster.released import RELEASED_0_2, RELEASED_0_3, RELEASED_0_4

RELEASES = {"panel": (RELEASED_0_2, RELEASED_0_3, RELEASED_0_4), "client": (RELEASED_0_3, RELEASED_0_4)}
_REFERENCE = re.compile(r'(?:(?:import|export) (?:\{([^}]*)\}|(\*)|\* as \w+) from |import[ (])"(\.[^"]+)"')
_SHARED_IN_0_3 = {"format.js": "format.js", "phrases.js": "phrases.js", "shared/icons.js": "widgets/icons.js"}


def requested_files(application: str) -> dict[str, set[str]]:
    """The path of each script and style sheet of "client" or "panel", with the names that are imported from it."""
    requested: dict[str, set[str]] = defaultdict(set)
    for commit in RELEASES[application]:
        files = _sources(application, commit)
        names = {path: set() for path in re.findall(r'"/static/([^"]+\.(?:js|css))"', files["index.html"])}
        forwarded = []
        for path in (path for path in files if path.endswith(".js") and "vendor/" not in path):
            names.setdefault(path, set())
            for listed, star, specifier in _REFERENCE.findall(files[path]):
                target = posixpath.normpath(posixpath.join(posixpath.dirname(path), specifier))
                names.setdefault(target, set()).update(re.findall(r"(?:^|,)\s*([\w$]+)", listed))
                if star:
                    forwarded.append((path, target))
        for path, target in forwarded:
            names[target] |= names[path]
        for path, imported in names.items():
            requested[path] |= imported
    return requested


def _sources(application: str, commit: str) -> dict[str, str]:
    panel = _read(commit, "web")
    if application == "panel":
        return panel
    shared = _SHARED_IN_0_3 if commit == RELEASED_0_3 else {path: path for path in panel if path.startswith("shared/")}
    return _read(commit, "web_client") | {path: panel[source] for path, source in shared.items()}


def _read(commit: str, folder: str) -> dict[str, str]:
    data = subprocess.check_output(["git", "archive", f"{commit}:raftmft/{folder}"], cwd=Path(__file__).parents[3])
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        return {entry.name: archive.extractfile(entry).read().decode() for entry in archive if entry.isfile()}
