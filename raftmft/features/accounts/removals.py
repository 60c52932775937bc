"""Previews of the removal of a user or a shared folder, whose files go to its trash if it has one."""

from __future__ import annotations

from raftmft.core.as2.messages import MessageStore
from raftmft.core.audit.formats import iso
from raftmft.core.fs.resumable_store import unfinished_sql
from raftmft.core.identity.access.fields import FOLDER, REQUEST, USER
from raftmft.core.identity.access.private_storage import STORAGE
from raftmft.core.identity.restored_trees import Lineage
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import path_text
from raftmft.core.retention.enforcement.policies import OFF, TreePolicy
from raftmft.core.retention.enforcement.removed_trees import address_of, restore_advice
from raftmft.core.rules.events import DONE
from raftmft.features.accounts.impact import add_ended_sessions, add_lost_access
from raftmft.node.config.impact import Amount, Impact
from raftmft.node.config.view import ConfigView
from raftmft.node.host.clock import now_ms
from raftmft.text.amounts import size_text

_PENDING = "held JOIN inodes USING (id)"


def _partials(view: ConfigView) -> str:
    return f"{unfinished_sql(view.level)} p JOIN inodes directory ON directory.id = p.parent"


def user_removal(view: ConfigView, name: str) -> Impact:
    """Previews the removal of a user and its home. Raises Refuse if the user does not exist."""
    view.catalog.require(USER, name)
    ((uid, files, size),) = view.rows("SELECT uid, files, file_bytes FROM users WHERE name = ?", name)
    elsewhere = view.total(f"{_PENDING} WHERE gid = ?1 AND uid <> ?1", uid, size="size")
    impact = _tree_removal(view, uid, Amount(files, size))
    impact.lose("partials", view.total(f"{_partials(view)} WHERE ?1 IN (p.uid, directory.uid)", uid, size="p.size"))
    received = view.total(
        "sendings s CROSS JOIN dentries d ON parent = s.inode CROSS JOIN inodes i ON i.id = d.inode "
        "WHERE s.uid = ? AND s.kind = ?",
        uid,
        REQUEST,
        size="size",
    )
    if received.number:
        impact.warnings.append(
            f"This includes {received.text('files')} that the user has received by requests and not "
            f"moved out of /{name}{path_text(STORAGE)}."
        )
    add_ended_sessions(view, impact, "uid = ?", uid)
    if elsewhere.number:
        impact.lines.append(f"Keeps {elsewhere.text('held_files')} in shared folders.")
    _add_surviving_events(view, impact, uid)
    impact.lines += MessageStore(view.context).remaining_in(f"/{name}")
    impact.count("users", Amount(1))
    return impact


def folder_removal(view: ConfigView, name: str, force: bool, restorable: int) -> Impact:
    """Previews the removal of a shared folder, which has `restorable` files in its trash. Raises Refuse if it does
    not exist.
    """
    view.catalog.require(FOLDER, name)
    ((tree, files, size),) = view.rows("SELECT id, files, file_bytes FROM folders WHERE name = ?", name)
    impact = _tree_removal(view, tree, Amount(files, size))
    impact.lose("partials", view.total(f"{_partials(view)} WHERE directory.uid = ?", tree, size="p.size"))
    impact.lose(
        "uploads",
        view.total("uploads u JOIN inodes directory ON directory.id = u.parent WHERE directory.uid = ?", tree),
        "Interrupts",
    )
    add_lost_access(view, impact, view.catalog.names(USER), lambda grant: grant.folder == name)
    _add_surviving_events(view, impact, tree)
    impact.lines += MessageStore(view.context).remaining_in(f"/:{name}")
    for (source,) in view.rows("SELECT path FROM policies WHERE archive = ? LIMIT 1", f"/:{name}"):
        impact.refusal = f"the folder is the archive of {source}; first change that with raftmft retention set"
    if not force and (files or restorable):
        impact.refusal = f"the folder {name} is not empty; add --force to remove it with its files"
    return impact


def _tree_removal(view: ConfigView, tree: int, stored: Amount) -> Impact:
    """Previews deleting a home or folder. `stored` is what its quota counts, which includes pending files."""
    held = view.total(f"{_PENDING} WHERE uid = ?", tree, size="size")
    impact = Impact()
    files = Amount(stored.number - held.number, stored.size - held.size)
    policy = view.policies.get(tree)
    if policy is None or not view.policies.is_level_16:
        impact.lose("files", files)
        impact.lose("versions", view.total("kept WHERE tree = ? AND file > 0", tree, size="size"))
        impact.lose("trash", view.total("kept WHERE tree = ? AND file = 0", tree, size="size"))
    else:
        impact.lose("files", files, "Moves to the trash:" if policy.trash_ms else "Deletes")
        impact.lines += _trash_lines(policy, address_of(policy), files if policy.trash_ms else Amount(0))
        if policy.trash_ms and files.number:
            impact.lines.append("Empty directories and symbolic links are not kept.")
    impact.lose("held_files", held)
    if policy is not None and policy.holds:
        impact.refusal = f"{policy.path} has a legal hold; see raftmft hold list"
    elif policy is not None and policy.terms != OFF:
        impact.refusal = f"{policy.path} has a retention policy; first run raftmft retention remove {policy.path}"
    return impact


def trash_after_removal(machine: Machine, removed: Lineage | None) -> list[str]:
    """Describes the trash that has outlived a home or folder, if there is any."""
    policy = machine.retention.policies.get(removed.tree) if removed else None
    return _trash_lines(policy, policy.path, Amount(0)) if policy else []


def _trash_lines(policy: TreePolicy, address: str, added: Amount) -> list[str]:
    total = Amount(policy.kept_files + added.number, policy.kept_bytes + added.size)
    if not total.number:
        return []
    if 0 < policy.limit_bytes < total.size:
        until = f", but purges the oldest at once to stay below {size_text(policy.limit_bytes)}"
    elif policy.trash_ms:
        minute = iso(now_ms() + policy.trash_ms)[:16].replace("T", " ")
        until = f", the newest until {minute} UTC unless space runs short"
    else:
        until = ", until their periods end"
    return [f"The trash keeps {total.text('files')} as {address}{until}.", restore_advice(address)]


def _add_surviving_events(view: ConfigView, impact: Impact, tree: int) -> None:
    events = view.total("events WHERE tree = ? AND state <> ?", tree, DONE, size="size")
    if events.number:
        impact.lines.append(f"Keeps {events.text('events')}; each has its own copy of the content.")
