"""The launcher of the single file, with a tiny build whose Python is a script that runs the tests' interpreter.

tests/e2e/deployment/test_installation.py builds and runs the real file.
"""

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.dependencies import conda
from scripts.packaging import elf, single_file
from scripts.packaging.runtime import FILES

PYTHON = f'#!/bin/sh\nshift\nPYTHONPATH="${{0%/*}}/../lib" exec "{sys.executable}" -S -B -P "$@"\n'
PROGRAM = "import sys; print(__file__.split('/')[-3], sys.argv[1:], sys.stdin.read()); sys.exit(7)"
pytestmark = pytest.mark.slow
needs_mounts = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("unshare"), reason="needs root for mounts")


def name_of(number):
    return f"1.0-{number}-{number:012x}"


def make(folder, number=1, compress=True):
    files = {
        "BUILD": name_of(number),
        "bin/python": PYTHON,
        "lib/raftmft_unpack.py": (FILES / "unpack.py").read_text(),
        "lib/raftmft.py": PROGRAM,
        "lib/large": "x" * 300_000,
    }
    root = folder / f"source-{number}"
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    (file := folder / f"raftmft {number}").write_bytes(
        single_file.packed(root, [root / "bin/python", root / "lib/raftmft_unpack.py"], compress=compress)
    )
    file.chmod(0o755)
    return file


@pytest.fixture
def builds(tmp_path, monkeypatch):
    monkeypatch.setenv("RAFTMFT_RUNTIME_DIR", str(tmp_path / "my builds"))
    monkeypatch.setenv("TMPDIR", "/missing")
    return tmp_path / "my builds"


def run(*words):
    return subprocess.run(words, input="text", capture_output=True, text=True, umask=0o077)


def the_line(done):
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (1, "", 1), done
    return done.stderr


def test_the_first_start_unpacks_for_everyone_and_later_starts_change_nothing(tmp_path, builds):
    file = make(tmp_path)
    inodes = set()
    for _ in range(2):
        done = run(file, "a b", "")
        assert (done.returncode, done.stdout, done.stderr) == (7, f"{name_of(1)} ['a b', ''] text\n", "")
        inodes.add((builds / name_of(1)).stat().st_ino)
    assert len(inodes) == 1 and os.listdir(builds) == [name_of(1)]
    assert all(path.stat().st_mode & 0o004 for path in (builds, *builds.glob("*"), *builds.glob("*/bin/*")))


def test_a_compressed_and_an_uncompressed_archive_unpack_to_the_same_files(tmp_path):
    compressed = make(tmp_path, 1)
    plain = make(tmp_path, 2, compress=False)
    assert compressed.stat().st_size < 300_000 < plain.stat().st_size
    for number, file in enumerate((compressed, plain)):
        assert run(file, "--unpack", tmp_path / f"new-{number}").returncode == 0
        assert (tmp_path / f"new-{number}/lib/large").read_text() == "x" * 300_000


def test_simultaneous_first_starts_all_succeed(tmp_path, builds):
    file = make(tmp_path)
    started = [subprocess.Popen([file], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) for _ in range(4)]
    assert [process.wait() for process in started] == [7] * 4
    assert os.listdir(builds) == [name_of(1)]


@pytest.mark.parametrize(
    "damage",
    [
        lambda data: data[:-1],
        lambda data: data[:-50] + b"?" + data[-49:],
        lambda data: data.replace(b"# Each build", b"# each build"),
    ],
)
def test_a_damaged_file_is_named_and_unpacks_nothing(tmp_path, builds, damage):
    file = make(tmp_path)
    file.write_bytes(damage(file.read_bytes()))
    assert f"{file} is damaged or incomplete" in the_line(run(file))
    assert not builds.exists()


@needs_mounts
@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ("size=4k", "No space left"),
        ("size=100k", "No space left"),
        ("noexec", "mounted with noexec"),
        ("ro", "Read-only file system"),
    ],
)
def test_an_unusable_directory_gets_a_one_line_error_and_stays_empty(tmp_path, builds, options, cause):
    builds.mkdir()
    script = 'mount -t tmpfs -o "$0" none "$1"; "$2"; code=$?; ls -A "$1"; exit $code'
    line = the_line(run("unshare", "--mount", "sh", "-c", script, options, builds, make(tmp_path)))
    assert cause in line and "RAFTMFT_RUNTIME_DIR" in line


