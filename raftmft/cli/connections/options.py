"""The options of `raftmft connection add` and `set`, and the files that they name. Errors never repeat a secret."""

from __future__ import annotations

import base64
import os
import textwrap
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import click

from raftmft.cli.backup.credentials import require_private, s3_credentials, secret_line
from raftmft.cli.common.inputs import Duration, combined, is_interactive, read_bytes, read_text, variable
from raftmft.cli.common.output import print_warnings
from raftmft.core.as2 import terms
from raftmft.errors import ConfigError
from raftmft.outbound.buckets.bucket import SSE_METHODS
from raftmft.text.encodings import text_of_bytes

NONE = "none"
_NONE_IS_A_VALUE = ("note", "as2_signing", "as2_encryption", "as2_mdn")
_DER_SEQUENCE = b"\x30"
_S3_VARIABLES = {
    "s3_endpoint": ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"),
    "s3_region": ("AWS_REGION", "AWS_DEFAULT_REGION"),
}
# The longer spellings are those of backup targets.
connection_options = combined(
    click.option(
        "--password-file",
        "--sftp-password-file",
        "password",
        metavar="FILE",
        help="File (mode 0600) with the password, or - for standard input or a prompt.",
    ),
    click.option(
        "--key-file",
        "--sftp-key-file",
        "key",
        metavar="FILE",
        help="File (mode 0600) with the private key: an SSH key, or that of the TLS client certificate.",
    ),
    click.option(
        "--key-passphrase-file",
        "--sftp-key-passphrase-file",
        "key_passphrase",
        metavar="FILE",
        help="File (mode 0600) with the passphrase of that key, or - for standard input or a prompt.",
    ),
    click.option(
        "--host-key",
        "--sftp-host-key",
        "host_key",
        multiple=True,
        metavar="KEY",
        help="SFTP: the server's SHA256: fingerprint or public key, or a file that contains it, such as "
        "known_hosts, of which only this server's lines count. Repeat it to trust several keys.",
    ),
    click.option(
        "--ssh-rsa/--no-ssh-rsa",
        "--sftp-ssh-rsa",
        "ssh_rsa",
        default=None,
        help="SFTP: accept RSA signatures with SHA-1, for an old server.",
    ),
    click.option(
        "--legacy-algorithms/--no-legacy-algorithms",
        default=None,
        help="Also accept old ciphers, key exchanges, host keys and TLS versions, for an old server. "
        "This includes diffie-hellman-group1-sha1, diffie-hellman-group-exchange-sha1, hmac-sha1-96 and hmac-md5.",
    ),
    click.option(
        "--implicit-tls/--explicit-tls",
        "implicit_tls",
        default=None,
        help="FTPS: begin with TLS, or with AUTH TLS.  [default: implicit only on port 990]",
    ),
    click.option(
        "--ca-file",
        "--s3-ca-file",
        "--azure-ca-file",
        "ca",
        metavar="FILE",
        help="TLS: file with the only CAs to trust, as PEM, DER or PKCS #7.  [default: the system's CAs]",
    ),
    click.option(
        "--fingerprint",
        multiple=True,
        metavar="SHA256",
        help="TLS: instead of a CA, the fingerprint of the server's certificate. Repeat it to trust "
        "several certificates. Colons are optional.",
    ),
    click.option(
        "--client-certificate-file",
        "client_certificate",
        metavar="FILE",
        help="FTPS and AS2: file with the certificate to log in with. It needs --key-file.",
    ),
    click.option(
        "--s3-credentials-file",
        "--credentials-file",
        "credentials",
        metavar="FILE",
        help="S3: file (mode 0600) with the access key and the secret key.  [default for a new connection: "
        "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY]",
    ),
    click.option(
        "--s3-credential-process",
        metavar="COMMAND",
        help="S3: instead of keys, an allowed program that prints them like AWS's credential_process, with "
        "its arguments.",
    ),
    click.option(
        "--s3-endpoint",
        metavar="URL",
        help="S3: the service.  [default for a new connection: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or AWS]",
    ),
    click.option(
        "--s3-region",
        metavar="NAME",
        help="S3: the bucket's region.  [default for a new connection: AWS_REGION, AWS_DEFAULT_REGION, or us-east-1]",
    ),
    click.option(
        "--s3-addressing",
        type=click.Choice(["path", "virtual", NONE]),
        help="S3: send the bucket's name in the path or in the host name.  [default: virtual at AWS for a name without "
        "dots, otherwise path]",
    ),
    click.option(
        "--s3-sse",
        type=click.Choice([*SSE_METHODS, NONE]),
        metavar="METHOD",
        help="S3: request this server-side encryption for new objects.",
    ),
    click.option(
        "--s3-sse-kms-key-id", metavar="KEY", help="S3: the ID, ARN or alias of the KMS key for --s3-sse aws:kms."
    ),
    click.option(
        "--azure-secret-file",
        "azure_secret",
        metavar="FILE",
        help="Azure: file (mode 0600) with the account key, SAS, connection string or client secret, or - for "
        "standard input or a prompt.  [default for a new connection: the AZURE_* variables]",
    ),
    click.option(
        "--azure-tenant",
        metavar="TENANT",
        help="Azure: the tenant of a service principal: its ID, domain or login URL.",
    ),
    click.option("--azure-client-id", metavar="ID", help="Azure: the application (client) ID of a service principal."),
    click.option(
        "--file-mode",
        metavar="MODE",
        help="Mounted directory: the mode of new files, which new directories follow. The umask does not "
        "apply.  [default: 644]",
    ),
    click.option("--as2-partner", metavar="NAME", help="Send AS2 messages to this partner (see raftmft as2 partner)."),
    click.option(
        "--as2-signing",
        type=click.Choice(terms.SIGNING, case_sensitive=False),
        help="AS2: the digest of signatures.  [default: sha256]",
    ),
    click.option(
        "--as2-encryption",
        type=click.Choice(terms.ENCRYPTION, case_sensitive=False),
        metavar="CIPHER",
        help=f"AS2: one of {', '.join(terms.ENCRYPTION)}.  [default: aes256-cbc]",
    ),
    click.option("--as2-compress/--no-as2-compress", default=None, help="AS2: compress messages after signing them."),
    click.option(
        "--as2-oaep/--no-as2-oaep",
        default=None,
        help="AS2: encrypt the message's key with RSA-OAEP instead of PKCS #1 v1.5.",
    ),
    click.option(
        "--as2-base64/--no-as2-base64",
        default=None,
        help="AS2: encode messages in base64, for a partner that cannot read binary.",
    ),
    click.option(
        "--as2-content-type",
        metavar="TYPE",
        help="AS2: the media type of the files.  [default: application/octet-stream]",
    ),
    click.option(
        "--as2-subject", metavar="TEXT", help="AS2: the subject. {{name}} is the file's name.  [default: AS2 message]"
    ),
    click.option(
        "--as2-header",
        "as2_headers",
        multiple=True,
        metavar="'NAME: VALUE'",
        help="AS2: an HTTP header, which may use {{name}} and {{password}}. Repeat it to list all headers. "
        "Headers that AS2 or HTTP sets are refused. Values that are not ASCII are encoded by RFC 2047.",
    ),
    click.option(
        "--as2-mdn",
        type=click.Choice(terms.MDN_MODES),
        help="AS2: get the receipt (MDN) in the reply, in a later request, or not at all.  [default: sync]",
    ),
    click.option(
        "--as2-unsigned-mdn/--as2-signed-mdn",
        default=None,
        help="AS2: whether the MDN may lack a signature, and then also the MIC.  [default: signed]",
    ),
    click.option(
        "--as2-mdn-timeout",
        "as2_mdn_timeout_s",
        type=Duration(days=7),
        help="AS2: how long to wait for the MDN, at most 7d. No wait times out while a restored cluster is "
        "paused.  [default: 5m for sync, 1h for async]",
    ),
    click.option(
        "--as2-trust-duplicates/--no-as2-trust-duplicates",
        default=None,
        help="AS2: count a message as delivered if the MDN calls it a duplicate, but has no digest.",
    ),
    click.option(
        "--parallel",
        type=click.IntRange(0, 64),
        metavar="N",
        help="The most pushes that the whole cluster runs at the same time, or 0 to leave it to the rules.",
    ),
    click.option("--note", metavar="TEXT", help="A note for other administrators."),
    click.option("--dry-run", is_flag=True, help="Test the connection with these settings, without saving them."),
)
"""Adds the options. The command passes their values, except `dry_run`, to `body_of`."""


