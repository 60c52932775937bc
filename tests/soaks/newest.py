"""Tries the newest dependencies that setup.cfg allows, in a clone of the last commit: ./scripts/soak newest.

Arguments replace `--all` as those of ./scripts/test. The lock file and the .venv of this checkout are not changed.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path


def main() -> None:
    clone = Path(tempfile.mkdtemp(prefix="raftmft-newest-"))
    subprocess.run(["git", "clone", "-q", Path(__file__).parents[2], clone], check=True)
    for command in (["./scripts/lock"], ["./scripts/demo"], ["./scripts/test", *(sys.argv[1:] or ["--all"])]):
        if subprocess.run(command, cwd=clone).returncode:
            sys.exit(f"{command[0]} failed with the newest versions; see git -C {clone} diff")
    print("the newest versions work. These packages have later releases outside the allowed ranges:", flush=True)
    subprocess.run([".venv/bin/pip", "list", "--outdated", "--exclude-editable", "--exclude", "pip"], cwd=clone)
    shutil.rmtree(clone)


if __name__ == "__main__":
    main()
