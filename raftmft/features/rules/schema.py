"""Describes what a rule can contain: its triggers, its kinds of action with their options, and the placeholders."""

from __future__ import annotations

from typing import Any

from raftmft.core.rules.triggers import INSPECT, TRIGGERS, WITH_FILE
from raftmft.features.rules.actions import forms
from raftmft.features.rules.actions.base import ActionKind
from raftmft.features.rules.actions.command import OUTPUT_OPTIONS
from raftmft.features.rules.actions.formats import dates
from raftmft.features.rules.actions.inspectors import INSPECTORS
from raftmft.features.rules.inputs import (
    RESULT_NEEDS,
    TAKES_PRIVATE_RESULT_OF,
    TAKES_RESULT_OF,
    TAKES_UNUSED_RESULT,
    has_result,
)
from raftmft.features.rules.model import ACTIONS, KINDS, MAX_ACTIONS, Rule, conditions_of
from raftmft.node.config.common.spelling import FLAGS

TRIGGER_HELP = {
    "upload": "An upload is finished.",
    "download": "A download is complete.",
    "delete": "A user deletes a file.",
    "rename": "A user renames or moves something.",
    "mkdir": "A user creates a directory.",
    "login": "A user logs in.",
    "login-refused": "A login is refused.",
    "inspect": "Scan an upload before it becomes visible. Cannot be combined with other triggers.",
    "quota": "A home or shared folder reaches 90% of its quota.",
    "expiry": "An account, key or certificate expires within 14 days. Short-lived certificates get less notice.",
    "member-down": "A member is declared dead.",
    "backup-failed": "A backup fails, is damaged or is overdue.",
    "schedule": "A time on a schedule is reached.",
    "file-missed": "A deadline passes, and the expected file has not arrived or was not collected.",
    "file-late": "A missed file arrives or is collected after all. For an alert at the deadline, choose file-missed.",
    "upload-failed": "An upload is refused or interrupted.",
    "action-failed": "An event of any rule has failed and is no longer retried.",
    "link-used": "A visitor begins a download through a share link, or has uploaded through a request link.",
}
PLACEHOLDER_HELP = {
    "event": "The trigger, such as upload",
    "key": "Identifies the event; the same in every attempt",
    "rule": "The name of the rule",
    "time": "The time of the event, in UTC",
    "date": "The date of the event, in UTC",
    "index": "The index of the audit record",
    "user": "The user",
    "address": "The address of the client",
    "member": "The member at which the event occurred",
    "folder": "The name of the shared folder",
    "path": "The file's path as the user sees it",
    "file": "The file's path as /:FOLDER/path or /USER/path",
    "name": "The file name",
    "stem": "The file name without its last extension",
    "before": "The path before a rename",
    "size": "The file size in bytes",
    "digest": "The BLAKE3 hash of the file, if it is known",
    "detail": "A one-line description, for events without a file",
    "protocol": "The protocol of the client: sftp, https, ftps or as2, or pull for a pull job",
    "sent_name": "The name that the sender used, before the server added a number to it",
    "error": "After a failure: its reason",
    "failed_rule": "After a failure: the name of the rule whose event has failed",
    "failed_event": "After a failure: the ID of the failed event, for raftmft event retry",
    "failed_step": "After a failure: the number of the action that has failed",
    "failed_action": "After a failure: the kind of the action that has failed, such as push",
    "batch": "The directory of a batch",
    "count": "The number of files in a batch, without its marker",
    "names": "The names of the first 100 files of a batch, one per line",
    "senders": "The users who have sent the files and the marker of a batch, separated by commas",
}
_DERIVED_HELP = {
    "ext": "The last extension, without its dot. If there is none, a dot before the placeholder is omitted",
    dates.EXAMPLE: "The time of the event in any format and time zone; %H, %M and %S are hour, minute and second",
}
_OPTION = {
    "name": str,
    "label": str,
    "help": str,
    "control": str,
    "required": bool,
    "default": str,
    "secret": bool,
    "choices": [{"value": str, "label": str}],
    "example": str,
    "placeholders": bool,
    "advanced": bool,
    "replaced_by": str,
    "needs_file": bool,
}
SHAPE = {
    "triggers": [{"name": str, "help": str, "has_file": bool, "conditions": [str]}],
    "kinds": [
        {
            "name": str,
            "title": str,
            "summary": str,
            "test": str,
            "acts": bool,
            "inspects": bool,
            "needs_file": bool,
            "has_result": bool,
            "result_needs": str,
            "takes_result_of": [str],
            "takes_private_result_of": [str],
            "takes_unused_result": bool,
            "options": [_OPTION],
        }
    ],
    "placeholders": [{"name": str, "help": str}],
    "defaults": None,
    "yes": [str],
    "max_actions": int,
    "recommended": None,
}
RECOMMENDED = {"order": "sender"}
"""What the editor suggests for a new rule."""


def rule_schema() -> dict[str, Any]:
    """Returns the description, which has the shape SHAPE. `yes` lists the spellings that turn a flag on."""
    return {
        "triggers": [
            {
                "name": name,
                "help": TRIGGER_HELP.get(name, ""),
                "has_file": name in (*WITH_FILE, INSPECT),
                "conditions": list(conditions_of(name)),
            }
            for name in TRIGGERS
        ],
        "kinds": [_kind(name, KINDS[name]) for name in {**ACTIONS, **INSPECTORS}],
        "placeholders": [{"name": name, "help": text} for name, text in (PLACEHOLDER_HELP | _DERIVED_HELP).items()],
        "defaults": Rule.defaults(),
        "yes": [word for word, value in FLAGS.items() if value],
        "max_actions": MAX_ACTIONS,
        "recommended": RECOMMENDED,
    }


def _kind(name: str, kind: ActionKind) -> dict[str, Any]:
    form = kind.form or forms.Form(name, "", {option: forms.Input(option, "") for option in kind.options})
    defaults = {**kind.options, "file": "", "timeout": f"{kind.timeout_s}s"}
    options = [
        {
            "name": option,
            "label": one.label,
            "help": one.help,
            "control": one.control,
            "required": defaults[option] is None,
            "default": defaults[option] or "",
            "secret": option in kind.secrets,
            "choices": [{"value": value, "label": label} for value, label in (one.choices or {}).items()],
            "example": one.example,
            "placeholders": one.has_placeholders,
            "advanced": one.is_advanced,
            "replaced_by": kind.replaced_by.get(option, ""),
            "needs_file": name in RESULT_NEEDS and option in OUTPUT_OPTIONS,
        }
        for option, one in {**form.inputs, **forms.COMMON}.items()
    ]
    return {
        "name": name,
        "title": form.title,
        "summary": form.summary,
        "test": form.test,
        "acts": name in ACTIONS,
        "inspects": name in INSPECTORS,
        "needs_file": kind.needs_file,
        "has_result": has_result(name, {}),
        "result_needs": RESULT_NEEDS.get(name, ""),
        "takes_private_result_of": list(TAKES_PRIVATE_RESULT_OF.get(name, ())),
        "takes_unused_result": name in TAKES_UNUSED_RESULT,
        "takes_result_of": list(TAKES_RESULT_OF.get(name, ())),
        "options": options,
    }
