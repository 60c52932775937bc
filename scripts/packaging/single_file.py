"""Packs a build into one executable file that unpacks itself once, and then starts without any further work.

    files/launcher.sh    a POSIX shell script with the checksum of everything below its third line
    parts                Python and the few modules that it needs to read the archive, uncompressed
    archive              all other files, as .tar.xz, or as .tar in a trial build

Minimal hosts lack tar and xz, so the script uses only coreutils: it copies the parts out with dd, and lets that Python
unpack the rest (files/unpack.py). PyInstaller and makeself unpack to /tmp at every start, which is slow and fails with
noexec.
"""

from __future__ import annotations

import hashlib
import io
import platform
import re
import subprocess
import tarfile
from collections.abc import Sequence
from pathlib import Path

from raftmft import __version__
from scripts.dependencies.conda import OLDEST_GLIBC
from scripts.packaging.runtime import FILES

LOADERS = {"x86_64": "/lib64/ld-linux-x86-64.so.2", "aarch64": "/lib/ld-linux-aarch64.so.1"}
XZ_PRESET = 1
"""The default of 6 makes the file somewhat smaller, but takes several times as long."""
BLOCK_BYTES = 4096
_LIST_LOADED_FILES = """
import raftmft_unpack, sys
print(*(getattr(module, "__file__", "") for module in sys.modules.values()), sep="\\n")
print(*(line.split(maxsplit=5)[-1] for line in open("/proc/self/maps")), sep="")
"""


def build(runtime: Path, out: Path, *, compress: bool = True) -> Path:
    """Writes the file to the directory `out`, and returns its path."""
    loaded = subprocess.run(
        [runtime / "bin/python", "-I", "-S", "-B", "-X", "utf8", "-c", _LIST_LOADED_FILES],
        check=True,
        capture_output=True,
        text=True,
    ).stdout
    parts = sorted({path for path in map(Path, loaded.splitlines()) if path.is_relative_to(runtime)})
    file = out / f"raftmft-{__version__}-linux-{platform.machine()}"
    file.unlink(missing_ok=True)
    file.write_bytes(packed(runtime, parts, compress=compress))
    file.chmod(0o755)
    return file


def packed(runtime: Path, parts: Sequence[Path], *, compress: bool = True) -> bytes:
    """Returns the content of the file. `parts` are the files that are needed before the archive can be read."""
    paths = sorted(runtime.rglob("*"))
    archive = io.BytesIO()
    if compress:
        tar = tarfile.open(fileobj=archive, mode="w:xz", preset=XZ_PRESET)
    else:
        tar = tarfile.open(fileobj=archive, mode="w")
    with tar:
        for path in paths:
            if path not in parts:
                tar.add(path, path.relative_to(runtime), recursive=False, filter=_anonymous)
    name = (runtime / "BUILD").read_text().strip()
    values = {
        "ARCHITECTURE": platform.machine(),
        "LOADER": LOADERS[platform.machine()],
        "GLIBC": OLDEST_GLIBC,
        "MEGABYTES": str(sum(path.stat().st_size + BLOCK_BYTES // 2 for path in paths) // 10**6 + 1),
        "PARTS": "\n".join(f"{part.stat().st_size} {part.relative_to(runtime)}" for part in parts),
        "BUILD": name,
    }
    script = re.sub(r"@([A-Z]+)@", lambda found: values.get(found[1], found[0]), (FILES / "launcher.sh").read_text())
    script = script.replace("@OFFSET@", f"{len(script.encode()) + 64 - len('@CHECKSUM@'):<8}")
    top, _, rest = script.partition("@CHECKSUM@\n")
    checked = b"".join([rest.encode(), *(part.read_bytes() for part in parts), archive.getvalue()])
    return f"{top}{hashlib.sha256(checked).hexdigest()}\n".encode() + checked


def _anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = ""
    entry.mtime = int(entry.mtime)  # a fraction would need an extended header for each file
    return entry
