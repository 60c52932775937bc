"""The options that say how to reach a backup location, for every command that takes one."""

from __future__ import annotations

import functools
import os
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from raftmft.cli.backup.credentials import azure_defaults, require_private, s3_credentials, secret_line, secret_text
from raftmft.cli.backup.jobs import TARGETS
from raftmft.cli.common.client import Client
from raftmft.cli.common.inputs import passphrase, read_text, variable
from raftmft.cli.common.output import print_warnings, warn_of_unused
from raftmft.core.backup.targets import NAME
from raftmft.core.sqlite_version import require_sqlite
from raftmft.errors import ConfigError
from raftmft.outbound.buckets.bucket import SSE_METHODS
from raftmft.outbound.sftp.pins import pins_in
from raftmft.repository.storage import urls
from raftmft.repository.storage.locations import StorageLocation, open_storage

if TYPE_CHECKING:
    from raftmft.repository.repository import Repository

_OPTIONS: dict[str, dict[str, Any]] = {
    "s3_endpoint": {
        "metavar": "URL",
        "help": "The service of an s3:// location.  [default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or AWS]",
    },
    "s3_region": {
        "metavar": "NAME",
        "help": "The bucket's region.  [default: AWS_REGION, AWS_DEFAULT_REGION, or us-east-1]",
    },
    "s3_addressing": {
        "type": click.Choice(["path", "virtual"]),
        "help": "Send the bucket's name in the path or in the host name.  [default: virtual at AWS for a name without "
        "a dot, otherwise path]",
    },
    "s3_sse": {
        "type": click.Choice(SSE_METHODS),
        "metavar": "METHOD",
        "help": "Request this server-side encryption for new objects.",
    },
    "s3_sse_kms_key_id": {"metavar": "KEY", "help": "The ID, ARN or alias of the KMS key for --s3-sse aws:kms."},
    "s3_ca_file": {
        "metavar": "FILE",
        "help": "PEM file with the CA of the S3 service.  [default: AWS_CA_BUNDLE, or the system's CAs]",
    },
    "s3_credentials_file": {
        "metavar": "FILE",
        "help": "File (mode 0600) with the access key and the secret key. AWS_PROFILE selects a profile.  [default: "
        "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY]",
    },
    "s3_credential_process": {
        "metavar": "COMMAND",
        "help": "Instead of keys: a program that prints them like AWS's credential_process, with its arguments.",
    },
    "azure_secret_file": {
        "metavar": "FILE",
        "help": "File (mode 0600) with the account key, SAS, connection string or client secret.  [default: the "
        "AZURE_* variables]",
    },
    "azure_tenant": {"metavar": "TENANT", "help": "The tenant of a service principal: its ID, domain or login URL."},
    "azure_client_id": {"metavar": "ID", "help": "The application (client) ID of a service principal."},
    "azure_ca_file": {"metavar": "FILE", "help": "PEM file with the only CAs to trust.  [default: the system's CAs]"},
    "sftp_host_key": {
        "metavar": "KEY",
        "help": "The SFTP server's SHA256: fingerprint or public key, or a file that contains it. A file may list "
        "several.",
    },
    "sftp_key_file": {"metavar": "FILE", "help": "File (mode 0600) with the private key to log in with."},
    "sftp_key_passphrase_file": {"metavar": "FILE", "help": "File (mode 0600) with the passphrase of that key."},
    "sftp_password_file": {"metavar": "FILE", "help": "File (mode 0600) with the password to log in with."},
    "sftp_ssh_rsa": {"is_flag": True, "help": "Accept RSA signatures with SHA-1, for an old SFTP server."},
}
_PROXY_OPTIONS: dict[str, dict[str, Any]] = {
    "proxy": {
        "metavar": "URL",
        "help": "Reach the location through http://[USER@]HOST:PORT or socks5://[USER@]HOST:PORT.",
    },
    "proxy_password_file": {"metavar": "FILE", "help": "File (mode 0600) with the password of the proxy's user."},
}
_INHERITED = ("endpoint", "region", "addressing", "tenant", "client_id", "host_key")
"""What `named_target` takes from the cluster. Never a credential process, which would run as the command's user."""
LOCATION_HEADINGS = {
    "S3 locations": "--s3-*",
    "Azure locations": "--azure-*",
    "SFTP locations": "--sftp-host-key --sftp-key-* --sftp-password-file --sftp-ssh-rsa",
    "Proxy": "--proxy*",
}


