"""A connection to a partner's SFTP, FTPS or AS2 server, S3 bucket or Azure container, or to a mounted directory.

specs.py turns it into the form that the state keeps, with its secrets sealed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from typing import Annotated, ClassVar, Literal

from pydantic import Field

from raftmft.core.as2 import terms
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.features.connections import pins, urls
from raftmft.node.config.common import values
from raftmft.node.config.common.model import Fields, Resource
from raftmft.node.config.common.values import Flag, Line, Secret
from raftmft.outbound import tls
from raftmft.outbound.buckets import azure_login
from raftmft.outbound.buckets.bucket import SSE_METHODS, uses_kms
from raftmft.outbound.buckets.credentials import words_of
from raftmft.outbound.remote.endpoint import AS2, AZURE, DIRECTORY, FTPS, S3, SFTP
from raftmft.text.display import one_line

MAX_PEM_CHARS = 64 << 10
MAX_KEY_CHARS = 16 << 10
KIND_NAMES = {SFTP: "an SFTP", FTPS: "an FTPS", S3: "an S3", AZURE: "an Azure", DIRECTORY: "a directory", AS2: "an AS2"}
APPLIES_TO = {
    "host_key": (SFTP,),
    "ssh_rsa": (SFTP,),
    "implicit_tls": (FTPS,),
    "client_certificate": (FTPS, AS2),
    "ca": (FTPS, S3, AZURE, AS2),
    "fingerprint": (FTPS, S3, AZURE, AS2),
    "s3_endpoint": (S3,),
    "s3_region": (S3,),
    "s3_addressing": (S3,),
    "s3_credential_process": (S3,),
    "password": (SFTP, FTPS, AS2),
    "key": (SFTP, FTPS, AS2),
    "key_passphrase": (SFTP, FTPS, AS2),
    "access_key": (S3,),
    "secret_key": (S3,),
    "s3_sse": (S3,),
    "s3_sse_kms_key_id": (S3,),
    "legacy_algorithms": (SFTP, FTPS, S3, AZURE, AS2),
    "file_mode": (DIRECTORY,),
    **dict.fromkeys(("azure_tenant", "azure_client_id", "azure_secret"), (AZURE,)),
    **dict.fromkeys(terms.FIELDS, (AS2,)),
}
"""The fields and secrets that only some kinds of connection have."""
OMITTED_IF_EMPTY = (
    "file_mode",
    "legacy_algorithms",
    "s3_sse",
    "s3_sse_kms_key_id",
    "s3_credential_process",
    "parallel",
    *terms.FIELDS,
    "as2_subject",
    "as2_headers",
    "azure_tenant",
    "azure_client_id",
)
"""These are stored only if they are set, so that a stored connection without them is not seen as changed."""
SECRETS = {
    "password": "the password",
    "key": "the private key, for SFTP or for a client certificate",
    "key_passphrase": "the passphrase of the private key",
    "access_key": "the access key ID of S3",
    "secret_key": "the secret access key of S3",
    "azure_secret": "the account key, SAS, connection string or client secret of Azure",
}
_OWN_HEADERS = re.compile(
    r"(?i)(as2|content|disposition-notification|proxy)-.*|host|connection|keep-alive|upgrade|expect|te|trailer|"
    r"transfer-encoding|accept-encoding|date|message-id|mime-version|receipt-delivery-option|user-agent"
)


def _unless_none(read: Callable[[str], str]) -> values.Conversion:
    """Reads a text or a list of lines, where "none" removes the value."""

    def convert(lines: list[str]) -> str:
        text = "\n".join(lines).strip()
        if len(text) > 4 * MAX_PEM_CHARS:
            raise ValueError("it is too long; give only what belongs to this server")
        return "" if text.lower() in ("", "none") else read(text)

    return values.from_texts(convert)


def _certificates(text: str) -> str:
    """Only the certificates are kept, because the text may also contain a private key."""
    tls.client_context(text)
    return tls.certificates_in(text)


def _file_mode(text: str) -> str:
    if not re.fullmatch(r"0?6[046][046]", text):
        raise ValueError(
            'it must be an octal mode like "644" or "660", in quotes in a file, that lets the owner read '
            "and write, and nobody execute"
        )
    return text[-3:]


def _media_type(text: str) -> str:
    if len(text) > 200 or not re.fullmatch(r"(?ai)(?!multipart/|message/|.*pkcs7)[\w.+-]+/[\w.+-]+(;[ -~]+)?", text):
        raise ValueError("it must be the media type of a file, like application/edi-x12")
    return text


def _header_value(text: str) -> str:
    if one_line(text) != text:
        raise ValueError("it must not contain a line break or another control character")
    if "{{" in text.replace("{{name}}", ""):
        raise ValueError("the placeholders are {{name}} for the file's name and, only in a header, {{password}}")
    return text


def _headers(given: list[str]) -> list[str]:
    lines: dict[str, str] = {}
    for line in [] if given in (["none"], [""]) else given:
        if not (match := re.fullmatch(r"([A-Za-z0-9_-]+): *(\S.*)", line)):
            raise ValueError("each header must be one line, like 'X-Route: orders'")
        name, value = match.groups()
        _header_value(value.replace(terms.PASSWORD, "-"))
        if name.lower() == "subject":
            raise ValueError("set the subject with --as2-subject")
        if _OWN_HEADERS.fullmatch(name):
            raise ValueError(f"{name} is reserved for AS2 and HTTP; omit it")
        if name.lower() in lines:
            raise ValueError(f"{name} is given twice; join its values with commas")
        if re.search("(?i)authorization|cookie|token|secret|password|api.?key", name) and terms.PASSWORD not in value:
            raise ValueError(f"{name} would be visible; write {terms.PASSWORD} as its secret, with --password-file")
        lines[name.lower()] = f"{name}: {value.rstrip()}"
    return list(lines.values())


def _one_of(choices: tuple[str, ...]) -> values.Conversion:
    def convert(text: str) -> str:
        if text and text.lower() not in choices:
            raise ValueError(f"it must be one of {', '.join(choices)}")
        return text.lower()

    return values.from_text(convert)


_Word = Annotated[values.Text, _unless_none(str)]
_Command = Annotated[str, _unless_none(lambda text: text if words_of(text) else "")]
_Certificates = Annotated[str, Field(max_length=MAX_PEM_CHARS), _unless_none(_certificates)]


class Connection(Resource):
    """A partner's server, and how it is recognized."""

    unknown: ClassVar[str] = "a connection has no field"

    url: Line = Field(
        "",
        description="sftp://USER@HOST[:PORT]/PATH, ftps://USER@HOST[:PORT]/PATH, s3://BUCKET/PREFIX, "
        "azure://ACCOUNT/CONTAINER/PREFIX, https://[USER@]HOST/PATH for AS2, or the absolute path of a mounted "
        "directory",
    )
    host_key: Annotated[str, Field(max_length=MAX_PEM_CHARS), _unless_none(str)] = Field(
        "", description="SFTP: the server's SHA256: fingerprints, public keys or known_hosts lines"
    )
    ssh_rsa: Flag = Field(False, description="SFTP: accept RSA signatures with SHA-1, for an old server")
    legacy_algorithms: Flag = Field(
        False, description="also accept old ciphers, key exchanges, host keys and TLS versions, for an old server"
    )
    implicit_tls: Flag = Field(False, description="FTPS: begin with TLS instead of AUTH TLS; port 990 implies it")
    ca: _Certificates = Field("", description="TLS: the only trusted CAs, in PEM format; default: the system's")
    fingerprint: Annotated[values.Text, _unless_none(lambda text: ",".join(pins.fingerprints_in(text)))] = Field(
        "", description="TLS: instead of a CA, the SHA-256 fingerprints of the server's certificates"
    )
    client_certificate: _Certificates = Field(
        "", description="FTPS and AS2: the certificate to log in with, in PEM format"
    )
    s3_endpoint: _Word = Field("", description="S3: the URL of the service; default: AWS")
    s3_region: _Word = Field("", description="S3: the bucket's region; default: us-east-1")
    s3_addressing: Annotated[Literal["", "path", "virtual"], _unless_none(str)] = Field(
        "",
        description="S3: whether the bucket's name is sent in the path or in the host name; default: virtual at "
        "AWS for a name without dots, otherwise path",
    )
    s3_credential_process: _Command = Field(
        "", description="S3: instead of keys, an allowed program that prints them like AWS's credential_process"
    )
    s3_sse: _Word = Field("", description=f"S3: the server-side encryption of new objects: {', '.join(SSE_METHODS)}")
    s3_sse_kms_key_id: _Word = Field("", description="S3: the ID, ARN or alias of the KMS key for aws:kms")
    azure_tenant: _Word = Field("", description="Azure: the tenant of a service principal: its ID, domain or login URL")
    azure_client_id: _Word = Field("", description="Azure: the application (client) ID of a service principal")
    file_mode: Annotated[values.Text, _unless_none(_file_mode)] = Field(
        "", description="mounted directory: the mode of new files, which new directories follow; default: 644"
    )
    as2_partner: Annotated[values.Text, values.from_text(composed)] = Field(
        "", description="the AS2 partner that receives the files; it makes an HTTP URL an AS2 connection"
    )
    as2_signing: Annotated[values.Text, _one_of(terms.SIGNING)] = Field(
        "", description=f"AS2: the digest of signatures: {', '.join(terms.SIGNING)}; default: sha256"
    )
    as2_encryption: Annotated[values.Text, _one_of(terms.ENCRYPTION)] = Field(
        "", description=f"AS2: the cipher: {', '.join(terms.ENCRYPTION)}; default: aes256-cbc"
    )
    as2_compress: Flag = Field(False, description="AS2: compress messages")
    as2_oaep: Flag = Field(False, description="AS2: encrypt the message's key with RSA-OAEP instead of PKCS #1 v1.5")
    as2_base64: Flag = Field(False, description="AS2: encode messages in base64, for a partner that cannot read binary")
    as2_content_type: Annotated[values.Text, _unless_none(_media_type)] = Field(
        "", description="AS2: the media type of the files; default: application/octet-stream"
    )
    as2_subject: Annotated[values.Text, _unless_none(_header_value)] = Field(
        "", description="AS2: the subject of messages, in which {{name}} is the file's name; default: AS2 message"
    )
    as2_headers: Annotated[list[str], values.from_texts(_headers)] = Field(
        [], description="AS2: further HTTP headers as NAME: VALUE, which may use {{name}} and {{password}}"
    )
    as2_mdn: Annotated[values.Text, _one_of(terms.MDN_MODES)] = Field(
        "", description="AS2: how the receipt (MDN) returns: sync, async or none; default: sync"
    )
    as2_unsigned_mdn: Flag = Field(False, description="AS2: request and accept an MDN without a signature")
    as2_mdn_timeout_s: Annotated[int, Field(ge=0, le=7 * 86_400), values.READ_SECONDS] = Field(
        0, description="AS2: how long to wait for the MDN; 0 means 5 minutes for sync, and 1 hour for async"
    )
    as2_trust_duplicates: Flag = Field(
        False, description="AS2: count a message as delivered if the MDN calls it a duplicate, but has no digest"
    )
    parallel: Annotated[int, Field(ge=0, le=64), values.READ_WHOLE] = Field(
        0, description="the most pushes that the whole cluster runs at the same time; 0 leaves it to the rules"
    )
    note: values.Text = Field("", description="a one-line comment")


