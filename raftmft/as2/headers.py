"""The headers of AS2 (RFC 4130, sections 6 and 7.3): AS2 IDs, Message-IDs, requests for an MDN, and file names."""

from __future__ import annotations

import binascii
import re
import secrets
from contextlib import suppress
from email.utils import formatdate
from urllib.parse import quote, unquote

from raftmft.as2.algorithms import find_digest
from raftmft.as2.errors import As2Error
from raftmft.as2.mime import Headers, media_type, parameters, quoted, unquoted
from raftmft.immutable import immutable
from raftmft.text.display import clipped, one_line

MAX_MESSAGE_ID_BYTES = 998
MAX_NAME_BYTES = 255
MAX_REQUESTED_DIGESTS = 8

_ENCODED_WORD = re.compile(r"=\?([\w-]+)\?([bq])\?([ ->@-~]*)\?=(?:[ \t]+(?==\?))?", re.IGNORECASE | re.ASCII)
# Python also has codecs that are not character sets, and caches every name that is looked up.
_CHARSET = re.compile(
    r"iso-8859-[0-9]{1,2}|(windows-|cp)125[0-8]|iso-2022-jp|shift_jis|euc-(jp|kr)|gb(k|2312|18030)|"
    r"big5|koi8-[ru]"
)


@immutable
class MdnRequest:
    """A request for an MDN. `algorithms` has digests in the sender's order and spelling; `url` means asynchronous."""

    signed: bool
    algorithms: tuple[str, ...] = ()
    url: str | None = None


@immutable
class MessageHeaders:
    """The addressing of a message. No signature covers it. The Message-ID is verbatim, with any angle brackets."""

    as2_from: str
    as2_to: str
    message_id: str
    mdn: MdnRequest | None


def quote_as2_id(as2_id: str) -> str:
    """Returns an AS2 ID as it is written in a header."""
    return quoted(as2_id) if re.search(r'[ "\\]', as2_id) else as2_id


def parse_as2_ids(headers: Headers) -> tuple[str, str]:
    """Returns the AS2 IDs of the sender and the recipient. Raises As2Error if one is missing or invalid."""

    def parse(name: str) -> str:
        as2_id = unquoted(headers.get(name.lower(), ""))
        if not re.fullmatch(r"[ -~]{1,128}", as2_id):
            raise As2Error(f"the header {name} is required, with 1 to 128 printable ASCII characters")
        return as2_id

    return parse("AS2-From"), parse("AS2-To")


def new_message_id() -> str:
    """Returns a unique Message-ID that reveals no host name."""
    return f"<{secrets.token_hex(16)}@raftmft>"


def message_key(message_id: str) -> str:
    """Returns the form in which Message-IDs are compared, since products add and remove angle brackets."""
    return message_id.strip("<> \t")


def parse_message_id(headers: Headers, name: str) -> str:
    """Returns the Message-ID in a header. It may have spaces and non-ASCII bytes: some senders include a file name."""
    value = headers.get(name.lower(), "")
    if not message_key(value) or len(value) > MAX_MESSAGE_ID_BYTES or re.search(r"[^\t -~\x80-\xff]", value):
        raise As2Error(f"the header {name} is required, with 1 to {MAX_MESSAGE_ID_BYTES} printable characters")
    return value


def parse_mdn_request(headers: Headers) -> MdnRequest | None:
    """Returns which MDN the sender wants, if any. Unknown digests are omitted."""
    url = headers.get("receipt-delivery-option") or None
    options = parameters(headers, "disposition-notification-options")
    signed = "pkcs7-signature" in options.get("signed-receipt-protocol", "").lower()
    if not ("disposition-notification-to" in headers or signed or url):
        return None
    names = re.findall(r"[\w-]{1,20}", options.get("signed-receipt-micalg", ""), re.ASCII)
    return MdnRequest(signed, tuple(filter(find_digest, names))[:MAX_REQUESTED_DIGESTS], url)


def parse_message_headers(headers: Headers) -> MessageHeaders:
    """Parses the HTTP headers of a message. Raises As2Error if an ID is missing or invalid."""
    return MessageHeaders(*parse_as2_ids(headers), parse_message_id(headers, "Message-ID"), parse_mdn_request(headers))


