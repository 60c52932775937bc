"""Backup programs as senders, for tests/e2e/clients/test_workflow_matrix.py. They choose the names and the content of
what they upload, so a test judges the delivered files by restoring from them.
"""

from __future__ import annotations

import shlex
import shutil
from dataclasses import dataclass
from pathlib import Path

from tests.support.clients.base import Door, run
from tests.support.clients.senders import missing_programs


@dataclass(frozen=True)
class Restic:
    """One repository, with one backup through each node.

    restic reads its repository, and creates and deletes a lock file for every backup, also with `--no-lock`. It can
    therefore use neither a drop box nor a folder that is write-once throughout. As with any append-only repository, it
    gets the rights to list and read, and a separate folder for `locks` in which it may delete.
    """

    name: str
    program: str
    real_names = r"config|(keys|index|snapshots|data/[0-9a-f]{2})/[0-9a-f]{64}"

    @property
    def missing(self) -> str:
        """What must be installed first, if anything."""
        return missing_programs(self.program)

    def _run(self, *words: object) -> None:
        run(self.program, "--no-cache", *words, is_strict=True, RESTIC_PASSWORD="of this test")

    def back_up(self, doors: list[Door], sources: list[Path], remote: str) -> None:
        """Each backup adds one more source, so the last snapshot needs the data of all of them."""
        for count, door in enumerate(doors, 1):
            ssh = ["ssh", "-p", str(door.port), *door.ssh_options(), f"{door.user}@{door.host}", "-s", "sftp"]
            repository = ("-r", f"sftp:any:{remote}", "-o", f"sftp.command={shlex.join(ssh)}")
            if count == 1:
                self._run(*repository, "init")
            self._run(*repository, "backup", *sources[:count])

    def restore(self, repository: Path, sources: list[Path], target: Path) -> list[Path]:
        """Restores from a local copy of the repository. Returns the restored directory of each source."""
        assert len(list((repository / "snapshots").iterdir())) == len(sources)
        self._run("-r", repository, "--no-lock", "restore", "latest", "--target", target)
        return [target / source.relative_to("/") for source in sources]


@dataclass(frozen=True)
class Duplicity:
    """One full backup through each node, each into its own directory. A full backup reads nothing back."""

    name = "duplicity"
    real_names = (
        r"n\d/duplicity-full(\.\d{8}T\d{6}Z\.(manifest|vol\d+\.difftar\.gz)"
        r"|-signatures\.\d{8}T\d{6}Z\.sigtar\.gz)"
    )
    missing = missing_programs("duplicity")

    def back_up(self, doors: list[Door], sources: list[Path], remote: str) -> None:
        """Backs up each source through its node."""
        for door, source in zip(doors, sources, strict=True):
            (door.folder / ".ssh").mkdir(exist_ok=True)
            shutil.copy(door.known_hosts, door.folder / ".ssh" / "known_hosts")
            run(
                "duplicity",
                "full",
                "--no-encryption",
                "--archive-dir",
                door.folder / "archive",
                source,
                f"sftp://{door.user}@{door.host}:{door.port}/{remote}/{source.name}",
                FTP_PASSWORD=door.password,
                HOME=str(door.folder),
            )

    def restore(self, repository: Path, sources: list[Path], target: Path) -> list[Path]:
        """Restores from a local copy of the backups. Returns the restored directory of each source."""
        target.mkdir()
        for source in sources:
            run(
                "duplicity",
                "restore",
                "--no-encryption",
                "--archive-dir",
                target / "archive",
                f"file://{repository / source.name}",
                target / source.name,
                HOME=str(target),
            )
        return [target / source.name for source in sources]
