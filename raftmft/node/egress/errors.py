"""The error of work that involves another server or a program."""

from __future__ import annotations


class Failed(Exception):
    """An action, a request or a program has failed. The message is one line without secrets.

    An action is retried unless the failure is `final`. The next attempt waits for at least `retry_after_s` seconds,
    but this request is capped at one day. The audit log gets `answer` instead of the message, if there is one.

    `unavailable` means that the destination as a whole has failed, so that no other request would succeed either.
    `login_refused` implies it: the server has rejected the credentials, and further attempts may lock the account.

    `bad_input` means that this file or message was rejected. That is final if it would block all of a sender's events.

    `is_local` means that nothing was delivered, and that the cause may be this member's settings or programs. Another
    member then tries, as it does if the destination is `unavailable` before the login (node/runtime/failover.py).
    """

    def __init__(
        self,
        text: str,
        *,
        final: bool = False,
        retry_after_s: float = 0,
        answer: str = "",
        unavailable: bool = False,
        bad_input: bool = False,
        login_refused: bool = False,
        is_local: bool = False,
    ) -> None:
        super().__init__(text)
        self.final = final
        self.retry_after_s = retry_after_s
        self.answer = answer
        self.unavailable = unavailable or login_refused
        self.login_refused = login_refused
        self.bad_input = bad_input
        self.is_local = is_local

    def caused_by(self, cause: Failed | None) -> Failed:
        """Adopts what another failure says about the destination, and returns this one."""
        if cause is not None:
            self.unavailable = cause.unavailable
            self.login_refused = cause.login_refused
            self.is_local = cause.is_local
        return self


class UntrustedCertificate(Failed):
    """The server's certificate is not trusted. It is created with the cause, and its message adds the remedy."""

    def advising(self, remedy: str) -> str:
        """Returns the message for a caller whose CA is not given with an action's option."""
        return f"{self.args[0]}; check the name, or {remedy}"

    def __str__(self) -> str:
        return self.advising("give ca=@FILE")


class TargetTaken(Failed):
    """A push has found another file at its target, and must not replace it."""
