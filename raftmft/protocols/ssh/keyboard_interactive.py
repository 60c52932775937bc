"""Keyboard-interactive (RFC 4256): what a client's user is asked for, and which answers make up a login.

    by password       "Password: ", then "One-time code: " if the user needs codes
    then, if it must  "New password: " and "New password again: "
    after a key       "One-time code: " alone: the key was a partial success (RFC 4252, 5.1), and only this may follow

The node says what a password was worth, and whether a code is to be asked for; after a wrong password it says so, too,
where any user needs codes, so that nobody learns which passwords are right. Such a login goes to the node as well, with
credential 0, and is refused there.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace

from asyncssh import PasswordChangeRequired

from raftmft.wire.worker.logins import Proof, Verdict

Challenge = tuple[str, str, str, list[tuple[str, bool]]]
"""Name, instruction, language, and the prompts, each with whether what is typed may be seen."""
PASSWORD: Challenge = ("", "", "", [("Password: ", False)])
CODE: Challenge = ("", "", "", [("One-time code: ", False)])
NEW = [("New password: ", False), ("New password again: ", False)]
MAX_NEW_PASSWORDS = 3

CheckPassword = Callable[[str], Awaitable[Verdict | None]]
"""The node's answer to auth.check; None if there is none."""
LogIn = Callable[[Proof], Awaitable[bool]]
"""True once the login is committed that this proof is for. Raises PasswordChangeRequired."""


class KeyboardInteractive:
    """What one user name's client has proven and is being asked."""

    def __init__(self, check_password: CheckPassword, log_in: LogIn) -> None:
        self._check_password, self._log_in = check_password, log_in
        self._key: Proof | None = None
        self._first: Proof | None = None
        self._asked: Challenge | None = None
        self._asked_new = 0

    @property
    def has_key(self) -> bool:
        """Whether a key was proven and only a code is missing."""
        return self._key is not None

    def key_proven(self, proof: Proof) -> None:
        """The user needs a code beside the key that was proven; `proof` is what the node is told of that."""
        self._key = proof

    def begin(self) -> Challenge:
        """Asks from the start; what was answered before is forgotten."""
        self._first = self._key
        self._asked = PASSWORD if self._key is None else CODE
        return self._asked

    async def answered(self, answers: list[str]) -> Challenge | bool:
        """The next question; True once the login is committed, False if it is refused. An answer that nobody asked for
        is a refusal. Cancelled: the question counts as answered.
        """
        asked, self._asked = self._asked, None
        if asked is None or len(answers) != len(asked[3]):
            return False
        if asked is PASSWORD:
            checked = await self._check_password(answers[0])
            if checked is None:
                return False
            self._first = Proof("password", checked.credential)
            if checked.needs_code:
                self._asked = CODE
                return CODE
        assert self._first is not None, "a code is asked for after the first factor"
        if asked is CODE:
            self._first = replace(self._first, code=answers[0])
        elif asked is not PASSWORD:
            self._first = replace(self._first, new_password=answers[0])
        try:
            return await self._log_in(self._first) if answers[0] == answers[-1] else self._ask_new("The two differ.")
        except PasswordChangeRequired as why:
            return self._ask_new(why.prompt)

    def _ask_new(self, why: str) -> Challenge | bool:
        self._asked_new += 1
        self._asked = ("", why, "", NEW) if self._asked_new <= MAX_NEW_PASSWORDS else None
        return self._asked or False
