"""Deliberate defects in a copy of the product, which show that each check of the soak can fail."""

from __future__ import annotations

import compileall
import shutil
from dataclasses import dataclass
from pathlib import Path

from tests.soaks.site.checks.findings import NO_EVIDENCE

SOURCE = Path(__file__).parents[3] / "raftmft"


@dataclass(frozen=True)
class Defect:
    """Replaces the text `old` with `new` in a file below raftmft/. `check` is the check that must then fail."""

    check: str
    file: str
    old: str
    new: str

    def patched(self) -> str:
        text = (SOURCE / self.file).read_text()
        assert text.count(self.old) == 1, f"{self.file} must contain {self.old!r} exactly once"
        return text.replace(self.old, self.new)

    def install(self, folder: Path) -> Path:
        """Copies the product with this defect into `folder`, and returns that for use as PYTHONPATH."""
        shutil.copytree(SOURCE, folder / "raftmft", ignore=shutil.ignore_patterns("__pycache__"))
        (folder / "raftmft" / self.file).write_text(self.patched())
        compileall.compile_dir(folder, quiet=1)  # PYTHONDONTWRITEBYTECODE would make each process do this
        return folder

    def is_found(self, violations: list[str]) -> bool:
        """A check that fails only because it had nothing to compare has not found the defect."""
        return any(one.startswith(f"{self.check}:") and NO_EVIDENCE not in one for one in violations)


DEFECTS: dict[str, Defect] = {
    "skipped-push": Defect(
        "delivery",
        "features/rules/actions/push.py",
        "    link = _Link(job, ",
        "    if job.facts['name'] == 'payment-b.xml':\n        return 'stored'\n    link = _Link(job, ",
    ),
    "shared-directory": Defect(
        "confidentiality",
        "core/identity/access/divisions.py",
        "subdirectory.replace(USER_PLACEHOLDER, user).encode()",
        "subdirectory.replace(USER_PLACEHOLDER, user.replace('warehouse', 'supplier')).encode()",
    ),
    "unaudited-deletion": Defect(
        "records",
        "core/fs/name_changes.py",
        'self._record("remove", principal, resolved.path, size=size)',
        'principal.user == "supplier" or self._record("remove", principal, resolved.path, size=size)',
    ),
    "impatient-rules": Defect(
        "wholeness", "core/fs/blocks.py", "            return QUIET_MS\n", "            return 0\n"
    ),
    "published-cancel": Defect(
        "wholeness", "files/write/completeness.py", "if self.limit and self._has_only_full_buffers", "if False"
    ),
    "premature-done": Defect(
        "states",
        "features/transfers/current.py",
        "        state = RETRYING\n",
        "        state = DONE\n",
    ),
    "miscounted-holds": Defect(
        "states", "features/rules/attention.py", '"held-events", rules.total()', '"held-events", len(rules)'
    ),
    "forgetful-resume": Defect("delivery", "core/pause.py", " or self._hold_events(pause):", ":"),
    # This needs the event misdirected-rule, and the next one disabled-rule.
    "outdated-events": Defect(
        "confidentiality", "core/rules/following.py", "rule is not None and rule.version not in", "False and 0 not in"
    ),
    "ignored-disabling": Defect(
        "delivery", "core/rules/following.py", "not self._registry.is_disabled(event.rule) and not", "not"
    ),
    # These two need the event scanner-outage.
    "hidden-outage": Defect("status", "features/rules/attention.py", "*_failing_inspectors(machine, outages),", ""),
    "endless-outage": Defect("status", "node/api/outages.py", "self.works((INSPECTOR, rule))", "pass"),
    "leaked-scans": Defect(
        "growth",
        "features/rules/actions/icap.py",
        "plain.socket.close()",
        "globals()[repr(plain)] = plain, b'x' * 1_000_000",
    ),
    "unreclaimed-space": Defect("growth", "node/chunks/reclaimer.py", "await self._reclaim()", "pass"),
}
