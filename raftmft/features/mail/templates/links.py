"""The messages about share links and request links. core/links/ provides their values."""

from __future__ import annotations

from raftmft.core.links import notices, unlocking
from raftmft.features.mail.letter import Button, Letter, LetterDraft, Template, time_text
from raftmft.text.amounts import size_text
from raftmft.text.display import counted


def _share(draft: LetterDraft) -> Letter:
    values = draft.values
    entries = values["entries"]
    count = values["count"]
    items = [f"{name} ({'folder' if size is None else size_text(size)})" for name, size in entries]
    if count > len(entries):
        items.append(f"and {count - len(entries)} more")
    if count == len(entries) and entries and all(size is not None for _, size in entries):
        what = "a file" if count == 1 else counted(count, "file")
    else:
        what = "a folder" if count == 1 else "files"
    most = values.get("max_per_recipient")
    limit = [f"You can download each file {'once' if most == 1 else f'{most} times'}."] if most else []
    return _to_recipient(draft, f"has sent you {what}", items, "Download", limit)


def _request(draft: LetterDraft) -> Letter:
    limit = [f"You can send up to {size_text(most)}."] if (most := draft.values["max_bytes"]) else []
    return _to_recipient(draft, "asks you for files", [], "Upload files", limit)


def _to_recipient(draft: LetterDraft, news: str, items: list[str], label: str, terms: list[str]) -> Letter:
    values = draft.values
    sender = values["sender"]
    reply_to = values["reply_to"]
    terms = [*terms, f"The link works until {time_text(draft.expires_ms)}."]
    if values["has_password"]:
        terms.append("It needs a password, which you get from the sender separately.")
    if values["needs_code"]:
        terms.append("When you open it, you will get a code at this address.")
    else:
        terms.append("It is meant only for you, so do not forward this message.")
    who = f"{sender} ({reply_to})" if reply_to and reply_to != sender else sender
    return Letter(
        f"{sender} {news}",
        [f"{who} {news}."],
        values["message"],
        items,
        button=Button(label, f"/s/{draft.secret}"),
        closing=[" ".join(terms)],
        sender_name=sender,
        reply_to=reply_to,
    )


def code_letter(code: str) -> Letter:
    """Returns the message with the one-time code of a link."""
    return Letter(
        "Your one-time code",
        ["Enter this code on the page of the link that you have opened:"],
        code=code,
        closing=[
            f"It works once, within {unlocking.CODE_LIFETIME_MS // 60_000} minutes. If you did not ask for "
            "a code, you can ignore this message."
        ],
    )


def _fact(what: str, who: str, name: str) -> str:
    if what == notices.UNDELIVERED:
        return f"The message to {who} could not be delivered"
    if what == notices.REFUSED:
        return f"{name} from {who or 'a visitor'} was not accepted after its inspection"
    return f"{who or 'A visitor'} {'downloaded' if what == notices.DOWNLOADED else 'sent you'} {name}"


def _notice(draft: LetterDraft) -> Letter:
    facts = draft.values["facts"]
    more = draft.values["more"]
    link = draft.values["link"]
    button = Button("See the details", f"/#/links/{link}" if link else "/#/links")
    if len(facts) == 1:
        return Letter(_fact(*facts[0]), [f"{_fact(*facts[0])}."], button=button)
    kinds = {what for what, _, _ in facts}
    visitors = {who for _, who, _ in facts}
    files = counted(len(facts) + more, "file")
    if notices.UNDELIVERED in kinds:
        subject = "Your link did not reach every recipient"
    elif notices.REFUSED in kinds:
        subject = "Not every file was accepted"
    elif len(kinds) > 1:
        subject = f"{files} were transferred"
    elif len(visitors) == 1 and not more:
        subject = _fact(facts[0][0], facts[0][1], files)
    else:
        subject = f"{files} were downloaded" if notices.DOWNLOADED in kinds else f"{files} have arrived"
    items = [_fact(*fact) for fact in facts] + ([f"and {more} more"] if more else [])
    return Letter(subject, [f"{subject}."], items=items, button=button)


TEMPLATES: dict[str, Template] = {
    "link-share": _share,
    "link-request": _request,
    notices.TEMPLATE: _notice,
    unlocking.TEMPLATE: lambda draft: code_letter(draft.secret),
}
