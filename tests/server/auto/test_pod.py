"""How a node adapts to the zone, the user ID and the volume that its platform gives it."""

import os
from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import FILE_NAME, Settings
from raftmft.server.auto import pod

SETTINGS = Settings("files-0", "127.0.0.1")
VARIABLES = {pod.ZONE_LABEL: "example.com/zone", pod.MACHINE: "m1"}
LABELED = {"metadata": {"labels": {"example.com/zone": "eu-1a"}}}
FAILURE = RaftmftError("HTTP 403")


@pytest.mark.parametrize(
    ("answers", "warning"),
    [
        ([LABELED], ""),
        ([FAILURE, FAILURE, LABELED], ""),
        ([FAILURE] * 3, "HTTP 403"),
        ([None], "no such node"),
        ([{"metadata": {}}], "no such label"),
    ],
)
def test_the_zone_is_that_of_the_machine_and_a_failure_does_not_stop_the_start(monkeypatch, caplog, answers, warning):
    remaining = iter(answers)

    def request(method, path):
        assert (method, path) == ("GET", "/api/v1/nodes/m1")
        if (answer := next(remaining)) is FAILURE:
            raise answer
        return answer

    monkeypatch.setattr(pod, "KubernetesApi", lambda: SimpleNamespace(request=request))
    expected = SETTINGS if warning else replace(SETTINGS, zone="eu-1a", enforce_zone=True)
    assert pod.adapt_settings(SETTINGS, VARIABLES, pause_s=0) == expected and warning in caplog.text


def test_a_zone_label_needs_the_name_of_the_machine():
    with pytest.raises(ConfigError, match=pod.MACHINE):
        pod.adapt_settings(SETTINGS, VARIABLES | {pod.MACHINE: ""})


@pytest.mark.parametrize(
    ("user_id", "given", "used"),
    [(1000680000, "raftmft", "1000680000"), (0, "raftmft", "raftmft"), (1234, "raftmft-command", "raftmft-command")],
)
def test_the_image_user_as_command_user_maps_to_any_non_root_uid(monkeypatch, user_id, given, used):
    monkeypatch.setattr(os, "geteuid", lambda: user_id)
    assert pod.adapt_settings(replace(SETTINGS, command_user=given), {}).command_user == used


def test_the_access_that_fs_group_adds_is_removed_without_following_links(tmp_path):
    member = tmp_path / "member"
    outside = tmp_path / "outside"
    (member / "keys").mkdir(parents=True)
    for file in (member / FILE_NAME, member / "keys/node.key", outside):
        file.touch()
        file.chmod(0o660)
    (member / "link").symlink_to(outside)
    member.chmod(0o2770)
    pod.prepare_volume(member)
    DataDir(member).check_owner()
    assert [file.stat().st_mode & 0o777 for file in (member / "keys/node.key", outside)] == [0o600, 0o660]


def test_the_volume_of_another_user_is_refused_with_the_next_step(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000680000)
    with pytest.raises(ConfigError, match=r"runs as user 1000680000; .*chown -R"):
        pod.prepare_volume(tmp_path)
