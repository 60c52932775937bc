"""Builds the RPM from deploy/rpm/raftmft.spec."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from raftmft import __version__
from scripts.packaging.system_files import CHECKOUT, fill, shell_functions, stage


def build(runtime: Path, out: Path, revision: str) -> Path:
    """Writes a package to `out` that installs `runtime` as /usr/lib/raftmft, and returns its path."""
    with TemporaryDirectory() as folder:
        top = Path(folder)
        stage(runtime, top / "staged", units="usr/lib/systemd/system", zsh_completions="usr/share/zsh/site-functions")
        (top / "raftmft.spec").write_text(spec(revision))
        # rpmbuild guesses the type of each file, even without automatic dependencies. With libmagic's full database,
        # that takes longer than the compression.
        (top / "magic").write_text("0 string \\177ELF ELF\n")
        macros = {"_topdir": top, "_rpmdir": top / "RPMS", "_dbpath": top / "database", "staged": top / "staged"}
        definitions = [f"--define={name} {value}" for name, value in macros.items()]
        done = subprocess.run(
            ["rpmbuild", "-bb", "--quiet", *definitions, top / "raftmft.spec"],
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env={**os.environ, "MAGIC": str(top / "magic")},
        )
        if done.returncode:
            sys.stderr.write(done.stdout)
            done.check_returncode()
        (package,) = top.glob("RPMS/*/*.rpm")
        return Path(shutil.copyfile(package, out / package.name))


def spec(revision: str) -> str:
    # rpmbuild expands macros in scripts, even in their comments.
    return fill(
        CHECKOUT / "deploy/rpm/raftmft.spec",
        version=__version__,
        revision=revision,
        functions=shell_functions().replace("%", "%%"),
    )