def target_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the --s3-*, --azure-* and --sftp-* options to a command, which gets `locate`.

    `locate(text)` returns the checked StorageLocation, or raises ConfigError. Files and variables are read only then.
    """
    return _with_options(command, _OPTIONS, _locate)


def location_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Like `target_options`, and with the proxy's options, for a command that reads the location itself.

    Its `locate` also takes the result of `named_target`.
    """
    return _with_options(command, _OPTIONS | _PROXY_OPTIONS, _locate_here)


def named_target(client: Client | None, text: str) -> tuple[str, dict[str, Any]]:
    """Returns the location of the cluster's target with this name, and the values of the options that reach it.

    Any other text is returned without values, and so is the name of a local directory. Raises RaftmftError.
    """
    if client is None or not NAME.fullmatch(text):
        return text, {}
    if os.path.isdir(text):
        print_warnings([f"reading the local directory ./{text}, not a backup target of that name"])
        return text, {}
    target = next((one for one in client.get(TARGETS)["targets"] if one["name"] == text), None)
    if target is None:
        raise ConfigError(f"there is no backup target or directory {text!r}; see raftmft backup target list")
    kind = urls.kind_of(target["location"])
    stored = target["options"]
    values = {f"{kind}_{name}": stored[name].replace("\n", " ") for name in _INHERITED if name in stored}
    if stored.get("ssh_rsa"):
        values["sftp_ssh_rsa"] = True
    return target["location"], values


def proxy_of(values: Mapping[str, Any]) -> dict[str, str]:
    """Returns `proxy` and `password_file` from a command's values. Raises ConfigError."""
    if file := values.get("proxy_password_file"):
        require_private(file)
    return {"proxy": values.get("proxy") or "", "password_file": os.path.abspath(file) if file else ""}


def _with_options(
    command: Callable[..., Any],
    options: Mapping[str, dict[str, Any]],
    locate: Callable[[dict[str, Any], str], StorageLocation],
) -> Callable[..., Any]:
    @functools.wraps(command)
    def with_locate(*args: Any, **values: Any) -> Any:
        given = {name: value for name in options if (value := values.pop(name))}
        return command(*args, locate=functools.partial(locate, given), **values)

    for name, settings in reversed(list(options.items())):
        click.option(_flag(name), **settings)(with_locate)
    return with_locate


def location_words(values: Mapping[str, Any]) -> list[str]:
    """Returns the options of `location_options` among a command's values, for a command that runs in any directory."""

    def word(name: str, value: str | bool) -> str:
        if isinstance(value, bool):
            return _flag(name)
        is_file = name.endswith("_file") or (name == "sftp_host_key" and os.path.exists(value))
        return f"{_flag(name)}={os.path.abspath(value) if is_file else value}"

    return [word(name, values[name]) for name in _OPTIONS | _PROXY_OPTIONS if values.get(name)]


def warn_of_location_options(why: str, *others: str) -> None:
    """Warns of each given option of `location_options`, and of these others, in a mode that reads no location."""
    warn_of_unused(why, *_OPTIONS, *_PROXY_OPTIONS, *others)


@contextmanager
def opened(location: StorageLocation, passphrase_file: str | Path, cache: Path | None = None) -> Iterator[Repository]:
    """Opens the repository at a location with its passphrase, for a command that needs no cluster."""
    from raftmft.repository.keys import unlock
    from raftmft.repository.repository import Repository

    require_sqlite()
    secret = passphrase(str(passphrase_file), least=1)
    with (
        closing(open_storage(location)) as storage,
        closing(Repository(storage, unlock(storage, secret), cache)) as repository,
    ):
        yield repository


def _flag(name: str) -> str:
    return "--" + name.replace("_", "-")


