"""The maintainer scripts of the .deb restart exactly what was running.

The real dpkg and deb-systemd-invoke run them in a temporary root, so the order of the calls is dpkg's own. Only
systemctl, getent and raftmft are replaced, and absolute paths in the scripts are moved below that root.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from scripts.packaging import deb
from tests.support.frozen import FROZEN

NODE = "raftmft.service"
SOCKET = "raftmft-command.socket"
CURRENT = "current"
SYSTEMCTL = r"""#!/bin/sh
words=
for word; do case $word in -*) ;; raftmft) words="$words raftmft.service" ;; *) words="$words $word" ;; esac; done
set -- $words
cd "$UNITS"
case $1 in
  is-active) if [ -e "$2.active" ]; then echo active; else echo inactive; exit 3; fi ;;
  is-enabled) cat "$2.enablement" 2>/dev/null || { echo disabled; exit 1; } ;;
  stop) rm -f "$2.active" ;;
  start)
    if [ -e "$2.broken" ] || grep -qs masked "$2.enablement"; then exit 1; fi
    [ -e "$2.active" ] || cp ../program "$2.active" ;;
esac
"""

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        not (shutil.which("dpkg") and shutil.which("deb-systemd-invoke")),
        reason="dpkg or deb-systemd-invoke is missing",
    ),
]


def write_program(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


class Host:
    """A root directory with a dpkg database. The package's only file, /program, contains its version."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.root = folder / "root"
        self.units = self.root / "units"
        for path in ("units", "run/systemd/system", "var/lib/raftmft", "var/lib/dpkg"):
            (self.root / path).mkdir(parents=True)
        for name, text in {"systemctl": SYSTEMCTL, "getent": "#!/bin/sh\n", "raftmft": "#!/bin/sh\n"}.items():
            write_program(folder / "bin" / name, text)
        write_program(self.root / "usr/bin/raftmft", "#!/bin/sh\n")
        self._env = {"PATH": f"{folder}/bin:/usr/sbin:/usr/bin:/sbin:/bin", "UNITS": str(self.units)}

    def dpkg(self, *words: object) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [
                "dpkg",
                f"--root={self.root}",
                f"--log={os.devnull}",
                "--force-not-root",
                "--force-script-chrootless",
                "--force-unsafe-io",
                *map(str, words),
            ],
            env=self._env,
            capture_output=True,
            text=True,
        )

    def install(self, version: int, release: str = CURRENT, **endings: str) -> subprocess.CompletedProcess[str]:
        """Installs a package with the scripts of a release. `endings` are appended to the scripts of their names."""
        tree = self._folder / f"package{version}"
        for name in ("preinst", "postinst", "prerm", "postrm"):
            if name == "preinst":
                text = "#!/bin/sh\n"
            elif release == CURRENT:
                text = deb.maintainer_script(name)
            else:
                with tarfile.open(FROZEN / f"deploy-{release}.tar.xz") as archive:
                    text = archive.extractfile(f"deploy/debian/{name}").read().decode()
            text = re.sub(r"(?<= )(?=/(run|var|etc|usr)/)", str(self.root), text)
            write_program(tree / "DEBIAN" / name, text + endings.get(name, ""))
        (tree / "DEBIAN").chmod(0o755)
        (tree / "DEBIAN/control").write_text(
            f"Package: raftmft\nVersion: {version}\nArchitecture: all\nMaintainer: a <a@localhost>\nDescription: a\n"
        )
        (tree / "program").write_text(str(version))
        subprocess.run(["dpkg-deb", "-Znone", "--root-owner-group", "--build", tree], check=True, capture_output=True)
        return self.dpkg("--install", f"{tree}.deb")

    def start(self, *units: str) -> None:
        for unit in units:
            shutil.copy(self.root / "program", self.units / f"{unit}.active")

    def running(self) -> dict[str, int]:
        """Returns the version that each running unit was started from."""
        return {path.stem: int(path.read_text()) for path in self.units.glob("*.active")}

    def markers(self) -> list[Path]:
        return list((self.root / "run").glob("raftmft*"))


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


@pytest.mark.parametrize("old", ["0.2.0", CURRENT])
@pytest.mark.parametrize(
    ("enablement", "is_running"),
    [
        ("disabled", True),
        ("enabled", False),
        pytest.param("enabled", True, marks=pytest.mark.soak),
        pytest.param("disabled", False, marks=pytest.mark.soak),
    ],
)
def test_an_upgrade_restarts_the_node_only_if_it_ran(host: Host, old: str, enablement: str, is_running: bool) -> None:
    host.install(1, old)
    assert host.running() == {}
    (host.units / f"{NODE}.enablement").write_text(f"{enablement}\n")
    host.start(*[NODE] * is_running)
    assert host.install(2).returncode == 0
    assert host.running() == ({NODE: 2} if is_running else {}) and not host.markers()


