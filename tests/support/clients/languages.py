"""Libraries of other languages, and versions that people still have, each behind a short program in `verbs/`."""

from __future__ import annotations

import functools
import sys
import tempfile
import threading
from pathlib import Path
from typing import ClassVar

from tests.support.clients.base import Client, Door, run

VERBS = Path(__file__).with_name("verbs")
VENV = Path(sys.prefix)
JSCH = Path("/usr/share/java/jsch.jar")
SHORT_RUN = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
"""Options of the JVM that make it start faster."""
_compiler_lock = threading.Lock()


class Library(Client):
    """Does several things in one connection, too (`do`). `proof` is the kind of key that it can use."""

    command: ClassVar[tuple[str, ...]] = ()
    library: ClassVar[str] = ""
    installed: ClassVar[Path] = Path()
    """What is there when the library is."""
    proof: ClassVar[str] = "ed25519"

    def missing(self) -> str:
        """Also when the language is there and the library is not."""
        if not super().missing() and not self.installed.exists():
            return f"{self.name} is missing: ./scripts/setup test-all"
        return super().missing()

    def do(self, door: Door, *lines: tuple[object, ...], by_password: bool = False) -> list[str]:
        """Each line is a verb and its arguments; gives what was printed."""
        proof = {"PASSWORD": door.password} if by_password else {"KEY": str(door.key_of(self.proof))}
        said = self.run(
            [*self.words()],
            "".join("\t".join(map(str, line)) + "\n" for line in lines),
            LC_ALL="C.UTF-8",
            HOST=door.host,
            PORT=str(door.port),
            NAME=door.user,
            KNOWN_HOSTS=str(door.known_hosts),
            LIBRARY=self.library,
            HOME=str(door.folder),
            **proof,
        )
        return said.splitlines()

    def words(self) -> tuple[str, ...]:
        """The command."""
        return self.command

    def put(self, door: Door, local: Path, remote: str) -> None:
        self.do(door, ("put", local, remote))

    def get(self, door: Door, remote: str, local: Path) -> None:
        self.do(door, ("get", remote, local))

    def names(self, door: Door, remote: str) -> set[str]:
        return set(self.do(door, ("names", remote))) - {".", ".."}

    def make(self, door: Door, remote: str) -> None:
        self.do(door, ("make", remote))

    def rename(self, door: Door, old: str, new: str) -> None:
        self.do(door, ("rename", old, new))

    def remove(self, door: Door, remote: str) -> None:
        self.do(door, ("remove", remote))

    def unmake(self, door: Door, remote: str) -> None:
        self.do(door, ("unmake", remote))

    def login(self, door: Door) -> None:
        self.do(door, ("names", "/"), by_password=True)


class Phpseclib2(Library):
    """phpseclib 2, which many applications in PHP bring along; it reads RSA keys only."""

    programs = ("php",)
    package = "php-cli"
    command = ("php", str(VERBS / "phpseclib.php"))
    library = "phpseclib"
    installed = Path("/usr/share/php/phpseclib/autoload.php")
    proof = "rsa"


class Phpseclib3(Phpseclib2):
    """phpseclib 3."""

    library = "phpseclib3"
    installed = Path("/usr/share/php/phpseclib3/autoload.php")
    proof = "ed25519"


class Jsch(Library):
    """JSch 0.1, as programs in Java have it that nobody changed since 2018: no Ed25519, and RSA with SHA-1 only."""

    programs = ("java", "javac")
    package = "default-jdk-headless"
    installed = JSCH
    proof = "ecdsa"

    def words(self) -> tuple[str, ...]:
        """With the class compiled once."""
        with _compiler_lock:  # the cache keeps one of two concurrent results, and the other directory would be deleted
            return "java", *SHORT_RUN, "-cp", f"{JSCH}:{_compiled().name}", "JschClient"


@functools.cache
def _compiled() -> tempfile.TemporaryDirectory[str]:
    folder = tempfile.TemporaryDirectory()
    run(
        "javac",
        *(f"-J{option}" for option in SHORT_RUN),
        "-proc:none",
        "-cp",
        JSCH,
        "-d",
        folder.name,
        VERBS / "JschClient.java",
    )
    return folder


class NetSftp(Library):
    """net-sftp of Ruby."""

    name = "net-sftp"
    programs = ("ruby",)
    package = "ruby"
    command = ("ruby", str(VERBS / "net_sftp.rb"))
    installed = Path("/var/lib/dpkg/info/ruby-net-sftp.list")


class Foreign(Library):
    """Net::SFTP::Foreign of Perl, which runs OpenSSH's ssh."""

    name = "Net::SFTP::Foreign"
    programs = ("perl", "ssh")
    package = "perl"
    command = ("perl", str(VERBS / "foreign.pl"))
    installed = Path("/usr/share/perl5/Net/SFTP/Foreign.pm")


class Ssh2(Library):
    """ssh2 of node.js, today's."""

    name = "ssh2"
    programs = ("node",)
    package = "npm"
    command = ("node", str(VERBS / "ssh2.js"))
    library = str(VENV / "node" / "node_modules" / "ssh2")
    installed = Path(library)


class Ssh2V10(Ssh2):
    """1.0 answers when it is told of the host keys, although nobody asked."""

    name = "ssh2-1.0"
    library = f"{Ssh2.library}-1.0"
    installed = Path(library)


class Ssh2V12(Ssh2):
    """1.2 ends at packets of over 34,000 bytes."""

    name = "ssh2-1.2"
    library = f"{Ssh2.library}-1.2"
    installed = Path(library)


class Ssh2V13(Ssh2):
    """So does 1.3."""

    name = "ssh2-1.3"
    library = f"{Ssh2.library}-1.3"
    installed = Path(library)


class Paramiko3(Library):
    """paramiko 3 as programs call it: keys of ~/.ssh that the server does not know are tried before the password."""

    command = (sys.executable, str(VERBS / "paramiko_client.py"))
    installed = VENV / "paramiko3"

    def do(self, door: Door, *lines: tuple[object, ...], by_password: bool = False) -> list[str]:
        """With a key in the home."""
        home = door.folder / ".ssh"
        if not home.exists():
            home.mkdir(mode=0o700)
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", home / "id_ed25519")
        return super().do(door, *lines, by_password=by_password)

    def run(self, words: list[str], text: str = "", **environment: str) -> str:
        """With the version that is meant."""
        return super().run(
            words, text, PYTHONPATH=str(self.installed), PYTHONWARNINGS="ignore", SSH_AUTH_SOCK="", **environment
        )


class Paramiko4(Paramiko3):
    """paramiko 4."""

    installed = VENV / "paramiko4"