def address_headers(as2_from: str, as2_to: str, message_id: str) -> dict[str, str]:
    """Returns the HTTP headers that messages and MDNs have in common. Version 1.1 announces compression."""
    return {
        "AS2-Version": "1.1",
        "AS2-From": quote_as2_id(as2_from),
        "AS2-To": quote_as2_id(as2_to),
        "Message-ID": message_id,
        "MIME-Version": "1.0",
        "Date": formatdate(usegmt=True),
    }


def check_content_type(content_type: str) -> None:
    """Raises As2Error unless a file can be sent with this type."""
    is_valid = re.fullmatch(r"[\w.+-]{1,127}/[\w.+-]{1,127}( *;[ -~]{0,255})?", content_type, re.ASCII)
    if not is_valid or media_type({"content-type": content_type}).startswith(("multipart/", "application/pkcs7-")):
        raise As2Error(
            f"a file cannot be sent as '{clipped(content_type)}'; use a content type such as "
            "application/edi-x12 or application/octet-stream"
        )


def content_disposition(name: str) -> str:
    """Returns the header that carries a file's name. It is quoted only if necessary: some products keep the quotes."""
    if re.fullmatch(r"[\w.+-]+", name, re.ASCII):
        return f"attachment; filename={name}"
    if name.isascii() and name.isprintable() and not _ENCODED_WORD.search(name):
        return f"attachment; filename={quoted(name)}"
    return f"attachment; filename*=utf-8''{quote(name, safe='', errors='surrogateescape')}"


def file_name(headers: Headers) -> str | None:
    """Returns the safe form of the name that a part declares, or None if it has no usable name."""
    return safe_name(_text_parameter(parameters(headers, "content-disposition"), "filename")) or safe_name(
        _text_parameter(parameters(headers), "name")
    )


def default_name(message_id: str) -> str:
    """Returns the name for a file that was sent without one."""
    return "as2-" + re.sub(r"[^A-Za-z0-9@-]", "_", message_key(message_id))[:200]


def safe_name(text: str) -> str | None:
    """Returns the last component of a path, without control characters and shortened if necessary, or None."""
    name = re.split(r"[/\\]", text)[-1].strip()
    name = "".join(character if one_line(character) == character else "_" for character in name)
    if len(name.encode()) > MAX_NAME_BYTES:
        found = re.search(r"\.\w{1,16}\Z", name, re.ASCII)
        extension = found[0] if found else ""
        name = name.encode()[: MAX_NAME_BYTES - len(extension)].decode(errors="ignore") + extension
    return name if name.strip(". ") else None


def decode_text(data: bytes, charset: str = "") -> str:
    """Decodes text in its declared character set, or else as UTF-8, or else as Latin-1."""
    with suppress(UnicodeError, LookupError):
        return data.decode(charset.lower() if _CHARSET.fullmatch(charset.lower()) else "utf-8")
    return data.decode("latin-1")


def _text_parameter(values: Headers, name: str) -> str:
    """Decodes a parameter that may have sections and a character set (RFC 2231), or encoded words (RFC 2047)."""
    text = charset = ""
    keys = [name] if f"{name}*" in values else [f"{name}*{number}" for number in range(len(values))]
    for key in keys:
        escaped = values.get(f"{key}*", "")
        if key == keys[0] and escaped.count("'") >= 2:
            charset, _language, escaped = escaped.split("'", 2)
        text += unquote(escaped, "latin-1") or values.get(key, "")
    decoded = decode_text((text or values.get(name, "")).encode("latin-1", "replace"), charset)
    return decoded if charset else _ENCODED_WORD.sub(_decode_word, decoded)


def _decode_word(word: re.Match[str]) -> str:
    charset, encoding, text = word.groups()
    try:
        data = binascii.a2b_qp(text, header=True) if encoding in "qQ" else binascii.a2b_base64(text + "==")
    except binascii.Error:
        return word[0]
    return decode_text(data, charset)
