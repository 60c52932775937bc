"""Previews of retention changes: policies, the release of a legal hold, and a restore that overwrites a file."""

from __future__ import annotations

from raftmft.core.as2.evidence import cutoffs_ms
from raftmft.core.as2.messages import MessageStore
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import RetentionSet
from raftmft.core.retention.enforcement.policies import FOREVER_S, MAX_GAP_MS, NO_TRASH, TreePolicy
from raftmft.core.retention.forecast import forecast, forecast_of
from raftmft.core.state import Refuse
from raftmft.features.audit import impact as history
from raftmft.node.config.impact import Amount, Impact
from raftmft.node.config.view import ConfigView
from raftmft.node.consequences.confirmation import Consequence, ConsequenceKind, Review
from raftmft.text.amounts import duration_text, size_text
from raftmft.text.display import clipped, counted

# The files at or below one hold (?1) that no other hold of the tree (?2) covers, and that were published before ?4.
# A file that the policy has not scanned yet has no row in `ages`, and is as old as its ctime.
# Private storage (?5) is left out.
_RELEASED_AND_DUE = """
    WITH RECURSIVE
        released(id) AS (SELECT inode FROM holds WHERE id = ?1
                         UNION SELECT inode FROM released JOIN dentries ON parent = released.id),
        covered(id) AS (SELECT ?5 UNION SELECT inode FROM holds WHERE id <> ?1 AND tree = ?2
                        UNION SELECT inode FROM covered JOIN dentries ON parent = covered.id)
    SELECT count(*), coalesce(sum(size), 0) FROM released CROSS JOIN inodes USING (id) LEFT JOIN ages ON file = id
    WHERE version > 0 AND nlink > 0 AND id NOT IN covered AND coalesce(since_ms, 1000 * (ctime + 1) + ?3) <= ?4"""


def policy_change(view: ConfigView, command: RetentionSet, now_ms: int) -> Impact:
    """Previews setting or removing a policy. The caller has checked its paths."""
    expected = forecast(view.db, command, now_ms)
    impact = Impact(lines=_terms_in_words(command))
    impact.count(
        "archived_files" if expected.is_archived else "files", Amount(expected.expiring_files, expected.expiring_bytes)
    )
    impact.count("trash_and_versions", Amount(expected.purged_files, expected.purged_bytes))
    if command.expire_s and not expected.expiring_files:
        impact.lines.append("0 files will expire immediately.")
    if not command.trash_s:
        impact.lines += [
            f"The default trash keeps deleted and expired files {_for(period_s)}."
            for (period_s,) in view.rows(
                "SELECT default_trash_s FROM policies WHERE path = ? AND default_trash_s AND NOT coalesce(?, trash_s)",
                f"/{command.path.strip('/')}",
                command.trash_s,
            )
        ]
    impact.lines += [f"{line}." for line in expected.moves()]
    if command.expire_s:
        impact.lines += MessageStore(view.context).remaining_in(command.path)
    return impact


def hold_release(view: ConfigView, name: str, now_ms: int, audit_period_s: int = 0) -> Impact:
    """Previews what expires once a legal hold is released. Raises Refuse if it does not exist."""
    found = view.rows("SELECT id, tree, path FROM holds WHERE name = ?", name)
    if not found:
        raise Refuse(Code.NOT_FOUND, f"there is no hold {clipped(name, 64)}; see raftmft hold list")
    hold, tree, path = found[0]
    policy = view.policies.get(tree)
    assert policy is not None, "a tree with a hold has a policy"
    clock_ms = _clock_ms(view, now_ms)
    impact = Impact(lines=[f"Once two keepers have released the hold, it no longer protects {path}."])
    if policy.life_ms:
        due = Amount(
            *view.rows(
                _RELEASED_AND_DUE,
                hold,
                tree,
                policy.offset_ms,
                clock_ms - policy.life_ms,
                view.policies.storage_of(tree),
            )[0]
        )
        if policy.archive:
            impact.count("archived_files", due)
            impact.lines.append(f"The policy then immediately moves {due.text('files')} to {policy.archive}.")
        else:
            impact.count("files", due)
            impact.lines.append(
                f"The policy then immediately deletes {due.text('files')}."
                + (f" {_what_is_kept(policy)}" if due.number else "")
            )
    deferred = view.total("sendings WHERE uid = ? AND deleting != ''", tree)
    impact.lose("sendings", deferred, "Unless they are still protected, deletes the files of")
    if policy.holds == 1:  # any hold stops all purging in its tree
        impact.lose("trash", _purged(view, policy, clock_ms), "The policy then purges")
    history.add_due(impact, view, audit_period_s, now_ms)
    _add_due_evidence(impact, view, now_ms, released_hold=hold)
    impact.review = review_of_release(name, impact).document()
    return impact


def review_of_release(name: str, impact: Impact) -> Review:
    """Returns the consequence of a release whose preview deletes something. The request names only the hold."""
    lost = {kind: amount.number for kind, amount in impact.losses.items() if kind != "archived_files"}
    text = f"Retention then deletes overdue content that the hold {name} protects."
    return Review([Consequence(ConsequenceKind.LOSS, text, (name, *lost), sum(lost.values()))] if lost else ())


