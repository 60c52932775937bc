"""Which settings `join --replace` and `restore --replace` give a host that has some already."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import pytest

from raftmft.cli.common.host_options import host_options
from raftmft.errors import ConfigError
from raftmft.node.host.settings import FILE_NAME, Settings, render

STORED = Settings("b", "127.0.0.2", "0.0.0.0", 22, 7500, 7501, admin_port=7580, https_port=443, heal=False)


@click.command()
@click.option("--replace", is_flag=True)
@host_options
def command(settings: Settings, **_: Any) -> Settings:
    return settings


def replacing(data_dir: Path, stored: str, options: str) -> Settings:
    (data_dir / FILE_NAME).write_text(stored)
    return command.main(["--replace", "--data-dir", str(data_dir), *options.split()], standalone_mode=False)


@pytest.mark.parametrize(
    ("options", "changes"),
    [
        ("", {}),
        ("--advertise 127.0.0.3", {"advertise": "127.0.0.3"}),
        ("--advertise ::1", {"advertise": "::1", "listen": "::"}),
        ("--name c --sftp-port 2222 --https-port 0", {"name": "c", "sftp_port": 2222, "https_port": 0}),
    ],
)
def test_only_the_given_options_change_the_settings(tmp_path: Path, options: str, changes: dict[str, Any]) -> None:
    assert replacing(tmp_path, render(STORED), options) == replace(STORED, **changes)


def test_a_host_that_listened_only_on_its_old_address_listens_only_on_the_new_one(tmp_path: Path) -> None:
    stored = render(replace(STORED, listen=STORED.advertise))
    assert replacing(tmp_path, stored, "--advertise 127.0.0.3").listen == "127.0.0.3"


def test_damaged_settings_are_replaced_only_if_an_address_is_given(tmp_path: Path) -> None:
    with pytest.raises(ConfigError):
        replacing(tmp_path, "= damaged", "")
    assert replacing(tmp_path, "= damaged", "--advertise 127.0.0.3").sftp_port == 2222
