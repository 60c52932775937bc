"""The lock file matches setup.cfg and this environment, and the notices cover everything that is bundled."""

import json
import re
import tomllib
from importlib import metadata
from pathlib import PurePath

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from scripts.dependencies import components, lockfile, notices, update

pytestmark = pytest.mark.slow

BUNDLED = {"base", "queues", "traces"}


def locked_versions(groups, **environment):
    markers = {entry: Requirement(entry.text.partition(" \\")[0]).marker for entry in lockfile.select(groups)}
    return {
        entry.name: entry.version for entry, marker in markers.items() if not marker or marker.evaluate(environment)
    }


@pytest.mark.parametrize("python", ["3.14", "3.15"])
def test_the_lock_file_satisfies_every_declared_range(python):
    for group, lines in lockfile.declared_groups().items():
        locked = locked_versions({group}, python_version=python, python_full_version=f"{python}.0")
        for requirement in map(Requirement, lines):
            version = locked.get(canonicalize_name(requirement.name))
            assert version and version in requirement.specifier, f"{requirement}: run ./scripts/lock --keep"


def test_every_locked_package_has_a_hash_and_a_group():
    text = lockfile.LOCK.read_text()
    entries = lockfile.parse(text)
    assert len(entries) == len(re.findall(r"^[^#\s]", text, re.MULTILINE))
    assert [entry.name for entry in entries if "--hash=sha256:" not in entry.text or not entry.groups] == []


def test_the_tests_run_with_the_locked_versions():
    locked = locked_versions({"build", "base", "test"})
    assert {name: metadata.version(name) for name in locked} == locked


def test_an_unknown_group_is_named():
    with pytest.raises(SystemExit, match="has no group tset; choose from base, "):
        lockfile.select({"base", "tset"})


def test_the_releases_that_a_bound_excludes_are_listed(monkeypatch, capsys):
    releases = {"pinned": ["1.0", "1.1"], "bounded": ["1.9", "2.0"], "current": ["1.0"], "open": ["1.0", "2.0"]}

    def resolve(requirements, preferred):
        newest = {
            one.name.lower(): max(one.specifier.filter(releases[one.name.lower()]))
            for one in map(Requirement, requirements)
        }
        return lockfile.parse("".join(f"{name}=={version}\n" for name, version in newest.items()))

    groups = {"base": ["pinned==1.0", "current>=1,<2", "open>=1"], "test": ["Bounded>=1,<2", "pinned==1.0"]}
    monkeypatch.setattr(update, "resolve", resolve)
    monkeypatch.setattr(update, "declared_groups", lambda: groups)
    monkeypatch.setattr("sys.argv", ["lock", "--held-back"])
    update.main()
    assert capsys.readouterr().out.splitlines() == [
        "Bounded>=1,<2 allows 1.9, but 2.0 is available",
        "pinned==1.0 allows 1.0, but 1.1 is available",
    ]


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    notices.write(directory := tmp_path_factory.mktemp("notices"), components.installed(BUNDLED))
    return directory


def test_the_notices_and_the_bill_of_materials_list_exactly_what_is_bundled(written):
    text = (written / notices.NOTICES).read_text("utf-8")
    listed = {one["name"]: one for one in json.loads((written / notices.BILL_OF_MATERIALS).read_text())["components"]}
    locked = locked_versions(BUNDLED)
    assert set(listed) == {*locked, "preact", "htm", "uplot", "tus-js-client"} and "pytest" not in listed
    assert {name: listed[name]["version"] for name in locked} == locked
    assert all(f"\n{name} {one['version']}\nLicense: " in text for name, one in listed.items())
    assert listed["ldap3"]["licenses"] == [{"expression": "LGPL-3.0-or-later"}]
    assert "GNU LESSER GENERAL PUBLIC LICENSE" in text and "Eclipse Public License - v 2.0" in text
    assert "openssl" in {part["name"] for part in listed["cryptography"]["components"]}


def test_the_bill_of_materials_matches_the_cyclonedx_schema(written):
    pytest.importorskip("cyclonedx", reason="cyclonedx-python-lib is missing")
    from cyclonedx.schema import SchemaVersion
    from cyclonedx.validation.json import JsonStrictValidator

    document = (written / notices.BILL_OF_MATERIALS).read_text()
    assert JsonStrictValidator(SchemaVersion.V1_6).validate_str(document) is None


def test_every_vendored_file_belongs_to_a_listed_library():
    for directory in lockfile.CHECKOUT.glob("raftmft/**/vendor"):
        libraries = tomllib.loads((directory / "libraries.toml").read_text()).values()
        listed = {PurePath(file).name for library in libraries for file in library["files"]}
        assert {file.name for file in directory.iterdir() if "LICENSE" not in file.name} == {*listed, "libraries.toml"}


@pytest.mark.parametrize(
    ("license", "texts", "error"),
    [
        ("GPL-3.0-only", {"COPYING": "text"}, "review it"),
        ("MIT AND GPL-3.0-only", {"COPYING": "text"}, "review it"),
        ("", {"LICENSE": "text"}, "review it"),
        ("MIT", {}, "no license file"),
    ],
)
def test_a_library_without_an_accepted_license_is_refused(license, texts, error):
    with pytest.raises(SystemExit, match=error):
        components.check(components.Component("library", license, texts=texts))
