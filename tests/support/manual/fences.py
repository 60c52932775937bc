"""Extracts the shell commands from the manual's pages, and runs them as a reader would.

Commands are in blocks that begin with ```sh. A label on that line names the host, the step or a required program.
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

from tests.support.cluster.harness import wait_for

CHECKOUT = Path(__file__).parents[3]
PAGES = sorted(
    path.relative_to(CHECKOUT).as_posix()
    for path in (
        *CHECKOUT.glob("*.md"),
        *(
            path
            for directory in ("docs", "raftmft", "bench", "tests", "scripts", "deploy")
            for path in (CHECKOUT / directory).rglob("*.md")
        ),
    )
)
_BLOCK = re.compile(r"^( *)```(\S*) ?(.*)\n((?:.*\n)*?)\1```$", re.MULTILINE)
_STATUS = re.compile(r"(docker compose exec \S+ )?raftmft status")
_STATUS_BEFORE_MORE = re.compile(r"^(?=raftmft status.*\n.)", re.MULTILINE)
"""Such a status must be ok eventually: a member's view of the others lags behind a restart or a copy."""
_SHELL = """
until_ok() { until "$@"; do local code=$?; [[ $code == [34] && $SECONDS -lt 90 ]] || return $code; sleep 0.2; done; }
if [ -e "$STATE" ]; then . "$STATE"; cd "$OLD_PWD"; fi
set -aeuo pipefail
trap 'echo "the line that failed: $BASH_COMMAND" >&2' ERR
trap '{ export -p; export -pf; umask -p; echo "OLD_PWD=$(printf %q "$PWD")"; } > "$STATE"' EXIT
"""
"""Carries variables and functions from one block to the next, as in a terminal. `set -a` exports every assignment."""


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
    """Returns all blocks of a page, in order."""
    text = (CHECKOUT / page).read_text()
    return [
        Block(
            page,
            text.count("\n", 0, found.start()) + 1,
            found[2],
            found[3],
            re.sub(f"^{found[1]}", "", found[4], flags=re.MULTILINE),
        )
        for found in _BLOCK.finditer(text)
    ]


def shell_blocks(page: str) -> list[Block]:
    """Returns the blocks of a page that a shell runs."""
    return [block for block in blocks(page) if block.kind == "sh"]


def labelled_blocks(page: str) -> dict[str, Block]:
    """Returns the shell blocks of a page by their labels, which must be unique."""
    in_order = shell_blocks(page)
    found = {block.label: block for block in in_order}
    assert len(found) == len(in_order), f"{page} has two blocks with one label"
    return found


class Terminal:
    """A shell on a host. Variables, the umask and the working directory persist between blocks.

    `absent` maps lines that cannot be run here to the reason. `replaced` maps example values to the test's own.
    `lasting` maps lines that run until Ctrl-C to the text that they print once they have started.
    """

    def __init__(
        self,
        folder: Path,
        environment: Mapping[str, str],
        *,
        absent: Mapping[str, str] | None = None,
        replaced: Mapping[str, str] | None = None,
        lasting: Mapping[str, str] | None = None,
        timeout_s: float = 300,
    ) -> None:
        self._folder = folder
        self._timeout_s = timeout_s
        self._absent = {} if absent is None else absent
        self._replaced = {} if replaced is None else replaced
        self._lasting = lasting or {}
        self._state = Path(tempfile.mkdtemp(dir=folder, prefix=".terminal-")) / "state"
        self._environment = {**os.environ, **environment, "STATE": str(self._state)}
        self._running: list[tuple[str, subprocess.Popen[bytes]]] = []

    def run(self, block: Block, *, is_quiet: bool = False) -> str:
        """Runs the block and returns its output. Raises AssertionError with the line that failed."""
        begun = time.monotonic()
        printed = self._run(block)
        if not is_quiet:
            print(f"{block}: {time.monotonic() - begun:.1f} s")
        return printed

    def _run(self, block: Block) -> str:
        printed = ""
        rest = ""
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
        done = subprocess.run(
            ["bash", "-c", _SHELL + patient],
            cwd=self._folder,
            env=self._environment,
            timeout=self._timeout_s,
            stdin=subprocess.DEVNULL,
            capture_output=True,
        )
        is_degraded = done.returncode == 3 and _STATUS.match(script.splitlines()[-1])
        assert done.returncode == 0 or is_degraded, (
            f"{block}: exit code {done.returncode}\n{script}\n"
            f"{done.stdout.decode()[-3000:]}{done.stderr.decode()[-3000:]}"
        )
        return done.stdout.decode()

    def _start(self, line: str) -> None:
        """Starts a command that runs until Ctrl-C, as if in a separate terminal."""
        log = self._state.with_name(f"output-{len(self._running)}")
        with open(log, "wb") as output:
            process = subprocess.Popen(
                ["bash", "-c", f"{_SHELL}trap - EXIT\nexec {line}"],
                cwd=self._folder,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self._running.append((line, process))
        wait_for(
            f"{line} to print {self._lasting[line]!r}",
            lambda: self._lasting[line] in log.read_text() or _ended(line, process, log),
            180,
        )

    def close(self) -> None:
        """Sends Ctrl-C to every command that is still running, the most recent first."""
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
