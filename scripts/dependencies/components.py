"""Finds the third-party software in an installation, with its licenses.

Python packages describe themselves in their metadata. The JavaScript libraries are listed in the `libraries.toml` of
each `vendor` directory.
"""

from __future__ import annotations

import json
import re
import sys
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field
from importlib.metadata import Distribution, distributions

from scripts.dependencies.lockfile import CHECKOUT, select

ACCEPTED = {
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "CC0-1.0",
    "MIT",
    "MIT-0",
    "PSF-2.0",
    "Python-2.0",
    "0BSD",
    "Zlib",
    "bzip2-1.0.6",
    "blessing",
    "EPL-2.0",
    "LGPL-2.1-or-later",
    "LGPL-3.0-or-later",
    "MPL-2.0",
}
"""The licenses under which a library may be bundled. The last four require that its source code is available."""
SPDX = {
    "beautifulsoup4": "MIT",
    "cronsim": "BSD-3-Clause",
    "jinja2": "BSD-3-Clause",
    "ldap3": "LGPL-3.0-or-later",
    "markdown-it-py": "MIT",
    "mdurl": "MIT",
    "priority": "MIT",
    "segno": "BSD-3-Clause",
    "sortedcontainers": "Apache-2.0",
    "pyasn1-modules": "BSD-2-Clause",
    "uvloop": "MIT OR Apache-2.0",
}
"""The licenses of packages whose metadata has no SPDX expression, according to their license files."""
LINKED = {
    "argon2-cffi-bindings": {"argon2": "CC0-1.0 OR Apache-2.0"},
    "cffi": {"libffi": "MIT"},
    "inflate64": {"zlib": "Zlib"},
    "pyyaml": {"libyaml": "MIT"},
    "uvloop": {"libuv": "MIT"},
}
"""The C libraries in wheels that have no bill of materials of their own."""
_LICENSE_FILE = re.compile(r"\.dist-info/(licenses/|LICEN[CS]E|COPYING|NOTICE|AUTHORS)", re.IGNORECASE)


@dataclass(frozen=True)
class Component:
    """A library. `license` is an SPDX expression, `texts` has its license files, and `parts` what is built into it."""

    name: str
    license: str
    version: str = ""
    purl: str = ""
    website: str = ""
    texts: dict[str, str] = field(default_factory=dict)
    parts: tuple[Component, ...] = ()


def _declared_parts(package: Distribution) -> Iterator[Component]:
    """Yields the components from a wheel's own bills of materials (PEP 770)."""
    for file in package.files or ():
        if not file.match("*.dist-info/sboms/*.json"):
            continue
        for part in json.loads(file.read_text()).get("components", ()):
            licenses = [each.get("expression") or each["license"].get("id") for each in part.get("licenses", ())]
            purl = part.get("purl", "").partition("?")[0]  # the rest may be a path on the machine that built it
            yield Component(part["name"], " AND ".join(filter(None, licenses)), part.get("version", ""), purl)


def _website(package: Distribution) -> str:
    pairs = (line.split(",", 1) for line in package.metadata.get_all("Project-URL", []))
    urls = {label.lower(): url.strip() for label, url in pairs}
    preferred = [urls[label] for label in ("source", "source code", "repository", "code", "homepage") if label in urls]
    return next(iter([*preferred, *package.metadata.get_all("Home-page", []), *urls.values()]), "")


def _python_package(name: str, package: Distribution) -> Component:
    metadata = package.metadata.json
    expression = metadata.get("license_expression") or SPDX.get(name) or metadata.get("license", "")
    texts = {
        "/".join(file.parts[1:]): file.read_binary().decode(errors="replace")
        for file in package.files or ()
        if _LICENSE_FILE.search(str(file))
    }
    parts = {(part.name, part.version): part for part in _declared_parts(package)}
    linked = [Component(*pair) for pair in LINKED.get(name, {}).items()]
    return Component(
        name,
        str(expression),
        package.version,
        f"pkg:pypi/{name}@{package.version}",
        _website(package),
        texts,
        (*parts.values(), *linked),
    )


def _javascript_libraries() -> Iterator[Component]:
    for listing in sorted(CHECKOUT.glob("raftmft/**/vendor/libraries.toml")):
        for name, library in tomllib.loads(listing.read_text()).items():
            texts = {file.name: file.read_text("utf-8") for file in listing.parent.glob(f"{name}-*LICENSE*")}
            parts = tuple(
                Component(part, license, purl=f"pkg:npm/{part}")
                for part, license in library.get("contains", {}).items()
            )
            yield Component(
                name,
                library["license"],
                library["version"],
                f"pkg:npm/{name}@{library['version']}",
                library["website"],
                texts,
                parts,
            )


def check(component: Component) -> None:
    """Exits unless a library has a license file, and may be bundled under one of its licenses."""
    if not any(set(choice.split(" AND ")) <= ACCEPTED for choice in component.license.split(" OR ")):
        sys.exit(
            f"{component.name} has the license {component.license[:60]!r}; review it, and add it to ACCEPTED or "
            "SPDX in scripts/dependencies/components.py"
        )
    if not component.texts:
        sys.exit(f"{component.name} has no license file, so it cannot be bundled")


def installed(groups: set[str], path: list[str] = sys.path) -> list[Component]:
    """Returns the packages on `path` from some groups of the lock file, and the JavaScript libraries."""
    # Packages for other platforms are not installed.
    found = [
        _python_package(name, package)
        for name in sorted({entry.name for entry in select(groups)})
        if (package := next(iter(distributions(name=name, path=path)), None))
    ]
    found += _javascript_libraries()
    for component in found:
        check(component)
    return found