def body_of(values: dict[str, Any]) -> dict[str, Any]:
    """Returns the fields of the request for the options that were given, and reads their files. Raises ConfigError."""
    given = {name: value for name, value in values.items() if value not in (None, ())}
    if any(value in ("", ("",)) for name, value in given.items() if name != "note"):
        raise click.UsageError("an option is empty; give it a value, or write none to remove it.")
    if not is_interactive() and sum(value in ("-", ("-",)) for value in given.values()) > 1:
        raise click.UsageError("only one option can read standard input; give files for the others.")
    readers: dict[str, Callable[[Any], str]] = {
        "password": lambda file: _secret("Password", file),
        "key_passphrase": lambda file: _secret("Passphrase", file),
        "azure_secret": lambda file: _secret("Azure secret", file),
        "key": _private_key,
        "ca": _certificates,
        "client_certificate": _client_certificate,
        "fingerprint": "\n".join,
        "host_key": lambda keys: "\n".join(map(_host_key, keys)),
    }
    body = {
        name: ""
        if value == NONE and name not in _NONE_IS_A_VALUE
        else readers[name](value)
        if name in readers
        else value
        for name, value in given.items()
    }
    if file := body.pop("credentials", ""):
        body |= _permanent(s3_credentials(file, variable("AWS_PROFILE")))
    return body


