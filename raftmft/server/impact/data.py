"""Previews of operations that delete stored data: homes, folders, events and files that are pending inspection."""

from __future__ import annotations

from raftmft.core.command import AUTOMATION, SAFE_TRASH
from raftmft.core.connections.registry import in_use
from raftmft.core.fs.resumable_store import unfinished_sql
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import FOLDER, USER
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.policies import OFF
from raftmft.core.rules.events import DONE, FAILED, WAITING
from raftmft.core.rules.triggers import INSPECT
from raftmft.core.state import Refuse
from raftmft.node.config.impact import Amount, Impact
from raftmft.node.config.view import StateView
from raftmft.server.impact.access import add_ended_sessions, add_lost_access
from raftmft.text.display import counted

_PENDING = "held JOIN inodes USING (id)"


def _partials(view: StateView) -> str:
    return f"{unfinished_sql(view.level)} p JOIN inodes directory ON directory.id = p.parent"


def user_removal(view: StateView, name: str) -> Impact:
    """Previews the removal of a user and its home. Raises Refuse if the user does not exist."""
    view.catalog.require(USER, name)
    ((uid, files, size),) = view.rows("SELECT uid, files, file_bytes FROM users WHERE name = ?", name)
    # Below level 7, the user's pending uploads to shared folders are deleted too.
    elsewhere = view.total(f"{_PENDING} WHERE gid = ?1 AND uid <> ?1", uid, size="size", level=AUTOMATION)
    is_kept = view.level >= SAFE_TRASH
    impact = _tree_removal(view, uid, Amount(files, size), Amount(0) if is_kept else elsewhere)
    impact.lose("partials", view.total(f"{_partials(view)} WHERE ?1 IN (p.uid, directory.uid)", uid, size="p.size"))
    add_ended_sessions(view, impact, "uid = ?", uid)
    if is_kept and elsewhere.number:
        impact.lines.append(f"Keeps {elsewhere.text('held_files')} in shared folders.")
    _add_surviving_events(view, impact, uid)
    impact.count("users", Amount(1))
    return impact


def folder_removal(view: StateView, name: str, force: bool, restorable: int) -> Impact:
    """Previews the removal of a shared folder, which has `restorable` files in its trash. Raises Refuse if it does
    not exist.
    """
    view.catalog.require(FOLDER, name)
    ((tree, files, size),) = view.rows("SELECT id, files, file_bytes FROM folders WHERE name = ?", name)
    impact = _tree_removal(view, tree, Amount(files, size), Amount(0))
    impact.lose("partials", view.total(f"{_partials(view)} WHERE directory.uid = ?", tree, size="p.size"))
    impact.lose("uploads", view.total("uploads u JOIN inodes directory ON directory.id = u.parent WHERE "
                                      "directory.uid = ?", tree), "Interrupts")
    add_lost_access(view, impact, view.catalog.names(USER), lambda grant: grant.folder == name)
    _add_surviving_events(view, impact, tree)
    for source, in view.rows("SELECT path FROM policies WHERE archive = ? LIMIT 1", f"/:{name}", level=AUTOMATION):
        impact.refusal = f"the folder is the archive of {source}; first change that with raftmft retention set"
    if not force and (files or restorable):
        impact.refusal = f"the folder {name} is not empty; add --force to delete its files"
    return impact


def event_drop(view: StateView, number: int | None, rule: str | None, waiting: bool) -> Impact:
    """Previews dropping one event, or a rule's failed events and, with `waiting`, its waiting ones."""
    if number is not None:
        events = view.total("events WHERE id = ? AND state <> ?", number, DONE, size="size", level=AUTOMATION)
    else:
        events = view.total("events WHERE rule = ? AND state IN (?, ?)", rule, FAILED, WAITING if waiting else FAILED,
                            size="size", level=AUTOMATION)
    impact = Impact()
    impact.lose("events", events)
    if events.number:
        impact.lines.append("The remaining actions never run. If a file was deleted or replaced since its event, the "
                            "event's copy of it is lost.")
    return impact


def connection_removal(machine: Machine, name: str) -> Impact:
    """Previews `connection remove`. Raises Refuse if there is no such connection."""
    connection, impact = machine.connections.require(name), Impact()
    if references := machine.connections.references(name):
        impact.refusal = in_use(name, references)
    else:
        impact.warnings.append(f"Deletes the connection to {connection.url} and its secrets, which no export contains.")
    return impact


def rule_removal(view: StateView, name: str, triggers: list[str], is_enabled: bool, held: Amount) -> Impact:
    """Previews the removal of a rule. `held` counts the files that wait for its verdict."""
    impact = Impact()
    impact.lose("finished_events", view.total("events WHERE rule = ? AND state = ?", name, DONE))
    if is_enabled:
        impact.count("rules", Amount(1))
        impact.lines.append(f"The rule no longer runs on {', '.join(triggers)}.")
        if INSPECT in triggers:
            impact.warnings.append(f"Rule {name} inspects uploads; they will be published without that inspection.")
    if held.number:
        impact.count("uninspected_files", held)
        impact.warnings.append(f"This also applies to {held.text('held_files')}.")
    if unfinished := view.total("events WHERE rule = ? AND state <> ?", name, DONE).number:
        impact.refusal = (f"the rule has {counted(unfinished, 'unfinished event')}; disable it and wait, or first run "
                          f"raftmft event drop --rule {name} --waiting")
    return impact


def pending_file_drop(machine: Machine, number: int) -> Impact:
    """Previews deleting a file that waits for inspection. Raises Refuse if there is none with this id."""
    row = machine.inspection.pending.get(number)
    if row is None:
        raise Refuse(Code.NOT_FOUND, f"there is no pending file {number}; see raftmft inspection list")
    facts = machine.inspection.case_of_pending(row).facts
    impact = Impact()
    impact.lose("held_files", Amount(1, row.size))
    impact.lines.append(f"The file is {facts['file'] or facts['path']}. Its uploader, {row.user}, is not notified.")
    return impact


def require_rule(machine: Machine, name: str) -> None:
    """Raises Refuse unless the rule exists."""
    if name not in machine.rules.all:
        raise Refuse(Code.NOT_FOUND, missing("rule", name))


def _tree_removal(view: StateView, tree: int, stored: Amount, pending_elsewhere: Amount) -> Impact:
    """Previews deleting a home or folder. `stored` is what its quota counts, which includes pending files."""
    held = view.total(f"{_PENDING} WHERE uid = ?", tree, size="size", level=AUTOMATION)
    impact = Impact()
    impact.lose("files", Amount(stored.number - held.number, stored.size - held.size))
    impact.lose("versions", view.total("kept WHERE tree = ? AND file > 0", tree, size="size", level=AUTOMATION))
    impact.lose("trash", view.total("kept WHERE tree = ? AND file = 0", tree, size="size", level=AUTOMATION))
    impact.lose("held_files", Amount(held.number + pending_elsewhere.number, held.size + pending_elsewhere.size))
    policy = view.policies.get(tree)
    if policy is not None and policy.holds:
        impact.refusal = f"{policy.path} has a legal hold; see raftmft hold list"
    elif policy is not None and policy.terms != OFF:
        impact.refusal = f"{policy.path} has a retention policy; first run raftmft retention remove {policy.path}"
    return impact


def _add_surviving_events(view: StateView, impact: Impact, tree: int) -> None:
    events = view.total("events WHERE tree = ? AND state <> ?", tree, DONE, size="size", level=AUTOMATION)
    if events.number:
        impact.lines.append(f"Keeps {events.text('events')}; each has its own copy of the content.")
