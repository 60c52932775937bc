"""Writes the third-party notices and the CycloneDX bill of materials of this interpreter's installation.

Usage: python -m scripts.dependencies.notices DIRECTORY GROUP,... The same installation always gives the same files.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from raftmft import __version__
from scripts.dependencies.components import Component, installed

NOTICES = "THIRD-PARTY-NOTICES.txt"
BILL_OF_MATERIALS = "sbom.cdx.json"
INTRODUCTION = f"""\
Third-party software in raftmft {__version__}

raftmft is licensed under the Apache License 2.0. It is distributed with the
libraries below, which are unmodified and remain under their own licenses.

The libraries under the LGPL, the EPL and the MPL are included as source code,
in the directory site-packages of this installation. You may modify or replace
them there, and then delete their __pycache__ directories. asyncssh is
distributed under the EPL, not under the GPL.

The exception is inflate64, which is a shared library in that directory and may
be replaced too. It is distributed under version 3 of the LGPL. The source code
of each of its versions is at https://github.com/miurahr/inflate64.
"""


def _row(component: Component) -> str:
    return f"  {component.name:42} {component.version:18} {component.license or 'not declared'}"


def notices(components: list[Component]) -> str:
    """Returns a list of the libraries, followed by the license files of each."""
    lines = [INTRODUCTION, *map(_row, components)]
    for component in components:
        lines += [
            "",
            "=" * 79,
            f"{component.name} {component.version}",
            f"License: {component.license}",
            f"Project: {component.website or component.purl}",
        ]
        if component.parts:
            lines += ["Built with:", *map(_row, component.parts)]
        for name, text in sorted(component.texts.items()):
            lines += ["", f"--- {name}", "", *text.rstrip().splitlines()]
    return "\n".join(lines) + "\n"


def _cyclonedx(component: Component) -> dict[str, object]:
    fields = {
        "type": "library",
        "name": component.name,
        "version": component.version,
        "purl": component.purl,
        "licenses": component.license and [{"expression": component.license}],
        "externalReferences": component.website and [{"type": "website", "url": component.website}],
        "components": [_cyclonedx(part) for part in component.parts],
    }
    return {key: value for key, value in fields.items() if value}


def bill_of_materials(components: list[Component]) -> str:
    """Returns a CycloneDX 1.6 document in JSON."""
    product = _cyclonedx(Component("raftmft", "Apache-2.0", __version__))
    return (
        json.dumps(
            {
                "bomFormat": "CycloneDX",
                "specVersion": "1.6",
                "version": 1,
                "metadata": {"component": product | {"type": "application", "bom-ref": "raftmft"}},
                "components": [_cyclonedx(component) | {"bom-ref": component.purl} for component in components],
                "dependencies": [{"ref": "raftmft", "dependsOn": [component.purl for component in components]}],
            },
            indent=2,
        )
        + "\n"
    )


def write(directory: Path, components: list[Component]) -> None:
    """Writes both files."""
    directory.mkdir(parents=True, exist_ok=True)
    (directory / NOTICES).write_text(notices(components), "utf-8")
    (directory / BILL_OF_MATERIALS).write_text(bill_of_materials(components), "utf-8")


if __name__ == "__main__":
    write(Path(sys.argv[1]), installed(set(sys.argv[2].split(","))))
