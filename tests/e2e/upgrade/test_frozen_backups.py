"""The commands that need no cluster read the frozen backups and data directory of each release."""

import json
from dataclasses import replace

import pytest

from raftmft.node.host.settings import FILE_NAME, load, render
from tests.support.frozen import FROZEN, RELEASES
from tests.support.frozen.reading import digest, unpack

CONTENTS = {version: json.loads((FROZEN / f"{version}.json").read_text()) for version in RELEASES}
WITH_REPOSITORY = [version for version, contents in CONTENTS.items() if "repository" in contents["backups"]]


@pytest.fixture
def contents(hosts, version):
    """Unpacks a release, and afterward checks that its backups are unchanged and that no temporary file is left."""

    def backups():
        paths = [hosts.folder / "state.backup", *hosts.folder.glob("repository/**/*")]
        return {path: digest(path.read_bytes()) for path in paths if path.is_file()}

    unpack(FROZEN / f"{version}.tar.xz", hosts.folder)
    (hosts.folder / "tmp").mkdir()
    before = backups()
    yield CONTENTS[version]
    assert backups() == before
    assert not list((hosts.folder / "tmp").iterdir())


def run(hosts, *words):
    done = hosts.run(*map(str, words), "--output", "json", env=hosts.env | {"TMPDIR": str(hosts.folder / "tmp")})
    assert done.returncode == 0, done.stderr.decode()
    return json.loads(done.stdout)


@pytest.mark.parametrize("version", CONTENTS)
def test_a_backup_file_is_valid(hosts, contents):
    found = run(hosts, "backup", "verify", hosts.folder / "state.backup")
    assert found["users"] >= len(contents["files"].keys() - {"bulk"})
    assert found["audit_records"] >= contents["audit"]["records"]
    assert found["audit_missing"] == 0


@pytest.mark.parametrize("version", CONTENTS)
def test_a_restore_without_keys_names_the_lost_secrets(hosts, contents, version):
    where = ["--data-dir", hosts.folder / "restored", "--advertise", "127.0.0.1"]
    restored = run(hosts, "restore", hosts.folder / "state.backup", "--new-host-key", *where)
    assert ("The secrets and PGP keys of rules" in json.dumps(restored)) == (version != "0.1.0")
    assert not list((hosts.folder / "restored").rglob("*.db"))


@pytest.mark.parametrize("version", WITH_REPOSITORY)
def test_a_repository_is_extracted_whole(hosts, contents):
    out = hosts.folder / "out"
    source = [hosts.folder / "repository", "--passphrase-file", hosts.folder / "pass"]
    run(hosts, "backup", "extract", *source, "--to", out, "--versions", "--trash")
    extracted = {digest(path.read_bytes()) for path in out.rglob("*") if path.is_file()}
    assert extracted >= set(contents["restorable"].values())
    assert extracted >= {file["sha256"] for file in contents["files"]["ann"].values() if "sha256" in file}
    assert digest((out / "ann/a/b/random").read_bytes()) == contents["files"]["ann"]["/a/b/random"]["sha256"]


@pytest.mark.parametrize("version", CONTENTS)
def test_recover_examines_a_stopped_member(hosts, contents):
    data_dir = hosts.folder / "data"
    if (settings := load(data_dir)).wrap_secret:
        (data_dir / FILE_NAME).write_text(render(replace(settings, wrap_secret=f"file:{hosts.folder}/wrap.secret")))
    found = run(hosts, "recover", "--data-dir", data_dir, "--dry-run")
    assert found["users"] >= len(contents["files"])
