"""The files that `raftmft connection add` reads, in the forms in which people save them."""

from __future__ import annotations

from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, pkcs7

from raftmft.cli.connections.options import body_of, s3_defaults
from raftmft.errors import ConfigError
from tests.support.rules.action_world import CA_PEM

KEY = ed25519.Ed25519PrivateKey.generate()
KEY_PEM = KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, serialization.NoEncryption()).decode()


def saved(folder: Path, content: bytes, mode: int = 0o600) -> str:
    (file := folder / "saved").write_bytes(content)
    file.chmod(mode)
    return str(file)


def test_certificates_are_read_in_any_encoding_and_without_their_private_key(tmp_path: Path) -> None:
    certificate = x509.load_pem_x509_certificate(CA_PEM.encode())
    for content in (
        certificate.public_bytes(Encoding.DER),
        (KEY_PEM + CA_PEM).replace("\n", "\r\n").encode("utf-16"),
        *(pkcs7.serialize_certificates([certificate], form) for form in (Encoding.DER, Encoding.PEM)),
    ):
        assert body_of({"ca": saved(tmp_path, content)}) == {"ca": CA_PEM}
    with pytest.raises(ConfigError, match="contains no certificate"):
        body_of({"ca": saved(tmp_path, KEY_PEM.encode())})


@pytest.mark.parametrize("passphrase", [None, b"secret"])
def test_a_private_key_in_der_format_is_converted(tmp_path: Path, passphrase: bytes | None) -> None:
    protection = serialization.BestAvailableEncryption(passphrase) if passphrase else serialization.NoEncryption()
    text = body_of({"key": saved(tmp_path, KEY.private_bytes(Encoding.DER, PrivateFormat.PKCS8, protection))})["key"]
    assert serialization.load_pem_private_key(text.encode(), passphrase).public_key() == KEY.public_key()


@pytest.mark.parametrize("option", ["password", "key", "credentials"])
def test_a_secret_that_others_can_read_is_refused(tmp_path: Path, option: str) -> None:
    with pytest.raises(ConfigError, match="chmod 600"):
        body_of({option: saved(tmp_path, KEY_PEM.encode(), 0o644)})


def test_none_removes_a_setting_or_a_secret() -> None:
    assert body_of({"password": "none", "s3_addressing": "none", "note": "none", "ssh_rsa": False, "ca": None}) == {
        "password": "",
        "s3_addressing": "",
        "note": "none",
        "ssh_rsa": False,
    }


def test_s3_variables_fill_only_what_is_missing_and_must_be_permanent(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "REGION", "ENDPOINT_URL_S3", "SESSION_TOKEN"):
        monkeypatch.setenv(f"AWS_{name}", name.lower())
    assert s3_defaults("https://h/bucket", {"access_key": "a"}) == {"s3_region": "region"}
    with pytest.raises(ConfigError, match="session token"):
        s3_defaults("s3://bucket", {})
