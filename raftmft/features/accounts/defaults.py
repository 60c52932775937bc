"""Describes the default second factor and trash of the cluster and of groups, and previews changes to them."""

from __future__ import annotations

from functools import cache

from raftmft.core.identity.access.fields import (
    DEFAULTS,
    GROUP,
    SELF_SERVICE_OFF,
    TOTP_EXEMPT,
    TOTP_REQUIRED,
    TRASH,
    USER,
    Fields,
)
from raftmft.core.identity.managers import is_common, only_restricts
from raftmft.core.options import ON, OPTIONS, PROTOCOLS_KEY, TOTP_KEY, TRASH_KEY, TRASH_LIMIT_KEY
from raftmft.features.accounts.group_policies import needs_factor, of_logins, of_managers
from raftmft.node.config.impact import MAX_NAMED, Amount, Impact, some_of
from raftmft.node.config.options import respelt
from raftmft.node.config.view import ConfigView
from raftmft.text.amounts import duration_text, size_text
from raftmft.text.display import counted

OPTION_OF = {TOTP_REQUIRED: TOTP_KEY, TRASH: TRASH_KEY}
"""The cluster's option for each default that a group has as a field."""
OF_GROUP = (TOTP_REQUIRED, TOTP_EXEMPT, TRASH, SELF_SERVICE_OFF)
NAMES_PER_LINE = 25
_HAVING = "SELECT name FROM terms WHERE kind = ? AND json_extract(fields, '$.' || ?) ORDER BY name"
_MANAGED_MEMBERS = """SELECT DISTINCT m.user FROM memberships m CROSS JOIN memberships other USING (user)
    CROSS JOIN terms ON kind = 'group' AND name = other.of_group
    WHERE m.of_group = ? AND json_extract(fields, '$.managers') NOT NULL"""


def fields_of(key: str, text: str) -> Fields:
    """Converts the text of one of the options to the field that `change` takes. Raises ValueError."""
    value = OPTIONS[key].parse(respelt(key, text or OPTIONS[key].default))
    return {TOTP_REQUIRED: value == ON} if key == TOTP_KEY else {TRASH: value}


def overview(view: ConfigView) -> Fields:
    """Returns the cluster's defaults, the groups that have their own, and the exempt users."""
    catalog = view.catalog
    names = sorted({name for field in OF_GROUP for (name,) in catalog.rows(_HAVING, GROUP, field)})
    groups = {name: DEFAULTS[GROUP] | catalog.terms(GROUP, name) for name in names}
    return {
        **_of_cluster(view),
        "groups": [{"name": name, **{field: terms[field] for field in OF_GROUP}} for name, terms in groups.items()],
        "exempt_users": [name for (name,) in catalog.rows(_HAVING, USER, TOTP_EXEMPT)],
        "warnings": [line for name in names for line in _lost_managers(view, name)],
    }


def change(view: ConfigView, group: str, fields: Fields) -> Impact:
    """Previews setting the defaults of a group, or of the cluster if `group` is "". Raises Refuse."""
    if group:
        view.catalog.require(GROUP, group)
    before = DEFAULTS[GROUP] | view.catalog.terms(GROUP, group) if group else _of_cluster(view)
    after = before | fields
    impact = Impact()
    if after[TRASH] != before[TRASH]:
        _add_trash(view, impact, group, before[TRASH], after[TRASH])
    if group:
        impact.lines += _lost_managers(view, group)
    if after[TOTP_REQUIRED] != before[TOTP_REQUIRED]:
        _add_factor(view, impact, group, after[TOTP_REQUIRED])
    return impact


def _of_cluster(view: ConfigView) -> Fields:
    return {TOTP_REQUIRED: view.context.options.requires_totp(), TRASH: view.context.options.get(TRASH_KEY)}


def _add_factor(view: ConfigView, impact: Impact, group: str, is_required: bool) -> None:
    @cache
    def afterwards(kind: str, name: str) -> Fields | None:
        fields = view.catalog.show(kind, name)
        return fields | {TOTP_REQUIRED: is_required} if fields and (kind, name) == (GROUP, group) else fields

    totp = view.totp
    is_default = _of_cluster(view)[TOTP_REQUIRED] if group else is_required
    changed = [
        name
        for name in (view.catalog.members(group) if group else view.catalog.names(USER))
        if needs_factor(afterwards, name, is_default) != totp.is_required(name)
    ]
    if not is_required:
        impact.warnings.append(
            f"A second factor becomes optional for {counted(len(changed), 'user')}. Those who have one keep it."
        )
        return
    impact.lines.append(
        f"Every {f'member of {group}' if group else 'user'} who is not exempt needs a second factor, "
        "including those who are added later."
    )
    locked_out = [name for name in changed if totp.get(name) is None and (afterwards(USER, name) or {})["enabled"]]
    impact.count("users", Amount(len(locked_out)))
    if len(locked_out) > MAX_NAMED:  # the warnings name only a few
        impact.lines += [
            f"Must enroll: {', '.join(locked_out[at : at + NAMES_PER_LINE])}."
            for at in range(0, len(locked_out), NAMES_PER_LINE)
        ]
    has_provider = bool(view.rows("SELECT 1 FROM user_provider"))
    impact.warnings += [
        f"{line}." for line in of_logins(locked_out, afterwards, view.context.options.get(PROTOCOLS_KEY), has_provider)
    ]


def _add_trash(view: ConfigView, impact: Impact, group: str, before_s: int, after_s: int) -> None:
    if after_s:
        where = f"The homes of the members of {group}" if group else "Homes and shared folders"
        impact.lines.append(
            f"{where} keep deleted and replaced files for {duration_text(after_s)}, unless they have "
            "their own period, or a longer default is set. The trash takes disk space outside quotas."
        )
        limit_bytes = view.context.options.get(TRASH_LIMIT_KEY)
        impact.lines.append(
            f"Each trash is purged early above {size_text(limit_bytes)}."
            if limit_bytes
            else "When space runs short, the oldest trash is purged early."
        )
    if after_s < before_s:
        impact.warnings.append(
            f"The default trash of {duration_text(before_s)} ends. Files that are already in the "
            "trash keep their period."
        )
        return
    homes = {f"/{name}" for name in view.catalog.members(group)}
    expiring = [
        path
        for (path,) in view.rows(
            "SELECT path FROM policies WHERE expire_s AND archive = '' AND NOT trash_s AND default_trash_s < ?", after_s
        )
        if not group or path in homes
    ]
    if expiring:
        impact.warnings.append(
            f"Files that expire in {some_of(expiring)} are also kept for that period. To avoid "
            "that, run raftmft retention set PATH --trash off."
        )


def _lost_managers(view: ConfigView, group: str) -> list[str]:
    """Says so if a group that only restricts takes users from the managers of their other groups."""
    if is_common(view.catalog, group) or not only_restricts(view.catalog, group):
        return []
    lines = of_managers((group, name) for (name,) in view.rows(_MANAGED_MEMBERS, group))
    return [f"{line[0].upper()}{line[1:]}." for line in lines]