@needs_mounts
def test_a_build_that_another_user_has_planted_is_not_run(tmp_path, builds):
    run(file := make(tmp_path))
    os.chown(builds / name_of(1), 12345, 12345)
    assert "belongs to another user" in the_line(run(file))


def test_a_file_that_is_replaced_after_its_verification_unpacks_nothing(tmp_path, builds, monkeypatch):
    file = make(tmp_path)
    other = make(tmp_path, 2)
    (tools := tmp_path / "tools").mkdir()
    (tools / "mktemp").write_text(f"#!/bin/sh\nmv '{other}' '{file}'\nexec {shutil.which('mktemp')} \"$@\"\n")
    (tools / "mktemp").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tools}:{os.environ['PATH']}")
    assert "the file was replaced" in the_line(run(file))
    assert not os.listdir(builds)


def test_a_first_start_that_is_terminated_leaves_nothing(tmp_path, builds, monkeypatch):
    (tools := tmp_path / "tools").mkdir()
    (tools / "sync").write_text("#!/bin/sh\nkill -TERM $PPID\n")
    (tools / "sync").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tools}:{os.environ['PATH']}")
    assert run(make(tmp_path)).returncode == 1
    assert not os.listdir(builds)


def test_variables_that_would_select_another_python_are_removed(tmp_path, builds, monkeypatch):
    run(file := make(tmp_path))
    (builds / name_of(1) / "bin/python").write_text("#!/bin/sh\nenv\n")
    monkeypatch.setenv("PYTHONEXECUTABLE", "/other/python")
    monkeypatch.setenv("__PYVENV_LAUNCHER__", "/other/python")
    for command in ([file], ["sh", shutil.copy(FILES / "raftmft", builds / name_of(1) / "bin")]):
        variables = run(*command).stdout
        assert "RAFTMFT_RUNTIME_DIR" in variables and "/other/python" not in variables


def test_cleanup_keeps_the_previous_build_the_services_build_and_builds_in_use(tmp_path, builds):
    for age, name in enumerate([*map(name_of, (4, 3, 2, 1)), "other"]):
        (builds / name).mkdir(parents=True)
        (builds / name / "BUILD").touch()
        os.utime(builds / name, (1000 - age, 1000 - age))
    (builds / ".raftmft-unpack.killed").mkdir()
    os.utime(builds / ".raftmft-unpack.killed", (0, 0))
    (builds / "current").symlink_to(name_of(1))
    fcntl.flock(lock := os.open(builds / name_of(2), os.O_RDONLY), fcntl.LOCK_SH)
    try:
        assert "until you run raftmft systemd install" in run(make(tmp_path, 5)).stderr
    finally:
        os.close(lock)
    assert sorted(os.listdir(builds)) == [*map(name_of, (1, 2, 4, 5)), "current", "other"]


def test_unpack_fills_a_new_directory_but_never_replaces_files(tmp_path):
    file = make(tmp_path)
    assert run(file, "--unpack", tmp_path / "new").returncode == 0
    assert (tmp_path / "new/lib/raftmft.py").read_text() == PROGRAM
    assert "not empty; give a new or empty directory" in the_line(run(make(tmp_path, 2), "--unpack", tmp_path / "new"))
    assert (tmp_path / "new/BUILD").read_text() == name_of(1)


@pytest.mark.skipif(not shutil.which("readelf"), reason="readelf is missing")
def test_libraries_and_symbol_versions_that_an_old_host_lacks_are_found():
    description = elf.needs(Path(shutil.which("ssh")))
    assert {"libz.so.1", "GLIBC_2.99"} <= set(elf.problems(description.replace("GLIBC_2.4 ", "GLIBC_2.99 "), ()))
    assert not {"libz.so.1", "libc.so.6", "GLIBC_2.4", "GLIBC_2.28"} & set(elf.problems(description, {"libz.so.1"}))


def test_each_platform_of_the_runtime_lock_has_all_bundled_packages():
    for platform in {package.platform for package in conda.locked()} | {"linux-64"}:
        assert tuple(package.name for package in conda.locked() if package.platform == platform) == conda.BUNDLED