class ConnectionInFile(Connection):
    """A connection with references to its secrets."""

    password: Secret = Field(None, description=SECRETS["password"])
    key: Secret = Field(None, description=SECRETS["key"])
    key_passphrase: Secret = Field(None, description=SECRETS["key_passphrase"])
    access_key: Secret = Field(None, description=SECRETS["access_key"])
    secret_key: Secret = Field(None, description=SECRETS["secret_key"])
    azure_secret: Secret = Field(None, description=SECRETS["azure_secret"])


def applies(name: str, kind: str) -> bool:
    """Whether a kind of connection has this field or secret."""
    return kind in APPLIES_TO.get(name, (kind,))


def changed(before: Fields, fields: Fields) -> Fields:
    """Returns the fields to store for the connection `before` with these canonical ones. Raises ValueError.

    A change of the kind of URL drops the stored fields that the new kind does not have. A new CA replaces the
    stored fingerprints, and the reverse. An encryption without KMS drops the stored KMS key.
    """
    if not (url := fields.get("url", before.get("url"))):
        raise ValueError(f"a connection needs a URL; {urls.FORMS}")
    kind = urls.kind_of(url, (before | fields).get("as2_partner"))
    defaults = Connection.defaults()
    kept = {name: before[name] for name in defaults if name in before and applies(name, kind)}
    if fields.get("ca") or fields.get("fingerprint"):
        kept |= {"ca": "", "fingerprint": ""}
    if "s3_sse" in fields and not uses_kms(fields["s3_sse"]):
        kept.pop("s3_sse_kms_key_id", None)
    spec = defaults | kept | fields
    _check_kind([name for name, value in spec.items() if value], kind)
    server = urls.server_of(spec)
    if spec["host_key"]:
        spec["host_key"] = "\n".join(
            pins.host_keys_in(spec["host_key"], server.host, server.port, with_dsa=spec["legacy_algorithms"])
        )
    if spec["ca"] and spec["fingerprint"]:
        raise ValueError("give either a CA or a fingerprint, not both")
    if (spec["ca"] or spec["fingerprint"]) and not server.uses_tls:
        raise ValueError("a CA or fingerprint is given, but the endpoint does not use TLS; use https://, or omit it")
    if spec["client_certificate"] and not server.uses_tls:
        raise ValueError("a client certificate is given, but the URL does not use TLS; use https://, or omit it")
    if spec["legacy_algorithms"] and not server.uses_tls:
        raise ValueError(
            "legacy algorithms are allowed, but the endpoint does not use TLS; use https://, or give "
            "--no-legacy-algorithms"
        )
    return {name: value for name, value in spec.items() if value or name not in OMITTED_IF_EMPTY}


