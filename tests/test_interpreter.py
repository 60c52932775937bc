"""No process of raftmft imports modules from its current directory."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftmft.interpreter import python_command
from tests.support.cluster.harness import Cluster

pytestmark = pytest.mark.slow

CHECKOUT = Path(__file__).parents[1]
STARTS_PYTHON = re.compile(
    r"(?<!Path\()sys\.executable|from sys import|multiprocessing|ProcessPoolExecutor"
    r'|"(\S*/)?python[\d.]*",'
)
UNSAFE_LINE = re.compile(r"python[\d.]*(?!\S)(?! -[IP] )( -\S+)* -[mc] (?!venv )")
TRAP = "import os\nopen({marker!r}, 'a').write(__name__ + '\\n')\nos._exit(99)\n"


def test_python_is_started_only_through_python_command() -> None:
    """deflate.py is also run as a script without site-packages, so it cannot import the function. It passes -I."""
    found = {
        f"{path.relative_to(CHECKOUT)}: {line.strip()}"
        for path in (CHECKOUT / "raftmft").rglob("*.py")
        if path.name != "interpreter.py"
        for line in path.read_text().splitlines()
        if STARTS_PYTHON.search(line) and '[sys.executable, "-I", ' not in line
    }
    assert not found


def test_units_and_deployment_files_start_python_safely() -> None:
    paths = [path for folder in ("raftmft/units", "deploy") for path in (CHECKOUT / folder).rglob("*")]
    assert not [
        f"{path}: {line}"
        for path in paths
        if path.is_file()
        for line in path.read_text().splitlines()
        if UNSAFE_LINE.search(line)
    ]


def set_traps(folder: Path, *modules: str) -> Path:
    """Writes modules that record their import in the returned file, and end the process."""
    marker = folder / "imported"
    for module in modules:
        (folder / module).parent.mkdir(exist_ok=True)
        (folder / module).write_text(TRAP.format(marker=str(marker)))
    return marker


def test_a_cluster_and_its_workers_ignore_the_current_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    marker = set_traps(tmp_path, "raftmft/__init__.py", "msgpack.py")
    monkeypatch.chdir(tmp_path)
    # As users start it: `python -m raftmft` itself would find the false package.
    monkeypatch.setattr("tests.support.cluster.harness.RAFTMFT", [str(Path(sys.executable).with_name("raftmft"))])
    cluster = Cluster(tmp_path / "cluster", 1)
    try:
        cluster.start()
        cluster.sftp("n1", "ls\n")
    finally:
        cluster.destroy()
        assert not marker.exists()


def test_python_m_raftmft_ignores_libraries_in_the_current_directory(tmp_path: Path) -> None:
    set_traps(tmp_path, "click.py", "msgpack.py", "__future__.py")
    subprocess.run([sys.executable, "-m", "raftmft", "--version"], cwd=tmp_path, check=True, capture_output=True)


def test_a_restart_in_place_ignores_the_current_directory(tmp_path: Path) -> None:
    set_traps(tmp_path, "raftmft/__init__.py", "signal.py")
    program = (
        "import sys; from raftmft.node.host.restart import start_again\n"
        "sys.orig_argv[1:] = '-m', 'raftmft', '--version'; start_again(0)"
    )
    assert b"raftmft, version" in subprocess.check_output(python_command("-c", program), cwd=tmp_path)


def test_the_children_of_a_checkout_that_is_not_installed_run_that_checkout(tmp_path: Path) -> None:
    (tmp_path / "raftmft/cli").mkdir(parents=True)
    for name in ("__init__.py", "__main__.py", "interpreter.py"):
        shutil.copy(CHECKOUT / "raftmft" / name, tmp_path / "raftmft")
    (tmp_path / "raftmft/cli/main.py").write_text(
        "import subprocess\nfrom raftmft.interpreter import python_command\n"
        "def main(): subprocess.run(python_command('-c', 'import raftmft; print(raftmft.__file__)'), cwd='/')\n"
    )
    printed = subprocess.check_output([sys.executable, "-m", "raftmft"], cwd=tmp_path, text=True)
    assert printed == f"{tmp_path}/raftmft/__init__.py\n"
