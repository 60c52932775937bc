"""The house stands as drawn (DESIGN.md): imports point down, files have one idea, nothing is ever unpickled."""

from __future__ import annotations

import ast
import sys
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

import raftmft

ROOT = Path(raftmft.__file__).parent
STDLIB = set(sys.stdlib_module_names)
# room -> (rooms below it that it may import, libraries it may import beside the standard library)
ALLOWED: dict[str, tuple[set[str], set[str]]] = {
    "core": (set(), set()),
    "wire": ({"core"}, {"msgpack", "blake3"}),
    "store": ({"core"}, {"blake3", "cryptography"}),
    "raft": ({"core", "wire", "beat"}, {"pysyncobj", "trio", "msgpack"}),
    "cluster": ({"core", "wire", "store", "beat"}, {"trio", "cryptography", "blake3", "msgpack"}),
    "node": ({"core", "wire", "store", "raft", "cluster", "beat", "traces"},
             {"trio", "starlette", "hypercorn", "h11", "argon2", "msgpack", "blake3", "cryptography",
              "aiosmtplib", "aiormq", "aiokafka",
              "prometheus_client", "ifaddr", "segno", "authlib", "joserfc", "ldap3", "cronsim", "bcrypt"}),
    "sftp": ({"core", "wire", "store", "traces"}, {"asyncssh", "uvloop", "blake3", "msgpack", "cryptography"}),
    "bench": ({"core", "sftp"}, set()),
    "drill": ({"core", "sftp", "bench"}, {"jinja2"}),
    "cli": ({"core", "wire", "store", "raft", "cluster", "node", "sftp", "bench", "drill"},
            {"click", "rich", "trio", "cryptography", "argon2", "msgpack", "requests", "yaml"}),
}
# The worker never shares the node's loop, and only core stays free of every clock, thread and socket.
FORBIDDEN = {"sftp": {"trio"}, "core": {"time", "random", "threading", "socket", "asyncio", "secrets", "select"}}


def modules() -> list[Path]:
    return sorted(ROOT.rglob("*.py"))


def imports(path: Path) -> set[str]:
    found: set[str] = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}: relative import"
            found |= {f"{node.module}.{alias.name}" if node.module == "raftmft" else str(node.module)
                      for alias in node.names}
    return found


@pytest.mark.parametrize("path", modules(), ids=lambda p: str(p.relative_to(ROOT)))
def test_imports_point_down(path: Path) -> None:
    room = path.relative_to(ROOT).parts[0]
    if room not in ALLOWED:
        assert path.parent == ROOT, f"{path} stands in no known room"
        return
    below, libraries = ALLOWED[room]
    for name in imports(path):
        top, *rest = name.split(".")
        if top == "raftmft":
            assert not rest or rest[0] in below | {room, "__version__"}, f"{room} must not import {name}"
        elif top in STDLIB:
            assert top not in FORBIDDEN.get(room, ()), f"{room} must not import {name}"
        else:
            assert top in libraries, f"{room} must not import {name}"


@pytest.mark.slow
@pytest.mark.parametrize("path", modules(), ids=lambda p: str(p.relative_to(ROOT)))
def test_nothing_is_unpickled(path: Path) -> None:
    assert not {"pickle", "marshal", "shelve", "dill", "cloudpickle"} & {i.split(".")[0] for i in imports(path)}


@pytest.mark.parametrize("path", modules(), ids=lambda p: str(p.relative_to(ROOT)))
def test_a_file_has_one_idea(path: Path) -> None:
    assert len(path.read_text().splitlines()) <= 600, "split it"


def module_of(path: Path) -> str:
    return ".".join(["raftmft", *path.relative_to(ROOT).with_suffix("").parts]).removesuffix(".__init__")


def graph() -> dict[str, set[str]]:
    """Module -> the modules of this project that it imports, for types too."""
    known = {module_of(path): path for path in modules()}
    return {module: {name if name in known else name.rpartition(".")[0] for name in names_imported(path)
                     } & known.keys() - {module} for module, path in known.items()}


def names_imported(path: Path) -> set[str]:
    found: set[str] = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            found |= {f"{node.module}.{alias.name}" for alias in node.names}
    return found


def test_modules_import_each_other_in_no_circle() -> None:
    TopologicalSorter(graph()).prepare()


def test_folders_import_each_other_in_no_circle() -> None:
    def folder(module: str) -> str:
        path = ROOT.parent / module.replace(".", "/")
        return module if path.is_dir() or module.count(".") < 3 else module.rpartition(".")[0]

    folders: dict[str, set[str]] = {}
    for module, below in graph().items():
        folders.setdefault(folder(module), set()).update({folder(name) for name in below} - {folder(module)})
    TopologicalSorter(folders).prepare()


def test_only_the_worker_s_ssh_folder_knows_asyncssh() -> None:
    assert {path.parent for path in modules() if "asyncssh" in {name.split(".")[0] for name in imports(path)}} == {
        ROOT / "sftp" / "ssh"}
