"""A user's effective rights and limits, including those from groups, and the origin of each."""

from __future__ import annotations

import posixpath
from typing import Any

from raftmft.core.identity.access.fields import (
    GROUP,
    PASSWORD_AGE,
    PASSWORD_AGE_EXEMPT,
    SELF_SERVICE_OFF,
    TOTP_EXEMPT,
    TOTP_REQUIRED,
    TRASH,
    USER,
    Fields,
)
from raftmft.core.identity.access.rights import ALL, LIST, READ, words_of
from raftmft.core.identity.access.views import AccessRule
from raftmft.core.identity.credentials.totp import CLUSTER
from raftmft.core.identity.password_ages import max_age_days
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import path_text
from raftmft.core.options import (
    DOWNLOAD_KEY,
    OFF,
    PASSWORD_AGE_KEY,
    PROTOCOLS_KEY,
    SELF_SERVICE_KEY,
    SESSIONS_KEY,
    TRASH_KEY,
    UPLOAD_KEY,
)
from raftmft.core.state import Refuse
from raftmft.features.accounts.protocol_checks import allowed_protocols
from raftmft.node.config.common.spelling import tidy_path

EFFECTIVE = {
    "rules": [{"path": str, "folder": (str, None), "rights": [str], "rule": str, "groups": [str]}],
    "limits": [{"limit": str, "value": None, "of": str}],
    "protocols": [str],
    "start_directory": str,
}
_LIMITS = (
    "expires",
    "quota_bytes",
    "max_files",
    "max_sessions",
    "max_upload_bytes",
    "upload_rate",
    "download_rate",
    "names",
    "networks",
    "hours",
    "protocols",
    "links",
    "link_protection",
    "totp_required",
    "totp_exempt",
    PASSWORD_AGE,
    PASSWORD_AGE_EXEMPT,
    "self_service_off",
    "oidc_by_name",
    "trash_s",
    "ftp_certificate_required",
    "ftp_allow_unclean_close",
    "ftp_raw_names",
    "ftp_session_reuse_exempt",
)
_OF_CLUSTER = {"max_sessions": SESSIONS_KEY, "upload_rate": UPLOAD_KEY, "download_rate": DOWNLOAD_KEY}


def effective(machine: Machine, user: str, path: str | None) -> dict[str, Any]:
    """Returns the user's limits and protocols, with all access rules or only the rule that applies at `path`."""
    profile = machine.profiles.of(user)
    own = machine.catalog.show(USER, user) or {}
    most = LIST | READ if own["read_only"] else ALL
    granted = [(at, rule) for at, rule in profile.view.rules.items() if at != profile.view.hidden]
    found = sorted(granted) if path is None else [_at(machine, user, path)]
    holders = {
        USER: own,
        **{f"{GROUP} {name}": dict(terms) for name, terms in profile.groups.items()},
        "cluster": {limit: machine.options.get(key) for limit, key in _OF_CLUSTER.items()},
    }
    if not profile.protocol_lists and (option := machine.options.row(PROTOCOLS_KEY)) and option.is_set:
        holders["cluster"]["protocols"] = option.value
    _add_defaults(machine, user, holders)
    return {
        "rules": [
            {
                "path": path_text(at),
                "folder": rule.mount.folder or None,
                "rule": path_text(rule.path),
                "rights": words_of(rule.rights & most),
                "groups": list(rule.groups),
            }
            for at, rule in found
        ],
        "limits": [
            {"limit": limit, "value": terms[limit], "of": holder}
            for limit in _LIMITS
            for holder, terms in holders.items()
            if terms.get(limit)
        ],
        "protocols": allowed_protocols(machine, user),
        "start_directory": machine.profiles.start_directory(user),
    }


def _add_defaults(machine: Machine, user: str, holders: dict[str, Fields]) -> None:
    """Adds the cluster's defaults to the holders of limits, and removes the settings that others override."""
    requirement = machine.totp.requirement(user)
    holders[CLUSTER] |= {
        TOTP_REQUIRED: requirement == CLUSTER,
        TRASH: machine.options.get(TRASH_KEY),
        PASSWORD_AGE: machine.options.get(PASSWORD_AGE_KEY),
        SELF_SERVICE_OFF: machine.options.get(SELF_SERVICE_KEY) == OFF,
    }
    policy = machine.retention.policies.get(machine.profiles.of(user).view.uid)
    holders[USER][TRASH] = policy.trash_s if policy else 0
    trash_s = (policy.trash_s or policy.default_trash_s) if policy else 0
    profile = machine.profiles.of(user)
    days = max_age_days(profile.own, profile.groups.values(), holders[CLUSTER][PASSWORD_AGE])
    for terms in holders.values():
        if terms.get(PASSWORD_AGE) != days:
            terms.pop(PASSWORD_AGE, None)
        terms.pop(TOTP_EXEMPT if requirement else TOTP_REQUIRED, None)
        if terms.get(TRASH) != trash_s:
            terms.pop(TRASH, None)


def _at(machine: Machine, user: str, text: str) -> tuple[tuple[bytes, ...], AccessRule]:
    path = tuple(name for name in posixpath.normpath(tidy_path(text)).encode().split(b"/") if name)
    try:
        spot = machine.namespace.find(user, path)
    except Refuse:  # it need not exist
        return path, machine.namespace.view(user).rule(path)
    return spot.path, spot.rule._replace(rights=spot.rights)
