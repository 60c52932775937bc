"""A partner that knows only the connection sheet can send throughout a rollover of our certificate."""

import json
import re
import subprocess

import pytest

from tests.support.as2.peers import PYAS2LIB, post, running_peer
from tests.support.as2.setup import IDENTITY, add_partner, enable_as2

pytestmark = pytest.mark.slow


def test_both_certificates_decrypt_until_the_old_one_is_removed(lone, tmp_path):
    def certificate(verb, *words, **options):
        done = lone.run("as2", "identity", "certificate", verb, IDENTITY, *words, "-o", "json", **options)
        return [one["fingerprint"][7:15] for one in json.loads(done.stdout)["certificates"]]

    def send(encrypted_to, signed_by):
        peer.their_certificate = encrypted_to
        mdn = post(re.search(r"Our URL +(\S+)", sheet)[1], peer.build("order.edi", b"order"), lone.ca)
        (tmp_path / "signer").write_text(signed_by)
        report = subprocess.run(
            ["openssl", "cms", "-verify", "-noverify", "-nointern", "-certfile", "signer"],
            input=f"Content-Type: {mdn.header('Content-Type')}\r\n\r\n".encode() + mdn.body,
            cwd=tmp_path,
            check=True,
            capture_output=True,
        ).stdout.decode()
        return re.search(r"Disposition: .*?; *(\S+)", report)[1]

    for line in (
        "req -x509 -newkey rsa:2048 -noenc -subj /CN=new -addext keyUsage=keyCertSign,digitalSignature "
        "-keyout key -out crt",
        "pkcs12 -export -legacy -in crt -inkey key -passout pass:secret -out new.pfx",
    ):
        subprocess.run(["openssl", *line.split()], cwd=tmp_path, check=True, capture_output=True)
    enable_as2(lone)
    old_id, new_id = certificate(
        "add", "--certificate-file", str(tmp_path / "new.pfx"), "--passphrase-file", "-", input=b"secret\n"
    )
    with running_peer(PYAS2LIB, tmp_path) as peer:
        add_partner(lone, "acme", peer.id, peer.certificate_file)
        sheet = lone.run("as2", "partner", "sheet", "acme").stdout.decode()
        assert sheet.partition("\n")[2] in lone.run("user", "sheet", "acme").stdout.decode()
        old, new = re.findall(r"(?s)-----BEGIN.*?END CERTIFICATE-----\n", sheet)
        peer.their_id = re.search(r"Our AS2 ID +(\S+)", sheet)[1]

        assert send(new, signed_by=new) == "processed"
        certificate("activate", new_id)
        assert send(old, signed_by=old) == "processed"
        assert certificate("remove", old_id) == [new_id]
        assert "error" in send(old, signed_by=new)
    assert b"CN=new" in lone.run("expiring").stdout
    applied = lone.run("apply", "-f", "-", "-o", "json", input=lone.run("export").stdout)
    assert not json.loads(applied.stdout)["changes"]