def lacks_host_key(spec: Fields) -> bool:
    """Whether this is an SFTP connection that does not pin its server."""
    return urls.kind_of(spec["url"]) == SFTP and not spec["host_key"]


def check_login(spec: Fields, secrets: Collection[str]) -> None:
    """Raises ValueError unless the secrets with these names are what the connection needs to log in."""
    kind = urls.kind_of(spec["url"], spec.get("as2_partner"))
    _check_kind(secrets, kind)
    if spec.get("s3_credential_process"):
        if secrets:
            raise ValueError("give either keys or a credential process, not both")
        return
    if kind == AZURE and not secrets:
        raise ValueError(f"an Azure connection {azure_login.MISSING}")
    if kind == S3 and len(secrets) < 2:
        raise ValueError(
            "an S3 connection needs an access key and a secret key (--s3-credentials-file), or a program "
            "that prints them (--s3-credential-process)"
            + "; for AS2, give --as2-partner"
            * spec["url"].lower().startswith("http")
        )
    if "key_passphrase" in secrets and "key" not in secrets:
        raise ValueError("a passphrase is given without a private key; give the key (--key-file), or omit it")
    if kind in (FTPS, AS2) and ("key" in secrets) != bool(spec["client_certificate"]):
        raise ValueError(
            "give a client certificate (--client-certificate-file) and its private key (--key-file) together"
        )
    user = urls.server_of(spec).user
    headers = "\n".join(spec.get("as2_headers", ()))
    if kind == AS2 and ("password" in secrets) != bool(user or terms.PASSWORD in headers):
        raise ValueError(
            "give a password (--password-file) together with a user (https://USER@HOST/PATH) or a header that "
            f"contains {terms.PASSWORD}"
        )
    if user and re.search("(?im)^authorization:", headers):
        raise ValueError("give either a user in the URL or the header Authorization, not both")
    if not secrets and kind not in (DIRECTORY, AS2):
        other = "a private key (--key-file)" if kind == SFTP else "a client certificate"
        raise ValueError(f"{KIND_NAMES[kind]} connection needs a password (--password-file) or {other}")


