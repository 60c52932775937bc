"""The restore-backup drill for a backup target: restores its newest snapshot, and reads files back over SFTP.

It needs no running cluster, and only reads from the target.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from raftmft.cli.load.drill_scratch import Scratch, scratch_node
from raftmft.cli.load.target import LoadTarget, require_ssh, write_known_hosts
from raftmft.core.machine.database import open_reader
from raftmft.core.options import DOWNLOAD_KEY, MAX_RATE
from raftmft.drill.restored_files import FileSample, Tree, read_back
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.node.host.datadir import DataDir
from raftmft.node.keys.sshkeys import make_ssh_key
from raftmft.repository.storage.locations import StorageLocation
from raftmft.text.amounts import duration_text, size_text
from raftmft.text.display import counted

LIFTED_LIMITS = {DOWNLOAD_KEY: 0, "login.rate_per_address": MAX_RATE}
"""Options that would only slow the drill down. The scratch node gets these values."""


@immutable
class TargetDrill:
    """The settings of the drill. `options` tell `raftmft restore` how to reach the location. `percent` is the share of
    the files to read, or None for the default sample.
    """

    location: StorageLocation
    options: Sequence[str]
    passphrase_file: str
    percent: int | None

    def words(self) -> list[str]:
        """Returns the options with which `raftmft drill` repeats this drill."""
        return [*self._reaching(), *([] if self.percent is None else [f"--read-data={self.percent}"])]

    def _reaching(self) -> list[str]:
        return [f"--from={self.location}", *self.options, f"--passphrase-file={self.passphrase_file}"]

    def run(self, tell: Callable[[str], None]) -> dict[str, Any]:
        """Returns the drill's section of the report. Figures that it could not determine are None."""
        require_ssh()
        report: dict[str, Any] = {
            "source": str(self.location),
            "read_percent": self.percent,
            "reasons": [],
            **dict.fromkeys(
                (
                    "cluster",
                    "snapshot",
                    "snapshot_time",
                    "age_s",
                    "serving_after_s",
                    "files",
                    "file_bytes",
                    "missing_chunks",
                    "read",
                )
            ),
        }
        try:
            with tempfile.TemporaryDirectory(prefix="raftmft-") as name:
                self._restore_and_read(Path(name), report, tell)
        except RaftmftError as error:
            report["reasons"].append(str(error))
        return {**report, "passed": not report["reasons"]}

    def _restore_and_read(self, folder: Path, report: dict[str, Any], tell: Callable[[str], None]) -> None:
        tell("checking the packs and restoring the state")
        now_s = time.time()
        began = time.monotonic()
        as_this_user = [f"--command-user={os.geteuid()}"] if self.location.issue else []
        with scratch_node(folder, [*self._reaching(), *as_this_user, "--on-demand", "--incomplete"]) as node:
            restored = node.restored
            report |= {
                "serving_after_s": round(time.monotonic() - began, 1),
                "snapshot_time": restored["time"],
                "age_s": max(0, int(now_s - datetime.fromisoformat(restored["time"]).timestamp())),
                **{key: restored[key] for key in ("cluster", "snapshot", "files", "file_bytes", "missing_chunks")},
            }
            if missing := restored["missing_chunks"]:
                report["reasons"].append(
                    f"the target lacks {counted(missing, 'chunk')} of snapshot "
                    f"{restored['snapshot']}; run raftmft backup verify, and then a new backup"
                )
            with closing(open_reader(str(DataDir(node.data_dir).state))) as state:
                sample = FileSample(state, self.percent)
                _check_space(node, sample)
                found = asyncio.run(read_back(sample, _prepare_logins(node, folder), tell))
            report["reasons"] += found.failures
            report["read"] = {
                "files": found.files,
                "bytes": found.size,
                "largest_bytes": found.largest,
                "without_digest": found.without_digest,
            }


def summary(report: dict[str, Any]) -> list[str]:
    """Describes the result of `TargetDrill.run` for a terminal."""
    lines = [f"restore from {report['source']}: {'passed' if report['passed'] else 'FAILED'}"]
    if report["snapshot"] is not None:
        age = duration_text(report["age_s"]) if report["age_s"] else "under a second"
        lines += [
            f"recovery point: {report['snapshot_time']} ({age} old), snapshot {report['snapshot']}",
            f"time until serving: {report['serving_after_s']:.1f} s",
        ]
    if (read := report["read"]) is not None:
        lines.append(
            f"read back intact: {read['files']} of {counted(report['files'], 'file')}, "
            f"{size_text(read['bytes'])} of {size_text(report['file_bytes'])}"
            + f"; {read['without_digest']} without a recorded digest"
            * bool(read["without_digest"])
        )
    return [*lines, *report["reasons"]]


def _check_space(node: Scratch, sample: FileSample) -> None:
    """The scratch node keeps what it has read."""
    free = node.client.get("/api/v1/status")["room_bytes"]
    if sample.size > free:
        raise RaftmftError(
            f"the sample has {size_text(sample.size)}, but {node.data_dir.parents[1]} has space for "
            f"only {size_text(free)}; set TMPDIR to a larger disk, or give a smaller --read-data"
        )


def _prepare_logins(node: Scratch, folder: Path) -> Callable[[Tree], list[str]]:
    """Returns a function that lets the drill's key read a tree, and returns the ssh command line for that."""
    private, public = make_ssh_key()
    target = LoadTarget(
        node.client, f"drill-{secrets.token_hex(4)}", folder / "key", folder / "known_hosts", [node.address]
    )
    target.key.touch(0o600)
    target.key.write_bytes(private)
    write_known_hosts(target)
    for option, value in LIFTED_LIMITS.items():
        node.client.call("PUT", f"/api/v1/config/{option}", {"value": str(value)})
    if node.client.get("/api/v1/defaults")["totp_required"]:
        node.client.call("PATCH", "/api/v1/defaults", {"totp_required": False})
    return partial(_admit, target, public)


def _admit(target: LoadTarget, public_key: str, tree: Tree) -> list[str]:
    """A home can be read only by its user, so the scratch node's copy of that account is replaced by a plain one."""
    user = target.user if tree.is_folder else tree.name
    grants = [{"folder": tree.name, "at": "/", "rights": "list,read"}] if tree.is_folder else []
    account = {"keys": [public_key], "totp": False, "read_only": True, "grants": grants}
    target.client.call("POST", "/api/v1/apply", {"document": {"users": {user: account}}})
    return replace(target, user=user).commands()[0]
