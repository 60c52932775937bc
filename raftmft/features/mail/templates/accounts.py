"""The messages about accounts. core/web_accounts/ queues them."""

from __future__ import annotations

from raftmft.core.protocols import HTTPS, SFTP
from raftmft.core.web_accounts.password_reviews import PASSWORD_EXPIRY
from raftmft.core.web_accounts.password_tokens import INVITATION, PASSWORD_CHANGED, RESET
from raftmft.features.mail.letter import Button, Letter, LetterDraft, Template, time_text


def path_of(kind: str, token: str) -> str:
    """Returns the path of a token's page. A browser sends the part after "#" neither to a proxy nor as a Referer."""
    return f"/#/{kind}/{token}"


def _invitation(draft: LetterDraft) -> Letter:
    path = path_of(INVITATION, draft.secret)
    name = f"Your user name is {draft.values['user']}."
    if protocols := draft.values.get("protocols"):
        return Letter(
            f"Set up your access to {draft.site}",
            [
                f"You have been invited to exchange files with {draft.site} by {' or '.join(protocols).upper()}. "
                "The link lets you set up your login, and then shows how to connect.",
                name,
            ],
            button=Button("Set up your access", path),
            closing=[_validity(draft), "If you did not expect this invitation, you can ignore it."],
        )
    if draft.values["has_password"]:
        return Letter(
            f"Choose a new password for {draft.site}",
            [f"An administrator has sent you a link to choose a new password for {draft.site}.", name],
            button=Button("Choose a new password", path),
            closing=[_validity(draft), "Your current password remains valid until you use the link."],
        )
    return Letter(
        f"Your invitation to {draft.site}",
        [f"You have been invited to {draft.site}, where you can exchange files. Choose a password to begin.", name],
        button=Button("Choose a password", path),
        closing=[_validity(draft), "If you did not expect this invitation, you can ignore it."],
    )


def _reset(draft: LetterDraft) -> Letter:
    if not draft.values.get("has_password", True):
        return Letter(
            f"Choose your password for {draft.site}",
            [
                f"You were invited to {draft.site}, and have not chosen a password yet.",
                f"Your user name is {draft.values['user']}.",
            ],
            button=Button("Choose a password", path_of(RESET, draft.secret)),
            closing=[_validity(draft), "If you did not ask for this link, ignore this message."],
        )
    return Letter(
        f"Reset your password for {draft.site}",
        [f"Someone has asked to reset your password for {draft.site}.", f"Your user name is {draft.values['user']}."],
        button=Button("Choose a new password", path_of(RESET, draft.secret)),
        closing=[_validity(draft), "If you did not ask for this, ignore this message. Your password stays the same."],
    )


def _password_changed(draft: LetterDraft) -> Letter:
    return Letter(
        f"Your password for {draft.site} was changed",
        [
            f"The password of the user {draft.values['user']} at {draft.site} was changed on "
            f"{time_text(draft.values['time_ms'])}.",
            "If you did not do this, tell your administrator at once.",
        ],
    )


def _password_expiry(draft: LetterDraft) -> Letter:
    values = draft.values
    is_expired = values["is_expired"]
    has_web_client = HTTPS in values["protocols"]
    if has_web_client and is_expired:
        advice = "Sign in to the web client with the old password, and choose a new one."
    elif has_web_client:
        advice = "Sign in to the web client, and change it on the Account page."
    elif SFTP in values["protocols"]:
        advice = (
            "Ask your administrator for a new one. With an expired password, you can also log in with an interactive "
            "SFTP client, which asks you for a new one."
        )
    else:
        advice = "Ask your administrator for a new one."
    return Letter(
        f"Your password for {draft.site} {'has expired' if is_expired else 'expires soon'}",
        [
            f"The password of the user {values['user']} at {draft.site} {'expired' if is_expired else 'expires'} on "
            f"{time_text(values['time_ms'])}.",
            advice,
        ],
        button=Button("Open the web client", "/") if has_web_client and values["has_url"] else None,
        closing=["Programs that use this password need the new one too. SSH keys and API keys keep working."],
    )


def _validity(draft: LetterDraft) -> str:
    return f"The link works once, until {time_text(draft.expires_ms)}."


TEMPLATES: dict[str, Template] = {
    INVITATION: _invitation,
    RESET: _reset,
    PASSWORD_CHANGED: _password_changed,
    PASSWORD_EXPIRY: _password_expiry,
}
