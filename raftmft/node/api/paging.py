"""Searches, sorts and pages the lists whose length grows with the number of partners.

SQLite selects the names of a page in a thread. Only those items are then described, which is the expensive part.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import USER
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.ordering import order_by
from raftmft.core.outcome import Code
from raftmft.node.api.fields import Field, limit_field, sort_fields
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.runtime.errors import Rejected

IS_TROUBLED = "name IN (SELECT value FROM json_each(:troubled))"
"""For an order that begins with the items whose problems are not stored in the state."""


@dataclass(frozen=True)
class PagedList:
    """A list of `things`, which are the rows of the SQL `source`.

    `key` is the unique column. `orders` and `searched` have the SQL of further keys to sort by, and of further texts to
    search. `of_user` returns the names of the items that concern a user.
    """

    things: str
    source: str
    orders: Mapping[str, str] = field(default_factory=dict)
    searched: Mapping[str, str] = field(default_factory=dict)
    of_user: Callable[[ConfigView, str], Iterable[str]] | None = None
    key: str = "name"

    @property
    def fields(self) -> tuple[Field, ...]:
        """The query fields of the list's route."""
        texts = " or ".join((self.key, *self.searched))
        user = [Field(USER, "text", f"only {self.things} that concern this user")] if self.of_user else []
        return (
            Field("contains", "text", f"only {self.things} with this text in their {texts}"),
            *user,
            limit_field(self.things),
            *sort_fields((self.key, *self.orders)),
        )

    async def names(
        self,
        path: str,
        query: Mapping[str, Any],
        *,
        among: Collection[str] | None = None,
        troubled: Collection[str] = (),
        **values: int,
    ) -> list[str]:
        """Returns the keys that a request selects in the state at `path`. `values` are parameters of the SQL.

        Raises Rejected(NO_USER).
        """

        def select(view: ConfigView) -> list[str]:
            only = self.of_user(view, stored_user(view, query[USER])) if self.of_user and USER in query else among
            conditions = ["1" if only is None else f"{self.key} IN (SELECT value FROM json_each(:only))"]
            if text := composed(query.get("contains", "")).strip().lower():
                view.db.create_function("lowered", 1, str.lower)  # SQLite's own function handles only ASCII
                lower = "lower" if text.isascii() else "lowered"
                conditions.append(
                    " OR ".join(
                        f"instr({lower}(coalesce({column}, '')), :text)"
                        for column in (self.key, *self.searched.values())
                    )
                )
            order = order_by(query.get("sort", ""), {self.key: f"{self.key} COLLATE NOCASE", **self.orders}, self.key)
            return [
                name
                for (name,) in view.db.execute(
                    f"SELECT {self.key} FROM {self.source} WHERE ({') AND ('.join(conditions)}) {order} "
                    "LIMIT :limit OFFSET :offset",
                    {
                        "limit": -1,
                        "offset": 0,
                        **query,
                        **values,
                        "text": text,
                        "only": json.dumps(list(only or ())),
                        "troubled": json.dumps(list(troubled)),
                    },
                )
            ]

        return await read_view(path, select)


def stored_user(view: ConfigView, name: str) -> str:
    """Returns a user's name as it is stored, which for an old account may not be normalized. Raises Rejected."""
    for spelling in (name, composed(name)):
        if view.catalog.has(USER, spelling):
            return spelling
    raise Rejected(Code.NO_USER, missing(USER, name))
