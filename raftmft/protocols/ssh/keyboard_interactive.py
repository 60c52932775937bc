"""Keyboard-interactive authentication (RFC 4256): the prompts, and how the answers form a login.

    with a password   "Password: ", then "One-time code: " if the user needs one
    after a key       only "One-time code: "; the key was a partial success (RFC 4252, section 5.1)
    forced change     additionally "New password: " and "New password again: "

The node checks the password and decides whether to ask for a code. If any user needs codes, it also asks after a wrong
password, so that the prompt does not reveal which passwords are correct. Such a login is sent to the node with
credential 0 and is refused there.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace

from asyncssh import PasswordChangeRequired

from raftmft.wire.worker.logins import Proof, Verdict

Challenge = tuple[str, str, str, list[tuple[str, bool]]]
"""The name, instruction, language and prompts. Each prompt has a flag for whether the input is echoed."""
PASSWORD: Challenge = ("", "", "", [("Password: ", False)])
CODE: Challenge = ("", "", "", [("One-time code: ", False)])
NEW = [("New password: ", False), ("New password again: ", False)]
MAX_NEW_PASSWORDS = 3

CheckPassword = Callable[[str], Awaitable[Verdict | None]]
"""Returns the node's verdict on a password, or None if the node gave none."""
LogIn = Callable[[Proof], Awaitable[bool]]
"""Commits the login for a proof and returns whether that succeeded. Raises PasswordChangeRequired."""


class KeyboardInteractive:
    """The state of the exchange for one user name: what the client has proven, and what it was asked last."""

    def __init__(self, check_password: CheckPassword, log_in: LogIn) -> None:
        self._check_password = check_password
        self._log_in = log_in
        self._key: Proof | None = None
        self._first: Proof | None = None
        self._asked: Challenge | None = None
        self._asked_new = 0

    @property
    def has_key(self) -> bool:
        """Whether a key was proven and only a code is missing."""
        return self._key is not None

    def key_proven(self, proof: Proof) -> None:
        """Records a verified key of a user who also needs a one-time code. `proof` is later sent to the node."""
        self._key = proof

    def begin(self) -> Challenge:
        """Returns the first challenge and forgets all earlier answers."""
        self._first = self._key
        self._asked = PASSWORD if self._key is None else CODE
        return self._asked

    async def answered(self, answers: list[str]) -> Challenge | bool:
        """Returns the next challenge, True if the login is committed, or False if it is refused.

        An unsolicited answer is refused. If the call is cancelled, the challenge counts as answered.
        """
        asked = self._asked
        self._asked = None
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
            if answers[0] != answers[-1]:
                return self._ask_new("The passwords do not match.")
            return await self._log_in(self._first)
        except PasswordChangeRequired as why:
            return self._ask_new(why.prompt)

    def _ask_new(self, why: str) -> Challenge | bool:
        self._asked_new += 1
        self._asked = ("", why, "", NEW) if self._asked_new <= MAX_NEW_PASSWORDS else None
        return self._asked or False