@pytest.mark.parametrize("old", ["0.2.0", CURRENT])
@pytest.mark.parametrize("stage", ["before unpacking", "after unpacking"])
def test_an_aborted_upgrade_restarts_the_old_version(host: Host, old: str, stage: str) -> None:
    host.install(1, old, postrm='[ "$1" != upgrade ]\n')
    host.start(NODE)
    failure = {"preinst": "exit 1\n"} if stage == "before unpacking" else {"postrm": '[ "$1" != failed-upgrade ]\n'}
    assert host.install(2, **failure).returncode == 1
    assert host.running() == {NODE: 1} and not host.markers()


def test_a_failed_start_is_repeated_by_configure(host: Host) -> None:
    host.install(1)
    host.start(NODE)
    (host.units / f"{NODE}.broken").touch()
    assert host.install(2).returncode == 1
    (host.units / f"{NODE}.broken").unlink()
    assert host.dpkg("--configure", "raftmft").returncode == 0 and host.running() == {NODE: 2}


@pytest.mark.parametrize("obstacle", ["mask", "policy"])
def test_a_unit_that_must_not_start_is_reported(host: Host, obstacle: str) -> None:
    host.install(1)
    host.start(NODE)
    if obstacle == "mask":
        (host.units / f"{NODE}.enablement").write_text("masked\n")
    else:
        write_program(host.root / "usr/sbin/policy-rc.d", '#!/bin/sh\n[ "$2" != start ] || exit 101\n')
    done = host.install(2)
    assert done.returncode == 0 and host.running() == {}
    assert "restart it yourself" in done.stderr and "do not upgrade the next host" in done.stderr


def test_an_aborted_removal_restarts_both_units_and_a_reinstallation_starts_none(host: Host) -> None:
    host.install(1, prerm=f"[ ! -e {host.root}/refuse ]\n")
    host.start(NODE, SOCKET)
    (host.root / "refuse").touch()
    assert host.dpkg("--remove", "raftmft").returncode == 1 and host.running() == {NODE: 1, SOCKET: 1}
    (host.root / "refuse").unlink()
    assert host.dpkg("--remove", "raftmft").returncode == 0 and host.running() == {}
    assert host.install(2).returncode == 0 and host.running() == {}


@pytest.mark.parametrize(
    ("path", "text", "is_reported"),
    [
        (f"etc/systemd/system/{NODE}", "ExecStart=/opt/raftmft/bin/raftmft node\n", True),
        (f"etc/systemd/system/{NODE}", "ExecStart=/usr/lib/raftmft/bin/raftmft node --data-dir /srv\n", False),
        (f"etc/systemd/system/{NODE}", "ExecStart=/usr/bin/env /opt/raftmft/bin/raftmft node\n", True),
        (f"etc/systemd/system/{NODE}", "ExecStart=/usr/bin/env /usr/lib/raftmft/bin/raftmft node\n", False),
        ("usr/local/bin/raftmft", "#!/bin/sh\n", True),
    ],
)
def test_another_installation_that_overrides_the_package_is_reported(
    host: Host, path: str, text: str, is_reported: bool
) -> None:
    write_program(host.root / path, text)
    done = host.install(1)
    assert done.returncode == 0
    assert (f"overrides this package with {host.root / path};" in done.stderr) == is_reported
    assert ("to finish the setup" in done.stdout) != is_reported


@pytest.mark.parametrize(
    ("python", "module"),
    [
        ("/usr/lib/raftmft/bin/python", "raftmft.node.egress.supervisor"),
        ("/opt/raftmft/bin/python", "raftmft.node.actions.keeper"),
    ],
)
def test_an_upgrade_updates_a_command_unit_that_runs_the_packages_files(host: Host, python: str, module: str) -> None:
    unit = "[Service]\nExecStart=/usr/bin/env {} -I -m {}\nUser=raftmft-command\n"
    path = host.root / "etc/systemd/system/raftmft-command@.service"
    host.install(1)
    write_program(path, unit.format(python, "raftmft.node.actions.keeper"))
    assert host.install(2).returncode == 0
    assert path.read_text() == unit.format(python, module)


@pytest.mark.parametrize("has_moved", [False, True])
def test_a_purge_disables_the_service_unless_another_installation_has_taken_over(host: Host, has_moved: bool) -> None:
    host.install(1)
    write_program(link := host.root / "etc/systemd/system/multi-user.target.wants" / NODE, "")
    if has_moved:
        write_program(host.root / "etc/systemd/system" / NODE, "ExecStart=/usr/local/lib/raftmft/current/bin/raftmft\n")
    assert host.dpkg("--purge", "raftmft").returncode == 0
    assert link.exists() == has_moved and (host.root / "var/lib/raftmft").exists()