def read_secrets(given: Mapping[str, str], spec: Fields) -> dict[str, str]:
    """Returns secrets without what editors add. Raises ValueError, which does not repeat them."""
    return {name: value and _secret(name, value.removeprefix("\ufeff"), spec) for name, value in given.items()}


def _secret(name: str, text: str, spec: Fields) -> str:
    if len(text) > MAX_KEY_CHARS:
        raise ValueError(f"{name} must have at most {MAX_KEY_CHARS} characters")
    if name == "key":
        return _private_key(text)
    if name == "azure_secret":
        return azure_login.secret_in(text, is_principal=bool(spec.get("azure_client_id")))
    text = text.strip() if name in ("access_key", "secret_key") else text.strip("\r\n")
    allowed = {"access_key": r"[!-~]+", "secret_key": r"[ -~]+"}.get(name, r"[^\x00-\x08\x0a-\x1f\x7f]+")
    if not re.fullmatch(allowed, text):
        raise ValueError(f"{name} is blank, or contains a line break or another invalid character; copy it again")
    return text


def _private_key(text: str) -> str:
    if text.lstrip().startswith("PuTTY-User-Key-File"):
        raise ValueError(
            "the private key is in PuTTY's format; convert it with puttygen KEY.ppk -O private-openssh -o KEY"
        )
    text = "\n".join(line.strip() for line in text.splitlines())
    if not (match := re.search(r"(?s)-----BEGIN ([A-Z0-9 ]*PRIVATE KEY)-----.*?-----END \1-----", text)):
        raise ValueError("key is not a private key in OpenSSH or PEM format; give the file without .pub")
    return match[0]


def _check_kind(names: Collection[str], kind: str) -> None:
    for name in names:
        if not applies(name, kind):
            advice = "AS2 needs --as2-partner and an http:// or https:// URL" if name in terms.FIELDS else "omit it"
            raise ValueError(f"{name} does not apply to {KIND_NAMES[kind]} connection; {advice}")