def overwriting_restore(machine: Machine, target: str) -> Impact:
    """Previews a restore in place of the file at `target`. Raises Refuse if the home or folder does not exist."""
    _, tree, names = machine.browser.locate(target)
    inode = machine.retention.trash_store.inode_at(tree, names)
    policy = machine.retention.policies.get(tree.uid)
    impact = Impact()
    for (size,) in machine.catalog.rows("SELECT size FROM inodes WHERE id = ? AND version > 0", inode):
        impact.lose("files", Amount(1, size), "Replaces")
        impact.lines.append(_what_is_kept(policy))
    return impact


def _clock_ms(view: ConfigView, now_ms: int) -> int:
    ((clock_ms, stamp_ms),) = view.rows("SELECT clock_ms, stamp_ms FROM retention")
    return int(clock_ms + max(0, min(now_ms - stamp_ms, MAX_GAP_MS)))


def _add_due_evidence(impact: Impact, view: ConfigView, now_ms: int, released_hold: int | None = None) -> None:
    """Adds the overdue AS2 evidence that no remaining hold keeps. A held body's own time is postponed every day."""
    bodies_due_ms, records_due_ms = cutoffs_ms(view.context.options, _clock_ms(view, now_ms))
    held_trees = "(SELECT tree FROM holds WHERE id IS NOT ?)"
    bodies = view.total(
        "as2_contents JOIN as2_messages AS record ON record.id = message WHERE record.clock_ms <= ? "
        f"AND tree NOT IN {held_trees}",
        bodies_due_ms,
        released_hold,
        size="size",
    )
    records = view.total(f"as2_messages WHERE clock_ms <= ? AND NOT EXISTS {held_trees}", records_due_ms, released_hold)
    impact.lose("as2_contents", bodies, "Retention deletes the content that is kept as evidence of")
    impact.lose("as2_messages", records, "Retention deletes the records, signatures and receipts of")


def _what_is_kept(policy: TreePolicy | None) -> str:
    if policy is None or not policy.trash_ms:
        return "No trash or versions are kept there."
    if not policy.trash_period_s:
        return f"The policy keeps {counted(policy.versions, 'former version')} of each file."
    return f"The trash keeps deleted and replaced files {_for(policy.trash_period_s)}."


def _purged(view: ConfigView, policy: TreePolicy, clock_ms: int) -> Amount:
    """The trash that is overdue, and the oldest trash beyond the policy's size limit."""
    excess = policy.kept_bytes - policy.limit_bytes if policy.limit_bytes else 0
    return view.total(
        "(SELECT size, file, gone_ms, sum(size) OVER (ORDER BY gone_ms, version) - size AS older FROM kept "
        f"WHERE tree = ? AND file = 0 AND gone_ms <= ?) WHERE older < ? OR {policy.overdue_at(clock_ms)}",
        policy.tree,
        clock_ms,
        excess,
        size="size",
    )


def _terms_in_words(command: RetentionSet) -> list[str]:
    lines = []
    if command.expire_s:
        fate = (
            "expire"
            if command.archive is None
            else (f"are moved to {command.archive}" if command.archive else "are deleted")
        )
        lines.append(f"Files {fate} {duration_text(command.expire_s)} after they were published.")
    if command.trash_s == NO_TRASH:
        lines.append("Deleted and replaced files go to no trash.")
    elif command.trash_s:
        lines.append(f"Deleted and replaced files stay in the trash {_for(command.trash_s)}.")
    if command.versions:
        lines.append(f"Each file keeps {counted(command.versions, 'former version')}.")
    if command.max_kept_bytes:
        lines.append(f"Trash is purged early while trash and versions exceed {size_text(command.max_kept_bytes)}.")
    if command.write_once_s:
        lines.append(f"Published files are write-once {_for(command.write_once_s)}.")
    return lines


def _for(seconds: int) -> str:
    return "forever" if seconds == FOREVER_S else f"for {duration_text(seconds)}"


def add_resumed_expiry(impact: Impact, view: ConfigView, now_ms: int) -> None:
    """Adds what retention deletes or archives when the pause after a restore ends."""
    totals = dict.fromkeys(("files", "archived_files", "trash_and_versions"), Amount(0))
    for policy in view.policies.all():
        due = forecast_of(view.db, None, policy, now_ms)
        for kind, number, size in (
            ("archived_files" if due.is_archived else "files", due.expiring_files, due.expiring_bytes),
            ("trash_and_versions", due.purged_files, due.purged_bytes),
        ):
            totals[kind] = Amount(totals[kind].number + number, totals[kind].size + size)
        if due.expiring_files:
            files = Amount(due.expiring_files, due.expiring_bytes).text("files")
            impact.lines.append(f"Retention {'archives' if due.is_archived else 'deletes'} {files} in {policy.path}.")
        if due.purged_files:
            impact.lines.append(
                f"Retention purges {Amount(due.purged_files, due.purged_bytes).text('files')} from the "
                f"trash and the versions of {policy.path}."
            )
    for kind, amount in totals.items():
        impact.count(kind, amount)
    _add_due_evidence(impact, view, now_ms)
    if MessageStore(view.context).exist() or any(policy.life_ms or policy.trash_ms for policy in view.policies.all()):
        impact.warnings.append(
            "Retention continues with the policies and legal holds of the backup. First repeat any "
            "that were added or extended since."
        )
