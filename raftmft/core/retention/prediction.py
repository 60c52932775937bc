"""Predicts the refusals of legal holds and write-once periods, for dry runs."""

from __future__ import annotations

from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.gate import HELD, WRITTEN, Protected, RetentionGate
from raftmft.core.retention.enforcement.policies import TreePolicy
from raftmft.core.state import Refuse


def predict_protection(gate: RetentionGate, tree: int, inode: int, *, is_directory: bool = False) -> None:
    """Like `RetentionGate.check`, which advances the retention clock and so must be called only by handlers."""
    if (policy := gate.policies.get(tree)) is None:
        return
    if policy.holds and gate.latest_hold(inode):
        raise Refuse(Code.PERMISSION, HELD)
    if (
        policy.write_once_s
        and not is_directory
        and not gate.policies.rows(
            "SELECT 1 FROM ages, retention WHERE file = ? AND clock_ms - since_ms >= ?",
            inode,
            1000 * policy.write_once_s,
        )
    ):
        raise Refuse(Code.PERMISSION, WRITTEN)


def check_kept(policy: TreePolicy | None, location: str, age_ms: int) -> None:
    """Raises Protected if a version or trash entry is evidence, and must stay. Handlers may call this too."""
    if policy and policy.holds:
        raise Protected(
            Code.CONFLICT,
            f"{policy.path} has a legal hold, so its versions and trash stay; see raftmft hold list",
            location,
        )
    if policy and policy.write_once_s and age_ms < 1000 * policy.write_once_s:
        raise Protected(
            Code.CONFLICT,
            f"{policy.path} is write-once, so this entry stays for that period; see raftmft retention list",
            location,
        )
