"""Builds the single file, a .deb and an RPM with the same content, and a wheel, with notices and checksums."""

from __future__ import annotations

import argparse
import hashlib
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from raftmft import __version__
from scripts.dependencies import notices
from scripts.dependencies.lockfile import CHECKOUT
from scripts.packaging import deb, rpm, runtime, single_file

PACKAGES = {"the .deb": ("dpkg-deb", deb.build), "the RPM": ("rpmbuild", rpm.build)}


def build(out: Path, revision: str, formats: list[str], *, compress: bool) -> list[Path]:
    """Returns the files that it has written to `out`."""
    with TemporaryDirectory(prefix="raftmft-package-") as folder:
        work = Path(folder).resolve()
        work.chmod(0o755)
        wheel = runtime.build(root := work / "build", work, revision)
        print(f"packing {', '.join(['the single file', *formats])}", file=sys.stderr)
        out.mkdir(parents=True, exist_ok=True)
        with ThreadPoolExecutor() as pool:
            jobs = [
                pool.submit(single_file.build, root, out, compress=compress),
                *(pool.submit(PACKAGES[name][1], root, out, revision) for name in formats),
            ]
        copies = {
            wheel: wheel.name,
            root / runtime.NOTICES / notices.NOTICES: notices.NOTICES,
            root / runtime.NOTICES / notices.BILL_OF_MATERIALS: f"raftmft-{__version__}.cdx.json",
        }
        files = [job.result() for job in jobs] + [Path(shutil.copy(path, out / name)) for path, name in copies.items()]
    sums = out / "SHA256SUMS"
    sums.write_text("".join(f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files))
    return [*files, sums]


def main() -> None:
    """Runs ./scripts/package."""
    parser = argparse.ArgumentParser(
        prog="scripts/package",
        description=__doc__,
        epilog="It needs micromamba and binutils. Example: ./scripts/package dist 2",
    )
    parser.add_argument("directory", nargs="?", type=Path, default=CHECKOUT / "dist", help="default: dist")
    parser.add_argument("revision", nargs="?", default="1", help="the revision of the packages; default: 1")
    parser.add_argument("--no-packages", action="store_true", help="build neither the .deb nor the RPM")
    parser.add_argument(
        "--no-compression", action="store_true", help="for trials: the single file is larger, but is built faster"
    )
    options = parser.parse_args()
    if not re.fullmatch(r"[0-9A-Za-z][0-9A-Za-z.+~]*", options.revision):
        parser.error("a revision consists of letters, digits and . + ~")
    if not all(map(shutil.which, ("strip", "readelf"))):
        sys.exit("strip and readelf are needed; install binutils")
    formats = []
    for name, (tool, _) in {} if options.no_packages else PACKAGES.items():
        if shutil.which(tool):
            formats.append(name)
        else:
            print(f"{name} is not built, because {tool} is not installed", file=sys.stderr)
    os.umask(0o022)
    try:
        files = build(options.directory.resolve(), options.revision, formats, compress=not options.no_compression)
        print(*files, sep="\n")
    except subprocess.CalledProcessError as error:
        sys.exit(f"{Path(error.cmd[0]).name} failed with exit code {error.returncode}")
    except OSError as error:
        sys.exit(f"{error.filename or options.directory}: {error.strerror}")


if __name__ == "__main__":
    main()
