"""Predicts the refusals of legal holds and write-once periods, for dry runs."""

from __future__ import annotations

from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.gate import HELD, WRITTEN, Protected, RetentionGate
from raftmft.core.retention.enforcement.policies import Policies
from raftmft.core.retention.tables import IS_HELD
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


def check_kept(policies: Policies, version: int, now_ms: int) -> None:
    """Raises Protected if a version or trash entry is evidence, and must stay. Handlers may call this too.

    Below feature level 16, a hold covers all kept content of its tree.
    """
    is_covered = IS_HELD if policies.is_level_16 else "1"
    ((tree, path, kept_ms, is_held),) = policies.rows(
        f"SELECT tree, path, time_ms, {is_covered} FROM kept WHERE version = ?", version
    )
    if (policy := policies.get(tree)) is None:
        return
    if policy.holds and is_held:
        cause = f"{policy.path} has a legal hold, so its versions and trash stay"
        if policies.is_level_16:
            cause = f"a legal hold in {policy.path} covers this entry or its file"
        raise Protected(Code.CONFLICT, f"{cause}; see raftmft hold list", policy.path + path)
    if policy.write_once_s and now_ms - kept_ms < 1000 * policy.write_once_s:
        raise Protected(
            Code.CONFLICT,
            f"{policy.path} is write-once, so this entry stays for that period; see raftmft retention list",
            policy.path + path,
        )