def s3_defaults(url: str, body: dict[str, Any]) -> dict[str, str]:
    """Returns the fields that a new S3 connection takes from the usual variables, because `body` lacks them."""
    from raftmft.repository.storage.urls import names_host

    found = {
        name: variable(*variables)
        for name, variables in _S3_VARIABLES.items()
        if name not in body and not (name == "s3_endpoint" and names_host(url))
    }
    if "access_key" not in body and not body.get("s3_credential_process"):
        found |= _permanent(
            {
                "access_key": variable("AWS_ACCESS_KEY_ID"),
                "secret_key": variable("AWS_SECRET_ACCESS_KEY"),
                "session_token": variable("AWS_SESSION_TOKEN"),
            }
        )
    return {name: value for name, value in found.items() if value}


def prompted(label: str) -> str:
    """Asks for a secret without echo."""
    return str(click.prompt(label, hide_input=True, err=True))


def _permanent(credentials: dict[str, str]) -> dict[str, str]:
    if credentials.pop("session_token", ""):
        raise ConfigError(
            "these S3 credentials have a session token, so they expire; give a permanent access key "
            "with --s3-credentials-file, or a program that renews them with --s3-credential-process"
        )
    return credentials


def _secret(label: str, file: str) -> str:
    return prompted(label) if file == "-" and is_interactive() else secret_line(file)


def _client_certificate(file: str) -> str:
    from raftmft.outbound.client_usage import missing_usage

    if usage := missing_usage(chain := _certificates(file)):
        print_warnings([usage])
    return chain


def _host_key(value: str) -> str:
    file = os.path.expanduser(value.removeprefix("@"))
    names_file = value.startswith(("@", "./", "../", "~/")) or (value.endswith(".pub") and " " not in value)
    return read_text(file) if value == "-" or names_file or os.path.exists(file) else value


def _certificates(file: str) -> str:
    """Returns only the certificates of a file, because it may also contain a private key."""
    from cryptography import x509
    from cryptography.hazmat.primitives.serialization import Encoding, pkcs7

    from raftmft.outbound.tls import certificates_in

    data = read_bytes(file)
    loaders: tuple[Callable[[bytes], list[x509.Certificate]], ...] = (
        lambda der: [x509.load_der_x509_certificate(der)],
        pkcs7.load_der_pkcs7_certificates,
        pkcs7.load_pem_pkcs7_certificates,
    )
    with suppress(ValueError):
        return certificates_in(text_of_bytes(data))
    for load in loaders:
        with suppress(ValueError):
            return certificates_in("".join(one.public_bytes(Encoding.PEM).decode() for one in load(data)))
    raise ConfigError(
        f"{file} contains no certificate in PEM, DER or PKCS #7 format; convert a PKCS #12 file with "
        "openssl pkcs12 -nodes"
    )


def _private_key(file: str) -> str:
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives import serialization

    require_private(file)
    data = read_bytes(file)
    if data.startswith(_DER_SEQUENCE):
        try:
            return (
                serialization.load_der_private_key(data, None)
                .private_bytes(
                    serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
                )
                .decode()
            )
        except TypeError:  # it needs a passphrase
            lines = textwrap.fill(base64.b64encode(data).decode(), 64)
            return f"-----BEGIN ENCRYPTED PRIVATE KEY-----\n{lines}\n-----END ENCRYPTED PRIVATE KEY-----\n"
        except ValueError, UnsupportedAlgorithm:
            pass
    with suppress(ValueError):
        text = text_of_bytes(data)
        if "PRIVATE KEY-----" in text or text.startswith("PuTTY"):  # the node says how to convert the latter
            return text
    raise ConfigError(f"{file} is not a private key in OpenSSH, PEM or DER format; give the file without .pub")
