"""Strips the programs and libraries of a build, and checks what they need from the host. Uses binutils."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path

from scripts.dependencies.conda import OLDEST_GLIBC

HOST_LIBRARIES = re.compile(r"ld-linux.*|lib(c|m|dl|rt|util|pthread|gcc_s|stdc\+\+)\.so\.\d")
"""The C library and the compiler's runtime. Only protobuf uses libstdc++, and it also works without it."""
NEWEST_VERSIONS = {"GLIBC": OLDEST_GLIBC, "GCC": "7.0.0", "GLIBCXX": "3.4.24", "CXXABI": "1.3.11"}
"""The newest symbol versions that every system with that glibc has (the policy manylinux_2_28)."""


def binaries(root: Path) -> list[Path]:
    """Returns the ELF files below `root`."""
    candidates = (path for path in sorted([*root.glob("bin/*"), *root.rglob("*.so*")]) if path.is_file())
    return [path for path in candidates if not path.is_symlink() and path.read_bytes().startswith(b"\x7fELF")]


def strip(paths: Collection[Path]) -> None:
    """Removes debugging information. The symbol tables stay, so that profilers can name functions."""
    subprocess.run(["strip", "--strip-debug", *paths], check=True)


def needs(path: Path) -> str:
    """Returns readelf's description of the libraries and symbol versions that a file needs."""
    return subprocess.run(
        ["readelf", "--wide", "--dynamic", "--version-info", path],
        check=True,
        capture_output=True,
        text=True,
        env={**os.environ, "LC_ALL": "C"},
    ).stdout


def libraries(description: str) -> list[str]:
    """Returns the names of the libraries in the result of `needs`."""
    return re.findall(r"\(NEEDED\).*\[(.+)\]", description)


def problems(description: str, bundled: Collection[str]) -> list[str]:
    """Returns what a file needs that neither the build nor the oldest supported host has."""
    missing = [name for name in libraries(description) if name not in bundled and not HOST_LIBRARIES.fullmatch(name)]
    versions = re.findall(rf"Name: ({'|'.join(NEWEST_VERSIONS)})_(\S+) +Flags: none +Version", description)
    return missing + [
        f"{family}_{version}"
        for family, version in versions
        if not re.fullmatch(r"[\d.]+", version) or _number(version) > _number(NEWEST_VERSIONS[family])
    ]


def check(root: Path) -> None:
    """Exits if any file below `root` would not load on the oldest supported host."""
    bundled = {path.name for path in root.rglob("*.so*")}
    for path in binaries(root):
        if found := problems(needs(path), bundled):
            sys.exit(
                f"{path.relative_to(root)} needs {', '.join(found)}, which a host with glibc {OLDEST_GLIBC} may "
                "lack; lock another version of it"
            )


def _number(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))
