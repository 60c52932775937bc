"""The eight rights of a grant, as bits and as names."""

from __future__ import annotations

from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.text.display import clipped

LIST, READ, WRITE, OVERWRITE, RENAME, DELETE, MKDIR, ATTRIBUTES = (1 << bit for bit in range(8))
ALL = 0xFF
MAKING = WRITE | MKDIR
WORDS = {
    "list": LIST,
    "read": READ,
    "write": WRITE,
    "overwrite": OVERWRITE,
    "rename": RENAME,
    "delete": DELETE,
    "mkdir": MKDIR,
    "attributes": ATTRIBUTES,
}
SETS = {"all": ALL, "none": 0, "read-only": LIST | READ, "drop-box": MAKING, "pick-up": LIST | READ | DELETE}
_KNOWN = WORDS | SETS


def rights_of(text: str) -> int:
    """Parses a list like "drop-box,list" into bits. Raises Refuse(INVALID)."""
    rights = 0
    for word in text.split(","):
        if word not in _KNOWN:
            raise Refuse(Code.INVALID, f"'{clipped(word, 32)}' is no right; known are {', '.join(_KNOWN)}")
        rights |= _KNOWN[word]
    return rights


def words_of(rights: int) -> list[str]:
    """Returns the name of each right in `rights`."""
    return [word for word, bit in WORDS.items() if rights & bit]


def rights_text(rights: int) -> str:
    """Returns the canonical text for these rights: the name of a predefined set if one matches, or a list."""
    return next((name for name, bits in SETS.items() if bits == rights), ",".join(words_of(rights)))


def need(held: int, wanted: int) -> None:
    """Raises Refuse(PERMISSION) unless `held` includes all `wanted` rights."""
    if wanted & ~held:
        raise Refuse(Code.PERMISSION, f"no rule gives the right: {', '.join(words_of(wanted & ~held))}")
