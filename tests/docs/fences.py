"""What the pages for users and operators say to a shell, and a shell that does it as a reader would.

A page's commands stand in blocks that begin with ```sh. A label there says who runs them, or which program is needed.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.harness import wait_for

CHECKOUT = Path(__file__).parents[2]
PAGES = sorted(path.relative_to(CHECKOUT).as_posix() for path in (
    *CHECKOUT.glob("*.md"), *(path for room in ("docs", "raftmft", "bench", "tests", "scripts", "deploy")
                              for path in (CHECKOUT / room).rglob("*.md"))))
_BLOCK = re.compile(r"^( *)```(\S*) ?(.*)\n((?:.*\n)*?)\1```$", re.MULTILINE)
_STATUS_BEFORE_MORE = re.compile(r"^(?=raftmft status.*\n.)", re.MULTILINE)
"""It must say ok, but not at once: what a member knows of the others lags behind a restart or a copy."""
_SHELL = """
until_ok() { until "$@"; do local code=$?; [[ $code == [34] && $SECONDS -lt 90 ]] || return $code; sleep 0.2; done; }
if [ -e "$STATE" ]; then . "$STATE"; cd "$OLD_PWD"; fi
set -aeuo pipefail
trap 'echo "the line that failed: $BASH_COMMAND" >&2' ERR
trap '{ export -p; umask -p; echo "OLD_PWD=$(printf %q "$PWD")"; } > "$STATE"' EXIT
"""
"""What one block exports, the next one has, as in a terminal; `set -a` exports all that is assigned."""


@dataclass(frozen=True)
class Block:
    """One block of a page: `kind` is the language, `label` the rest of the line that opens it."""

    page: str
    line: int
    kind: str
    label: str
    text: str

    def __str__(self) -> str:
        return f"{self.page}:{self.line}"


def blocks(page: str) -> list[Block]:
    """All blocks of a page, in its order."""
    text = (CHECKOUT / page).read_text()
    return [Block(page, text.count("\n", 0, found.start()) + 1, found[2], found[3],
                  re.sub(f"^{found[1]}", "", found[4], flags=re.MULTILINE)) for found in _BLOCK.finditer(text)]


def shell_blocks(page: str) -> list[Block]:
    """Those that a shell runs."""
    return [block for block in blocks(page) if block.kind == "sh"]


def labelled_blocks(page: str) -> dict[str, Block]:
    """The same by their labels, each of which there is once."""
    told = shell_blocks(page)
    found = {block.label: block for block in told}
    assert len(found) == len(told), f"{page} has two blocks with one label"
    return found


class Terminal:
    """A shell at a host: exports, umask and directory last from block to block.

    `absent`: lines that cannot be run here, and why. `replaced`: texts that stand for something of the reader's own.
    `lasting`: lines that run until Ctrl-C, and what they print once they work.
    """

    def __init__(self, folder: Path, environment: Mapping[str, str], *, absent: Mapping[str, str] | None = None,
                 replaced: Mapping[str, str] | None = None, lasting: Mapping[str, str] | None = None) -> None:
        self._folder, self._absent, self._replaced = folder, absent or {}, replaced or {}
        self._lasting = lasting or {}
        self._state = Path(tempfile.mkdtemp(dir=folder, prefix=".terminal-")) / "state"
        self._environment = {**os.environ, **environment, "STATE": str(self._state)}
        self._running: list[tuple[str, subprocess.Popen[bytes]]] = []

    def run(self, block: Block) -> str:
        """What the block's commands print; AssertionError with the line that failed."""
        begun = time.monotonic()
        printed = self._run(block)
        print(f"{block}: {time.monotonic() - begun:.1f} s")
        return printed

    def _run(self, block: Block) -> str:
        printed, rest = "", ""
        for line in block.text.splitlines(keepends=True):
            bare = line.split(" #")[0].strip()
            if bare in self._lasting:
                printed += self._do(block, rest)
                rest = ""
                self._start(bare)
            elif bare not in self._absent:
                rest += line
        return printed + self._do(block, rest)

    def _do(self, block: Block, script: str) -> str:
        if not script.strip():
            return ""
        for theirs, ours in self._replaced.items():
            script = script.replace(theirs, ours)
        patient = _STATUS_BEFORE_MORE.sub("until_ok ", script)
        done = subprocess.run(["bash", "-c", _SHELL + patient], cwd=self._folder, env=self._environment, timeout=300,
                              stdin=subprocess.DEVNULL, capture_output=True)
        is_degraded = done.returncode == 3 and script.splitlines()[-1].startswith("raftmft status")
        assert done.returncode == 0 or is_degraded, (f"{block}: exit code {done.returncode}\n{script}\n"
                                      f"{done.stdout.decode()[-3000:]}{done.stderr.decode()[-3000:]}")
        return done.stdout.decode()

    def _start(self, line: str) -> None:
        """A command that lasts, in a terminal of its own."""
        log = self._state.with_name(f"output-{len(self._running)}")
        with open(log, "wb") as output:
            process = subprocess.Popen(["bash", "-c", f"{_SHELL}trap - EXIT\nexec {line}"], cwd=self._folder,
                                       env=self._environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self._running.append((line, process))
        wait_for(f"{line} to print {self._lasting[line]!r}",
                 lambda: self._lasting[line] in log.read_text() or _ended(line, process, log), 180)

    def close(self) -> None:
        """Ctrl-C for all that still runs, the last one first."""
        while self._running:
            _, process = self._running.pop()
            process.send_signal(signal.SIGINT)
            try:
                process.wait(90)
            except subprocess.TimeoutExpired:
                process.kill()
                raise


def _ended(line: str, process: subprocess.Popen[bytes], log: Path) -> bool:
    assert process.poll() is None, f"{line} ended: {log.read_text()[-3000:]}"
    return False
