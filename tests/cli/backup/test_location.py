"""The spellings of backup locations, and the files and variables that contain their logins."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import click
import pytest

from raftmft.cli.backup.location import location_options, location_words, named_target
from raftmft.errors import ConfigError
from raftmft.repository.storage.locations import StorageLocation
from raftmft.repository.storage.urls import Bucket, SftpUrl, server_of

pytestmark = pytest.mark.slow

PIN = "SHA256:" + "A" * 43
KEYS = {"access_key": "AKIA1", "secret_key": "s3cret/+=="}


@click.command()
@click.argument("text")
@location_options
def command(text: str, locate: Callable[[str], StorageLocation]) -> StorageLocation:
    return locate(text)


def located(*words: str) -> StorageLocation:
    return command.main(list(words), standalone_mode=False)


def private(name: str, text: str) -> str:
    Path(name).touch(0o600)
    Path(name).write_text(text)
    return name


@pytest.fixture(autouse=True)
def environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "from-variable")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "s3cret")


ON_PREMISES = Bucket(True, "s3.example.com", 9000, "bank", "a/b/", "us-east-1", False)
AWS = Bucket(True, "bank.s3.eu-central-1.amazonaws.com", 443, "bank", "a/", "eu-central-1", True)


@pytest.mark.parametrize(
    ("words", "bucket"),
    [
        ("s3://bank/a/b --s3-endpoint https://s3.example.com:9000", ON_PREMISES),
        ("s3://bank//a/b/ --s3-endpoint s3.example.com:9000", ON_PREMISES),
        ("https://s3.example.com:9000/bank/a/b", ON_PREMISES),
        ("s3:https://s3.example.com:9000/bank/a/b", ON_PREMISES),
        ("s3:s3.example.com:9000/bank/a/b", ON_PREMISES),
        ("s3://s3.example.com:9000/bank/a/b", ON_PREMISES),
        ("s3:http://[2001:db8::1]/bank", Bucket(False, "2001:db8::1", 80, "bank", "", "us-east-1", False)),
        ("s3://bank/a --s3-region eu-central-1", AWS),
        ("s3:s3.eu-central-1.amazonaws.com/bank/a", AWS),
        ("https://bank.s3.eu-central-1.amazonaws.com/a", AWS),
        ("s3://my.bank", Bucket(True, "s3.us-east-1.amazonaws.com", 443, "my.bank", "", "us-east-1", False)),
    ],
)
def test_bucket_locations_are_parsed_in_each_notation(words: str, bucket: Bucket) -> None:
    location = located(*words.split())
    assert (location.bucket(), location.endpoint) == (bucket, (bucket.host, bucket.port))
    assert "s3cret" not in f"{location} {location!r}"


@pytest.mark.parametrize(
    ("url", "server"),
    [
        ("sftp://anna@host:2222/srv/a%20b/", SftpUrl("anna", "host", 2222, "/srv/a b")),
        ("sftp://anna@host//srv", SftpUrl("anna", "host", 22, "/srv")),
        ("sftp://anna@corp@[2001:db8::1]/~/a", SftpUrl("anna@corp", "2001:db8::1", 22, "a")),
        ("sftp://anna@host", SftpUrl("anna", "host", 22, ".")),
        ("sftp:anna@host:/srv", SftpUrl("anna", "host", 22, "/srv")),
        ("anna@host:a/b", SftpUrl("anna", "host", 22, "a/b")),
    ],
)
def test_sftp_locations_are_parsed_in_each_notation(url: str, server: SftpUrl) -> None:
    location = located(
        url,
        "--sftp-host-key",
        private("pin", f"# host\n{PIN}\n"),
        "--sftp-password-file",
        private("password", "s3cret\r\n"),
    )
    assert (server_of(location.url), location.options, location.secrets) == (
        server,
        {"host_key": PIN},
        {"password": "s3cret"},
    )


def test_a_directory_is_made_absolute_and_gets_no_keys(tmp_path: Path) -> None:
    assert located("nas/") == StorageLocation(str(tmp_path / "nas"))


def test_variables_apply_unless_the_command_line_says_otherwise(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("ENDPOINT_URL", "https://usual"), ("REGION", "north"), ("SESSION_TOKEN", "token")):
        monkeypatch.setenv(f"AWS_{name}", value)
    assert located("s3://bank") == StorageLocation(
        "s3://bank",
        {"endpoint": "https://usual", "region": "north"},
        {"access_key": "from-variable", "secret_key": "s3cret", "session_token": "token"},
    )
    assert located(
        "https://other/bank", "--s3-region", "south", "--s3-credentials-file", private("keys", "a:b")
    ) == StorageLocation("https://other/bank", {"region": "south"}, {"access_key": "a", "secret_key": "b"})


@pytest.mark.parametrize(
    "text",
    [
        "AWS_ACCESS_KEY_ID=AKIA1\nAWS_SECRET_ACCESS_KEY=s3cret/+==\n",
        "# keys\nexport AWS_ACCESS_KEY_ID='AKIA1'\r\nexport AWS_SECRET_ACCESS_KEY=\"s3cret/+==\"\r\n",
        "[other]\naws_access_key_id = x\naws_secret_access_key = y\naws_session_token = z\n"
        "[default]\naws_access_key_id = AKIA1\naws_secret_access_key = s3cret/+==\n",
        '{"url":"http://host","accessKey":"AKIA1","secretKey":"s3cret/+==","api":"s3v4"}',
        '{"AccessKey": {\n "AccessKeyId": "AKIA1",\n "SecretAccessKey": "s3cret/+=="\n}}',
        "\ufeffAccess key ID,Secret access key\r\nAKIA1,s3cret/+==\r\n",
        "AKIA1\ns3cret/+==\n",
        "AKIA1:s3cret/+==\n",
    ],
)
def test_a_credentials_file_is_read_in_each_format(text: str) -> None:
    assert located("s3://bank", "--s3-credentials-file", private("keys", text)).secrets == KEYS


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("gs://bank", "not supported"),
        ("nas:/export", "not supported"),
        ("file://nas", "absolute path"),
        ("file:///a%00", "control character"),
        ("/a\x1b", "invalid characters"),
        ("s3://bank/\udcff", "invalid characters"),
        ("s3://", "no valid bucket name"),
        ("https://host", "no valid bucket name"),
        ("s3://bank/../a", "must not contain"),
        ("https://key:s3cret@host/bank", "must not contain keys"),
        ("s3://key:s3cret/x@host/bank", "invalid host or port"),
        ("https://host/bank?signature=s3cret", "contains ?"),
        ("https://host/bank --s3-endpoint other", "already names"),
        ("s3://bank --s3-endpoint https://host/bank", "no path"),
        ("s3://bank --s3-region a/b", "--s3-region"),
        ("https://192.0.2.1/bank --s3-addressing virtual", "needs a host name"),
        ("s3://bank --s3-sse AES256 --s3-sse-kms-key-id k", "needs --s3-sse aws:kms"),
        ("s3://bank --s3-ca-file line", "no valid PEM"),
        ("s3://bank --s3-credentials-file line", "does not contain"),
        ("s3://bank --s3-credentials-file public", "chmod 600"),
        ("s3://bank --s3-credentials-file no", "cannot be read"),
        ("/mnt --s3-region north", "does not apply"),
        ("sftp://anna:s3cret@host/a", "must not contain a password"),
        ("sftp://host/a", "no user"),
        ("anna@host:2222/a", "to give a port"),
        ("sftp://anna@host/a", "--sftp-host-key"),
        ("sftp://anna@host/a --sftp-host-key line", "must be a SHA256"),
        (f"sftp://anna@host/a --sftp-host-key {PIN}", "needs a login"),
        (f"sftp://anna@host/a --sftp-host-key {PIN} --sftp-key-file line", "not a private key"),
    ],
)
def test_bad_input_gets_a_one_line_error_without_secrets(words: str, expected: str) -> None:
    private("line", "s3cret\n")
    os.chmod(private("public", "a:s3cret"), 0o644)
    with pytest.raises(ConfigError) as caught:
        located(*words.split())
    assert expected in str(caught.value) and "s3cret" not in str(caught.value) and "\n" not in str(caught.value)


def test_keys_are_never_searched_for(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(ConfigError, match="needs an access key"):
        StorageLocation("s3://bank").check()
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    with pytest.raises(ConfigError, match="needs an access key"):
        located("s3://bank")


@pytest.mark.parametrize("host", ["127.0.0.1", "s3.test"])
def test_a_given_proxy_is_used_for_any_server_without_a_lookup(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("socket.getaddrinfo", None)
    location = located("s3://bank/a", "--s3-endpoint", f"http://{host}:9000", "--proxy", "http://192.0.2.7:3128")
    assert location.resolve(host, 9000) == (["192.0.2.7"], "http://192.0.2.7:3128")


def test_a_proxy_for_a_directory_causes_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    located("./backups", "--proxy", "http://192.0.2.7:3128")
    assert "--proxy is not used" in capsys.readouterr().err


def node_with(location: str, options: dict[str, str]) -> Any:
    return SimpleNamespace(get=lambda _: {"targets": [{"name": "offsite", "location": location, "options": options}]})


def test_the_name_of_a_target_supplies_its_options_but_no_program() -> None:
    def reached(url: str, options: dict[str, str], *words: str) -> StorageLocation:
        text, stored = named_target(node_with(url, options), "offsite")
        return located(text, *location_words(stored), *words)

    bucket = {"endpoint": "https://s3.example.com:9000", "region": "eu-1"}
    assert reached("s3://bank/a", bucket | {"credential_process": "/bin/keys"}).options == bucket
    server = {"host_key": f"{PIN}\n{PIN[:-1]}B", "ssh_rsa": "yes"}
    assert reached("sftp://u@example.com/a", server, "--sftp-password-file", private("pw", "x")).options == server


def test_a_local_directory_takes_precedence_over_a_target_with_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    Path("offsite").mkdir()
    assert named_target(node_with("/mnt/backups", {}), "offsite") == ("offsite", {})
    assert "local directory ./offsite" in capsys.readouterr().err


def test_a_name_that_cannot_be_resolved_points_to_the_list_of_targets() -> None:
    with pytest.raises(ConfigError, match="no backup target or directory 'other'"):
        named_target(node_with("/mnt/backups", {}), "other")
    with pytest.raises(ConfigError, match="no directory 'offsite'.*backup target list"):
        located("offsite")
