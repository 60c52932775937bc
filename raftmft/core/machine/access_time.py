"""Keeps clocks that were ahead from locking anyone out after they are corrected.

The state's time never decreases, so it stands still until the clocks reach it, which can take years. By that time, no
ban would end, no limit would recover, and valid accounts, keys and certificates would count as expired. These decisions
use the *access time* instead. From feature level 14, it is the entry's timestamp if that is more than MAX_LEAD_MS
before the state's time, and not before EARLIEST_MS. Otherwise, it is the state's time.

A correction cannot be told from clocks that are wrongly set back, so those make expired credentials valid again.
Undoing only the last forward jump would not be enough: an idle period looks like a jump, and a cluster can be created
with a wrong clock.
"""

from __future__ import annotations

from raftmft.core.identity import refusals
from raftmft.core.identity.brute_force import ACTOR, MAX_BAN_MS, REMEMBERED_MS, SECRET_KEPT_MS
from raftmft.core.identity.credentials.totp import EARLY_LATE_STEPS, STEP_MS
from raftmft.core.identity.known_networks import RECENT_MS
from raftmft.core.links.unlocking import GUESS_EVERY_MS, MAIL_EVERY_MS, MAX_GUESSES, MAX_MAILS
from raftmft.core.mail.limits import HOUR_MS
from raftmft.core.members.admission import MAX_TTL_MS
from raftmft.core.option_store import Options
from raftmft.core.options import WINDOW_KEY
from raftmft.core.state import MAX_LEAD_MS, State

MAX_CODE_WAIT_MS = HOUR_MS
"""The step of the last one-time code is moved back only if it is further ahead, because that allows its reuse."""
ROWS_AT_ONCE = 500


def move_back_deadlines(state: State, options: Options) -> bool:
    """Shortens the periods that began while the clocks were ahead. Returns True if there may be more.

    Bans that an administrator has added keep their dates.
    """
    now_ms = state.access_ms
    future_ms = now_ms + MAX_LEAD_MS

    def update(table: str, key: str, change: str, condition: str) -> int:
        return state.db.execute(
            f"UPDATE {table} SET {change} WHERE ({key}) IN (SELECT {key} FROM {table} "
            f"WHERE {condition} ORDER BY {key} LIMIT {ROWS_AT_ONCE})"
        ).rowcount

    counts = [
        update(table, key, f"{column} = {now_ms + longest_ms}", f"{column} > {future_ms + longest_ms}")
        for table, key, column, longest_ms in (
            ("guesses", "network, user", "until_ms", 1000 * options.get(WINDOW_KEY)),
            ("offenders", "network", "until_ms", MAX_BAN_MS + REMEMBERED_MS),
            ("login_refusals", refusals.KEY, "until_ms", refusals.KEPT_MS),
            ("network_logins", "network, uid", "until_ms", RECENT_MS),
            ("wrong_secrets", "network, user, fingerprint", "until_ms", SECRET_KEPT_MS),
            ("tokens", "token", "expires_ms", MAX_TTL_MS),
            ("share_links", "id", "guesses_ms", MAX_GUESSES * GUESS_EVERY_MS),
            ("share_link_codes", "link, email", "sent_ms", 0),
            ("share_link_mail", "uid", "busy_ms", MAX_MAILS * MAIL_EVERY_MS),
        )
    ]
    counts += [
        update(
            table,
            key,
            f"step = {now_ms // STEP_MS + EARLY_LATE_STEPS}",
            f"step > {(now_ms + MAX_CODE_WAIT_MS) // STEP_MS}",
        )
        for table, key in (("totp", "uid"), ("admins", "name"))
    ]
    counts.append(update("mail_limits", "key", f"full_ms = {now_ms}", f"full_ms > {future_ms + 24 * HOUR_MS}"))
    counts.append(
        update(
            "bans",
            "network",
            f"until_ms = until_ms - since_ms + {now_ms}, since_ms = {now_ms}",
            f"actor = '{ACTOR}' AND until_ms > 0 AND since_ms > {future_ms}",
        )
    )
    return ROWS_AT_ONCE in counts