def _locate_here(given: dict[str, Any], text: str, defaults: Mapping[str, Any] | None = None) -> StorageLocation:
    if NAME.fullmatch(text) and not os.path.exists(text):
        raise ConfigError(
            f"there is no directory {text!r}; for a backup target, give the location that raftmft backup target "
            "list shows"
        )
    given = {**(defaults or {}), **given}
    location = _locate({name: given[name] for name in given if name in _OPTIONS}, text)
    proxy = proxy_of(given)
    if not any(proxy.values()) and not location.issuer:
        return location
    from raftmft.cli.backup.local_access import for_this_user

    if proxy["proxy"] and location.endpoint is None:
        print_warnings([f"--proxy is not used to read {location}, which is a directory"])
    return for_this_user(location, **proxy)


def _locate(given: dict[str, Any], text: str) -> StorageLocation:
    if not text.strip():
        raise ConfigError(f"the location is empty; {urls.FORMS}")
    url = text if re.match(r"[^/]+:", text) else os.path.abspath(os.path.expanduser(text))
    kind = urls.kind_of(url)
    for name in given:
        if not name.startswith(kind):
            raise ConfigError(f"{_flag(name)} does not apply to this kind of location; omit it, or {urls.FORMS}")
    options, secrets = _s3(given, url) if kind == "s3" else _azure(given) if kind == "azure" else _sftp(given)
    location = StorageLocation(
        url,
        {name: value for name, value in options.items() if value},
        {name: value for name, value in secrets.items() if value},
    )
    location.check()
    return location


def _s3(given: dict[str, Any], url: str) -> tuple[dict[str, str], dict[str, str]]:
    usual_endpoint = "" if urls.names_host(url) else variable("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL")
    options = {
        "endpoint": given.get("s3_endpoint", usual_endpoint),
        "region": given.get("s3_region", variable("AWS_REGION", "AWS_DEFAULT_REGION")),
        **{name: given.get(f"s3_{name}", "") for name in ("addressing", "sse", "sse_kms_key_id")},
    }
    is_tls = urls.bucket_of(url, **options).is_tls
    if file := given.get("s3_ca_file", variable("AWS_CA_BUNDLE") if is_tls else ""):
        options["ca"] = _certificates(file)
    options["credential_process"] = given.get("s3_credential_process", "")
    if file := given.get("s3_credentials_file"):
        return options, s3_credentials(file, variable("AWS_PROFILE"))
    if options["credential_process"]:
        return options, {}
    return options, {
        "access_key": variable("AWS_ACCESS_KEY_ID"),
        "secret_key": variable("AWS_SECRET_ACCESS_KEY"),
        "session_token": variable("AWS_SESSION_TOKEN"),
    }


def _azure(given: dict[str, Any]) -> tuple[dict[str, str], dict[str, str]]:
    file = given.get("azure_secret_file")
    values = given | ({"azure_secret": secret_line(file)} if file else azure_defaults(given))
    options = {name: values.get(f"azure_{name}", "") for name in ("tenant", "client_id")}
    if file := given.get("azure_ca_file"):
        options["ca"] = _certificates(file)
    return options, {"secret": values.get("azure_secret", "")}


def _certificates(file: str) -> str:
    """Only the certificates are kept, because the file may also contain a private key."""
    from raftmft.outbound.tls import certificates_in

    try:
        return certificates_in(read_text(file, "the CA file"))
    except ValueError as error:
        raise ConfigError(f"the CA file {file}: {error}") from None


def _sftp(given: dict[str, Any]) -> tuple[dict[str, str], dict[str, str]]:
    options = {"ssh_rsa": "yes" if given.get("sftp_ssh_rsa") else ""}
    if host_key := given.get("sftp_host_key"):
        file = host_key.removeprefix("@")
        pins = pins_in(host_key) or (os.path.exists(file) and pins_in(read_text(file)))
        if not pins:
            raise ConfigError(
                "--sftp-host-key must be a SHA256: fingerprint, a public key as ssh-keyscan prints it, "
                "or a file that contains one"
            )
        options["host_key"] = "\n".join(pins)
    readers = {"key": secret_text, "key_passphrase": secret_line, "password": secret_line}
    return options, {name: read(file) for name, read in readers.items() if (file := given.get(f"sftp_{name}_file"))}
