"""Builds the .deb from the templates in deploy/debian."""

from __future__ import annotations

import hashlib
import math
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from raftmft import __version__
from scripts.packaging.system_files import CHECKOUT, CONFIGURATION, fill, shell_functions, stage, write

TEMPLATES = CHECKOUT / "deploy/debian"


def build(runtime: Path, out: Path, revision: str) -> Path:
    """Writes a package to `out` that installs `runtime` as /usr/lib/raftmft, and returns its path."""
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    package = out / f"raftmft_{__version__}-{revision}_{architecture}.deb"
    with TemporaryDirectory() as folder:
        root = Path(folder)
        # The units stay in /lib, as in earlier releases: dpkg can lose a file that moves between /lib and /usr/lib.
        stage(runtime, root, units="lib/systemd/system", zsh_completions="usr/share/zsh/vendor-completions")
        files = sorted(path for path in root.rglob("*") if path.is_file() and not path.is_symlink())
        size_kib = sum(math.ceil(path.stat().st_size / 1024) for path in files)
        control = fill(
            TEMPLATES / "control", version=__version__, revision=revision, architecture=architecture, kib=str(size_kib)
        )
        checksums = [f"{_md5(path)}  {path.relative_to(root)}\n" for path in files if path != root / CONFIGURATION]
        write(root / "DEBIAN/control", control.encode())
        write(root / "DEBIAN/md5sums", "".join(checksums).encode())
        write(root / "DEBIAN/conffiles", f"/{CONFIGURATION}\n".encode())
        for name in ("postinst", "prerm", "postrm"):
            write(root / "DEBIAN" / name, maintainer_script(name).encode(), 0o755)
        (root / "DEBIAN").chmod(0o755)
        # Ubuntu's default is zstd, which dpkg reads only from Debian 12 on.
        subprocess.run(
            ["dpkg-deb", "--root-owner-group", "-Zxz", "-z1", "--build", root, package],
            check=True,
            stdout=subprocess.DEVNULL,
        )
    return package


def maintainer_script(name: str) -> str:
    return fill(TEMPLATES / name, functions=shell_functions())


def _md5(path: Path) -> str:
    return hashlib.md5(path.read_bytes(), usedforsecurity=False).hexdigest()
