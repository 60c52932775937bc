"""Assembles the build: a relocatable directory with Python, its C libraries, raftmft and the locked dependencies.

    BUILD            the name of this build: version, revision and a hash of all other files
    bin/             raftmft and python
    lib/             shared libraries, and Python's modules with their bytecode
    share/doc/       the third-party notices and the bill of materials

Nothing in it is written at run time.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from raftmft import __version__
from scripts.dependencies import components, conda, notices
from scripts.dependencies.lockfile import CHECKOUT
from scripts.packaging import elf

FILES = Path(__file__).with_name("files")
GROUPS = {"base", "queues", "traces"}
NOTICES = "share/doc/raftmft"
UNUSED_MODULES = (
    "__pycache__",
    "site-packages",
    "config-*",
    "ensurepip",
    "idlelib",
    "test",
    "tkinter",
    "turtle*",
    "curses",
    "pydoc_data",
    "_test*",
    "_ctypes_test*",
    "_xx*",
    "xx*",
    "_tkinter*",
    "_curses*",
    "readline*",
    "_zstd*",
)
SYSTEM_ZONES = "/usr/share/zoneinfo:/usr/lib/zoneinfo:/usr/share/lib/zoneinfo:/etc/zoneinfo"
_WHEEL_POLICY = f"""\
def manylinux_compatible(major, minor, architecture):
    return (major, minor) <= ({conda.OLDEST_GLIBC.replace(".", ", ")})
"""
"""The module _manylinux of PEP 600. It keeps pip from choosing wheels for the newer glibc of this machine."""


def build(root: Path, work: Path, revision: str) -> Path:
    """Creates the build in the new directory `root`, and returns raftmft's wheel, which is in `work`."""
    print("downloading Python", file=sys.stderr)
    runtime = conda.install(prefix := work / "conda")
    library = _copy_python(prefix, root)
    packages = _install_packages(prefix, work).rename(library / "site-packages")
    for model in packages.glob("botocore/data/*/"):  # models of AWS services; raftmft only signs requests
        shutil.rmtree(model)
    shutil.copy(FILES / "sitecustomize.py", packages)
    shutil.copy(FILES / "unpack.py", library / "raftmft_unpack.py")
    shutil.copy(FILES / "raftmft", root / "bin")
    notices.write(root / NOTICES, [*runtime, *components.installed(GROUPS, [str(packages)])])

    print("compiling and checking the build", file=sys.stderr)
    elf.strip(elf.binaries(root))
    elf.check(root)
    # Bytecode that is never validated starts fastest, and stays valid when a package manager changes timestamps.
    subprocess.run(
        [
            root / "bin/python",
            "-I",
            "-B",
            "-m",
            "compileall",
            "-q",
            "-f",
            "-j0",
            "-s",
            root,
            "-p",
            conda.COMPILED_IN_PREFIX,
            "--invalidation-mode",
            "unchecked-hash",
            library,
        ],
        check=True,
    )
    (root / "BUILD").write_text(f"{__version__}-{revision}-{_digest(root)[:12]}\n")
    for path in (root, *root.rglob("*")):
        if not path.is_symlink():
            path.chmod(0o755 if path.is_dir() or path.parent == root / "bin" else 0o644)
    return next(work.glob("raftmft-*.whl"))


def _copy_python(prefix: Path, root: Path) -> Path:
    """Copies the interpreter, its standard library and the libraries that they load. Returns the standard library."""
    interpreter = (prefix / "bin/python3").resolve()
    library = root / "lib" / interpreter.name
    shutil.copytree(prefix / "lib" / interpreter.name, library, ignore=shutil.ignore_patterns(*UNUSED_MODULES))
    (root / "bin").mkdir()
    shutil.copy(interpreter, root / "bin/python")
    waiting = elf.binaries(root)
    while waiting:
        for name in elf.libraries(elf.needs(waiting.pop())):
            if (prefix / "lib" / name).exists() and not (root / "lib" / name).exists():
                waiting.append(Path(shutil.copy(prefix / "lib" / name, root / "lib")))
    # Like any other Python, it prefers the host's time zones, which the host keeps up to date.
    for file in library.glob("_sysconfigdata*.py"):
        file.write_text(re.sub(r"""(['"]TZPATH['"]: )(\s*'[^']*')+""", rf"\1'{SYSTEM_ZONES}'", file.read_text()))
    return library


def _install_packages(prefix: Path, work: Path) -> Path:
    """Installs raftmft and its dependencies for the Python in `prefix`, and returns their directory."""
    environment = work / "environment"
    policy = work / "policy"
    policy.mkdir()
    (policy / "_manylinux.py").write_text(_WHEEL_POLICY)
    subprocess.run([prefix / "bin/python3", "-I", "-m", "venv", "--without-pip", environment], check=True)
    variables = {**os.environ, "PYTHONPATH": str(policy), "RAFTMFT_COMPILE": "no"}
    subprocess.run([CHECKOUT / "scripts/install", environment, work], env=variables, check=True)
    return next(environment.glob("lib/*/site-packages"))


def _digest(root: Path) -> str:
    digest = hashlib.sha256()
    for path in sorted(path for path in root.rglob("*") if path.is_file()):
        digest.update(bytes(path.relative_to(root)) + b"\0" + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()
