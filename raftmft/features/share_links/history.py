"""Searches the records of links, for their owners and for administrators."""

from __future__ import annotations

from collections.abc import Callable

from raftmft.cluster.walks import QUERY_COST, SLICE, Walk
from raftmft.core.links.history import ShareLinkHistoryEntry
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import Rejected
from raftmft.text.name_query import NameQuery

PAGE_LINKS = 50

# A page ends early after this many links or search terms, so that a rare match does not make a request time out.
MAX_EXAMINED = 5000
MAX_TERMS = 500_000


async def search(
    machine: Machine,
    is_wanted: Callable[[ShareLinkHistoryEntry], bool],
    user: str | None,
    text: str,
    before: int,
    limit: int = PAGE_LINKS,
) -> tuple[list[ShareLinkHistoryEntry], int | None]:
    """Returns a page of records, newest first, and the next value of `before`, or None at the end. Raises Rejected.

    Unless `text` is empty, it must match an address, a visitor's name, or the name of a file or folder.
    """
    history = machine.share_links.history
    walk = Walk()
    try:
        query = NameQuery(text.encode("utf-8", "replace")) if text.strip() else None
    except ValueError as error:
        raise Rejected(Code.INVALID, str(error)) from None
    searched = 0

    async def matches(record: ShareLinkHistoryEntry, query: NameQuery) -> bool:
        nonlocal searched
        for terms in history.search_terms(record.link, SLICE):
            searched += len(terms)
            joined = "/".join(terms).encode()
            if query.may_match(joined) and any(map(query.matches, {*joined.split(b"/"), *map(str.encode, terms)})):
                return True
            await walk.charge(len(terms))
        return False

    found: list[ShareLinkHistoryEntry] = []
    numbers = history.numbers(user, before, MAX_EXAMINED)
    async for number in walk.over(numbers, QUERY_COST):
        if searched >= MAX_TERMS:
            return found, number + 1
        record = history.get(number, now_ms())
        if record is not None and is_wanted(record) and (query is None or await matches(record, query)):
            if len(found) == limit:
                return found, found[-1].link.id
            found.append(record)
    return found, numbers[-1] if len(numbers) == MAX_EXAMINED else None
