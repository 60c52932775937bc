"""Finds the content that a change deletes without naming it: trash, versions, expiring files and AS2 evidence."""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.core.as2.options import EVIDENCE_KEYS, evidence_loss
from raftmft.core.retention.forecast import forecast_of
from raftmft.node.config.impact import Amount
from raftmft.node.config.rehearsal import Rehearsal
from raftmft.node.consequences.confirmation import Consequence, ConsequenceKind
from raftmft.node.host.clock import now_ms


def losses(rehearsal: Rehearsal) -> Iterator[Consequence]:
    """Yields a consequence for each shorter period of evidence, and for each home or folder that loses content.

    The only subject of the latter is its path.
    """
    before = rehearsal.before
    for (tree,) in rehearsal.changed("policies"):
        old = before.policies.get(tree)
        if new := rehearsal.after.retention.policies.get(tree):
            expected = forecast_of(before.db, old, new, now_ms())
            if lines := expected.losses():
                path = old.path if old and new.is_removed else new.path
                yield Consequence(ConsequenceKind.LOSS, f"{path}: {'; '.join(lines)}.", (path,), expected.lost_files)
        elif old and old.kept_files:  # below feature level 16, the trash of a removed home or folder is deleted
            kept = Amount(old.kept_files, old.kept_bytes).text("files")
            fate = "will be deleted with it and cannot be restored"
            text = f"{old.path}: {kept} in the trash or kept as versions {fate}."
            yield Consequence(ConsequenceKind.LOSS, text, (old.path,), old.kept_files)
    for key in EVIDENCE_KEYS:
        period_s = rehearsal.after.options.get(key)
        if period_s < before.context.options.get(key) and before.rows("SELECT 1 FROM as2_messages LIMIT 1"):
            yield Consequence(ConsequenceKind.LOSS, f"{key}: {evidence_loss(key, period_s)}.", (key, str(period_s)))
