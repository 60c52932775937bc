"""raftmft.toml: what is taken, and the one line that answers everything else."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.errors import ConfigError
from raftmft.node.host.settings import FILE_NAME, Settings, load, parse, render

GOOD = 'name = "a"\nadvertise = "10.0.0.1"\n'


def test_omitted_settings_get_their_defaults() -> None:
    settings = parse(GOOD, "f")
    assert (settings.sftp_port, settings.peer_port, settings.gossip_port, settings.admin_port) == (
        2222,
        7400,
        7400,
        7480,
    )
    assert settings.admin_listen == "127.0.0.1" and settings.worker_count >= 1


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("name = ", "not valid TOML"),
        (GOOD + "colour = 1", "unknown key 'colour'"),
        ('advertise = "x"', "name is missing"),
        ('name = "a"', "advertise is missing"),
        (GOOD + 'sftp_port = "22"', "sftp_port must be a whole number"),
        (GOOD + "sftp_port = 0", "1..65535"),
        (GOOD + "sftp_port = 70000", "1..65535"),
        (GOOD + "workers = true", "workers"),
        (GOOD + "workers = -1", "0..256"),
        (GOOD + "segment_mib = 1", "segment_mib"),
        (GOOD + 'log_level = "loud"', "log_level"),
        (GOOD + "sftp_port = 7400", "choose different ports"),
        (GOOD + "name2 = 1", "name2"),
        (GOOD + GOOD, "TOML"),
    ],
)
def test_invalid_settings_get_a_one_line_error_with_the_file_and_key(text: str, says: str) -> None:
    with pytest.raises(ConfigError) as trouble:
        parse(text, "/x/raftmft.toml")
    assert says in str(trouble.value) and "/x/raftmft.toml" in str(trouble.value)
    assert "\n" not in str(trouble.value)


@given(st.text(min_size=1, alphabet=st.characters(codec="utf-8")), st.integers(1, 65535))
def test_rendered_settings_parse_to_the_same_values(name: str, port: int) -> None:
    if port in (7400, 7480):
        port += 1
    settings = Settings(name=name, advertise="h", sftp_port=port)
    assert parse(render(settings), "f") == settings


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_the_file_may_be_saved_by_any_editor(tmp_path: Path, encoding: str) -> None:
    (tmp_path / FILE_NAME).write_text('name = "Zürich"\nadvertise = "10.0.0.1"\n', encoding=encoding, newline="\r\n")
    assert load(tmp_path).name == "Zürich"


def test_a_file_that_is_not_text_is_refused_by_name(tmp_path: Path) -> None:
    (tmp_path / FILE_NAME).write_bytes('advertise = "10.0.0.1"\n'.encode("utf-16-le"))
    with pytest.raises(ConfigError, match=f"{FILE_NAME}: line 1 has zero bytes, .*; save it as UTF-8"):
        load(tmp_path)


def test_uppercase_values_and_non_breaking_spaces_are_accepted() -> None:
    settings = parse(GOOD.replace(" =", "\u00a0=") + 'log_level = "INFO"\nlog_format = "JSON"\n', "f")
    assert (settings.log_level, settings.log_format) == ("info", "json")
