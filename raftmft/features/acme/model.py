"""The settings of ACME. The state keeps their fields as a *spec*, and the key of an external account sealed."""

from __future__ import annotations

import base64
import re
from contextlib import suppress
from typing import Annotated, ClassVar, Literal

from pydantic import AfterValidator, Field

from raftmft.core.acme.state import LETS_ENCRYPT
from raftmft.node.config.common import values
from raftmft.node.config.common.model import Fields, Resource
from raftmft.node.config.common.values import Flag, Line, Secret, Text
from raftmft.node.egress import http, running
from raftmft.outbound import tls
from raftmft.text.display import clipped
from raftmft.text.mail_addresses import address_of

MAX_NAMES = 100
MAX_NAME_CHARS = 253
MAX_PEM_CHARS = 64 << 10
MAX_DNS_WAIT_S = 3600
EAB_KEY_HELP = "external account binding: the HMAC key, in base64url"
_OF_ONE_CA = ("ca", "agree_terms", "eab_kid", "profile")
_LABEL = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_NAME = re.compile(rf"(\*\.)?({_LABEL}\.)*(?![0-9]+$){_LABEL}")


def _names(texts: list[str]) -> list[str]:
    names = sorted({name.lower().removesuffix(".") for text in texts for name in text.replace(",", " ").split()})
    for name in names:
        if not name.isascii():
            raise ValueError(f"write '{clipped(name, 64)}' in its ASCII form, which begins with xn--")
        if len(name) > MAX_NAME_CHARS or not _NAME.fullmatch(name):
            raise ValueError(
                f"'{clipped(name, 64)}' is not a DNS name; give one like files.example.com, without a "
                "scheme or port, and no IP address"
            )
    if len(names) > MAX_NAMES:
        raise ValueError(f"a certificate can have at most {MAX_NAMES} names")
    return names


def is_https(url: str) -> bool:
    """Whether a request to the CA may go to this URL."""
    with suppress(ValueError):
        return url.isascii() and http.check_url(url).scheme == "https"
    return False


def _directory(url: str) -> str:
    if not is_https(url):
        raise ValueError("it must look like https://HOST/directory")
    return url


def _certificates(text: str) -> str:
    """Only the certificates are kept, because the text may also contain a private key."""
    if text:
        tls.client_context(text)
    return text and tls.certificates_in(text)


def _program(path: str) -> str:
    if path:
        running.check_program(path)
    return path


def _contact(text: str) -> str:
    if not (address := text and address_of(text)).isascii():
        raise ValueError("a CA accepts only ASCII before the @; give another address")
    return address


class Acme(Resource):
    """How the cluster gets its certificate."""

    unknown: ClassVar[str] = "ACME has no field"

    names: Annotated[list[Text], values.from_texts(_names)] = Field(
        [], description="the DNS names of the certificate; a wildcard needs dns_program"
    )
    directory: Annotated[Line, AfterValidator(_directory)] = Field(
        LETS_ENCRYPT, description="the URL of the CA's ACME directory; default: that of Let's Encrypt"
    )
    ca: Annotated[str, Field(max_length=MAX_PEM_CHARS), values.from_text(_certificates)] = Field(
        "", description="the only trusted CAs for the directory's server, in PEM format; default: the system's"
    )
    contact: Annotated[Line, AfterValidator(_contact)] = Field(
        "", description="the mail address at which the CA can reach you"
    )
    agree_terms: Flag = Field(False, description="whether you agree to the CA's terms of service")
    eab_kid: Line = Field("", description="external account binding: the key ID")
    key_type: Literal["rsa", "ecdsa"] = Field(
        "rsa", description="the certificate's key: rsa (2048 bits, the default) or ecdsa (P-256)"
    )
    profile: Line = Field("", description="a certificate profile that the CA offers, such as shortlived")
    dns_program: Annotated[Line, AfterValidator(_program)] = Field(
        "", description="an allowed program that sets the records for DNS-01; default: TLS-ALPN-01 on the HTTPS port"
    )
    dns_wait_s: Annotated[int, Field(ge=0, le=MAX_DNS_WAIT_S), values.READ_SECONDS] = Field(
        60, description="how long the records take to reach all name servers; default: 60"
    )


class AcmeInFile(Acme):
    """The settings with a reference to their secret."""

    eab_key: Secret = Field(None, description=EAB_KEY_HELP)


def changed(before: Fields, fields: Fields) -> Fields:
    """Returns the spec `before` with these canonical fields. Raises ValueError.

    What was given for one CA, such as the agreement to its terms, is not kept for another.
    """
    is_same_ca = fields.get("directory", before.get("directory")) == before.get("directory")
    spec = Acme.defaults() | {name: before[name] for name in before if is_same_ca or name not in _OF_ONE_CA} | fields
    if not spec["names"]:
        raise ValueError("give at least one name, like files.example.com")
    if not spec["dns_program"] and any(name.startswith("*") for name in spec["names"]):
        raise ValueError("a CA validates a wildcard only by DNS; give a program that sets the records (--dns-program)")
    if not spec["profile"]:
        del spec["profile"]  # stored specs omit an empty profile
    return spec


def has_same_binding(before: Fields, spec: Fields) -> bool:
    """Whether the stored key of the external account belongs to `spec`."""
    return all(before.get(name) == spec[name] for name in ("directory", "eab_kid"))


def read_eab_key(text: str, spec: Fields) -> bytes:
    """Decodes the key of the external account. Raises ValueError, which does not repeat it."""
    if not spec["eab_kid"]:
        raise ValueError("the key of an external account needs its key ID (--eab-kid)")
    with suppress(ValueError):
        if match := re.fullmatch(r"([\w+/-]{20,})=*", text.removeprefix("\ufeff").strip(), re.ASCII):
            return base64.urlsafe_b64decode(match[1] + "==")
    raise ValueError("the key of the external account is not in base64url; copy the CA's HMAC key again")
