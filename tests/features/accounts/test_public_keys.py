"""Public keys in every common format have the fingerprint that ssh-keygen prints."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from raftmft.core.identity.credentials.key_restrictions import parse_key_line
from raftmft.node.keys.publickeys import read_public_key, read_public_keys
from raftmft.text.encodings import text_of_bytes

pytestmark = pytest.mark.slow

TYPES = {"ed25519": [], "rsa": ["-b", "3072"], "ecdsa": ["-b", "384"]}
COMMENT = "Jürgen Müller @ laptop"


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with a key of each type."""
    folder = tmp_path_factory.mktemp("keys")
    for kind, options in TYPES.items():
        subprocess.run(
            ["ssh-keygen", "-q", "-t", kind, *options, "-N", "", "-C", COMMENT, "-f", folder / kind], check=True
        )
    return folder


def told(file: Path) -> str:
    return subprocess.run(["ssh-keygen", "-lf", file], check=True, capture_output=True).stdout.split()[1].decode()


def fingerprints(data: bytes) -> list[str]:
    return [parse_key_line(line)[1] for line in read_public_keys(text_of_bytes(data))]


def wrapped(text: str, width: int = 76) -> str:
    """As mail programs do: at blanks, and where there is none, anywhere."""
    return "\n".join(part for line in text.split("\n") for part in re.findall(rf".{{1,{width}}}", line))


FORMS: dict[str, Callable[[str], bytes]] = {
    "as it is": str.encode,
    "CRLF": lambda text: text.replace("\n", "\r\n").encode(),
    "BOM": lambda text: text.encode("utf-8-sig"),
    "UTF-16": lambda text: text.encode("utf-16"),
    "code page": lambda text: text.encode("cp1252"),
    "blank lines": lambda text: f"\n\n{text}\n\n".encode(),
    "wide": lambda text: text.replace(" ", "  ", 2).encode(),
    "tabs": lambda text: text.replace(" ", "\t", 2).encode(),
    "hard blanks": lambda text: text.replace(" ", "\u00a0").encode(),
    "wrapped": lambda text: wrapped(text).encode(),
    "wrapped at the blank": lambda text: text.replace(" ", "\n", 1).encode(),
    "wrapped short": lambda text: wrapped(text, 30).encode(),
    "quoted": lambda text: re.sub("^", "> ", wrapped(text), flags=re.MULTILINE).encode(),
    "quoted twice": lambda text: re.sub("^", ">> ", wrapped(text), flags=re.MULTILINE).encode(),
    "in quotes": lambda text: f'"{text.strip()}"\n'.encode(),
    "no newline": lambda text: text.strip().encode(),
    "in a mail": lambda text: f"Hi,\n\nhere is my key:\n\n{wrapped(text)}\n\nRegards,\nJürgen\n".encode(),
}


@pytest.mark.parametrize("kind", TYPES)
@pytest.mark.parametrize("form", FORMS)
def test_openssh_public_keys_are_read_in_each_form(keys: Path, kind: str, form: str) -> None:
    file = keys / f"{kind}.pub"
    assert fingerprints(FORMS[form](file.read_text())) == [told(file)]


@pytest.mark.parametrize("kind", TYPES)
def test_rfc4716_pem_and_putty_keys_are_read(keys: Path, kind: str, tmp_path: Path) -> None:
    file = keys / f"{kind}.pub"
    ppk = tmp_path / "key.ppk"
    made = [subprocess.run(["ssh-keygen", "-e", "-m", "RFC4716", "-f", file], check=True, capture_output=True).stdout]
    if kind != "ed25519":  # ssh-keygen writes no PEM of these
        made.append(
            subprocess.run(["ssh-keygen", "-e", "-m", "PKCS8", "-f", file], check=True, capture_output=True).stdout
        )
    if kind == "rsa":
        made.append(
            subprocess.run(["ssh-keygen", "-e", "-m", "PEM", "-f", file], check=True, capture_output=True).stdout
        )
    subprocess.run(["puttygen", keys / kind, "-O", "private", "-o", ppk], check=True)
    made += [
        subprocess.run(["puttygen", ppk, "-O", form, "-o", "/dev/stdout"], check=True, capture_output=True).stdout
        for form in ("public", "public-openssh")
    ]
    for data in made:
        for changed in (
            data,
            data.replace(b"\n", b"\r\n"),
            data.decode("utf-8", "replace").encode("utf-16"),
            re.sub(rb"(?m)^", b"> ", data),
        ):
            assert fingerprints(changed) == [told(file)], changed


@pytest.mark.parametrize("private", ["ed25519", "rsa", "PEM", "ppk"])
def test_a_private_key_is_named_and_not_shown(keys: Path, private: str, tmp_path: Path) -> None:
    file = tmp_path / "key"
    file.write_bytes((keys / private if private in TYPES else keys / "rsa").read_bytes())
    file.chmod(0o600)
    if private == "PEM":
        subprocess.run(["ssh-keygen", "-q", "-p", "-m", "PEM", "-N", "", "-f", file], check=True)
    if private == "ppk":
        subprocess.run(["puttygen", file, "-O", "private", "-o", tmp_path / "ppk"], check=True)
        file = tmp_path / "ppk"
    for data in (file.read_bytes(), file.read_text().replace("\n", "\r\n").encode("utf-16")):
        with pytest.raises(ValueError, match="this is a private key; give the public key") as refusal:
            fingerprints(data)
        line = str(refusal.value)
        assert "\n" not in line and not any(word in line for word in file.read_text().split() if len(word) > 20)


def test_all_keys_of_an_authorized_keys_file_are_read(keys: Path) -> None:
    lines = [(keys / f"{kind}.pub").read_text() for kind in TYPES]
    text = f'# of acme\n\nfrom="10.0.0.0/8",no-pty {lines[0]}\n# second\n{wrapped(lines[1])}\n{lines[2]}'
    found = read_public_keys(text)
    assert [parse_key_line(line)[1] for line in found] == [told(keys / f"{kind}.pub") for kind in TYPES]
    assert [parse_key_line(line)[2].sources for line in found] == [("10.0.0.0/8",), (), ()]
    with pytest.raises(ValueError, match="3 public keys"):
        read_public_key(text)


@pytest.mark.parametrize(
    ("change", "said"),
    [
        (lambda line: 'from="10.0.0.0/8"\n' + line, "line 1 is not a public key"),
        (lambda line: f"{line}ssh-dss {line.split()[1]}", "line 2 is not a public key"),
        (lambda line: f"{line}\n{line.split()[1]}", "line 3 is not a public key"),
        (lambda line: line.replace("ssh-ed25519 ", "ssh-ed25519-cert-v01@openssh.com ", 1), "certificate"),
        (lambda line: "hello\n", "no public key was found"),
        (lambda line: "", "no public key was found"),
        (lambda line: "---- BEGIN SSH2 PUBLIC KEY ----\nAAAA\n---- END SSH2 PUBLIC KEY ----", "damaged"),
        (lambda line: "-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----", "damaged"),
    ],
)
def test_unreadable_keys_and_key_options_are_refused_instead_of_skipped(
    keys: Path, change: Callable[[str], str], said: str
) -> None:
    with pytest.raises(ValueError, match=said) as refusal:
        read_public_keys(change((keys / "ed25519.pub").read_text()))
    assert "\n" not in str(refusal.value)
