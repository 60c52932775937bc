"""decrypt and encrypt, with a partner who uses gpg."""

import os
import re
import shutil
import subprocess
import time
import zlib
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import trio
from cryptography.hazmat.primitives.ciphers.aead import AESOCB3

from raftmft.features.rules.actions import gpg as gpg_module
from raftmft.features.rules.actions import pgp_packets
from raftmft.interpreter import python_command
from raftmft.node.egress import running
from raftmft.node.egress.errors import Failed
from tests.support.cluster.harness import process_is_alive
from tests.support.rules.action_tester import ActionTestWorld
from tests.support.rules.action_world import NAMES, checked, do, job

pytestmark = pytest.mark.slow
soak = pytest.mark.soak
DATA = bytes(range(256)) * 2200
RECORDS = b"one\r\ntwo \r\n\r\nthree\r\n"
PAST = "--faked-system-time 20200102T000000!"
NO_MDC = "--rfc2440 --cipher-algo AES"


class Partner:
    """A keyring with all keys. Each private key has the passphrase "word"."""

    def __init__(self, home):
        self.home = Path(home)
        (self.home / "gpg-agent.conf").write_text("s2k-count 65536\ndisable-scdaemon\n")
        self.public = {}
        self.private = {}
        self.key_ids = {}
        for name, settings in (
            ("ours", "default never"),
            ("partner", "default never"),
            ("stranger", "default never"),
            ("revoked", "default never"),
            ("expired", "default 1y"),
            ("signonly", "sign never"),
        ):
            algorithm = "ed25519" if name == "signonly" else "future-default"
            self(f"--faked-system-time 20200101T000000! --quick-generate-key {name} {algorithm} {settings}")
            self.public[name] = self(f"-a --export {name}").decode()
            self.key_ids[name] = re.findall(
                r"^[ps]ub:(?:[^:]*:){3}(\w+)", self(f"--with-colons -k {name}").decode(), re.MULTILINE
            )
        for name in ("ours", "partner", "expired"):
            self.private[name] = self(f"-a --export-secret-keys {name}").decode()
        self.public["revoked"] += self.revocation("revoked")

    def revocation(self, name):
        """A revocation certificate. It is not imported here, so that this keyring can still sign with the key."""
        (certificate,) = self.home.glob(f"openpgp-revocs.d/*{self.key_ids[name][0]}.rev")
        return certificate.read_text().partition("\n:")[2]

    def __call__(self, words, data=b""):
        return subprocess.run(
            [
                "gpg",
                "--homedir",
                self.home,
                "--batch",
                "--pinentry-mode",
                "loopback",
                "--passphrase",
                "word",
                "--trust-model",
                "always",
                *words.split(),
            ],
            input=data,
            capture_output=True,
            check=True,
        ).stdout

    def wrap(self, packets):
        """Encrypts packets that were built by hand."""
        return self("-z0 --no-literal -r ours -e", packets)

    def decrypt(self, message, **options):
        return convert("decrypt", message, **{"key": self.private["ours"], **options})

    def keys(self, names):
        return "".join(self.public[name] for name in names.split())


@pytest.fixture(scope="module")
def gpg():
    with TemporaryDirectory(ignore_cleanup_errors=True) as home:  # a short path, for the agent's socket
        yield Partner(home)


def convert(kind, data, name=b"a.csv", **options):
    """Returns the published content. Checks that nothing is published if the action fails."""
    written = {}
    answers = []

    async def write(path, pieces):
        written[path] = b"".join([piece async for piece in pieces])
        assert answers[0].startswith(f"{kind}ed"), "the answer is known when the file is published"
        assert ("good signature by key" in answers[0]) == (kind == "decrypt" and bool(options.get("signer")))

    options = {"passphrase": "word", "to": "a", **options}
    try:
        trio.run(lambda: do(kind, replace(job(name, data), write=write, set_answer=answers.append), **options))
    except Failed:
        assert not written
        raise
    return written["/acme/a"]


def assert_fails(pattern, action, *arguments, final=True, **options):
    with pytest.raises(Failed, match=pattern) as caught:
        action(*arguments, **options)
    assert caught.value.final == final
    assert "\n" not in str(caught.value)


def flipped(data, at):
    changed = bytearray(data)
    changed[at] ^= 1
    return bytes(changed)


def literal(data, mode=b"b"):
    return b"\xcb\xff" + (len(data) + 6).to_bytes(4) + mode + bytes(5) + data


def test_options_are_checked(gpg):
    with pytest.raises(ValueError, match="private key"):
        checked("decrypt", key=gpg.public["ours"])
    with pytest.raises(ValueError, match="mdc"):
        checked("decrypt", key=gpg.private["ours"], mdc="perhaps")


@pytest.mark.parametrize(
    ("words", "data"),
    [
        ("-r ours -u partner --textmode -a", RECORDS),
        ("-R stranger -R ours -u stranger -u partner -z0", DATA),
        *(
            pytest.param(words, data, marks=soak)
            for words, data in (
                ("-r stranger -r ours -u partner -u stranger", b""),
                (f"{PAST} -r ours -u expired -u partner", DATA),
                *((f"-r ours -u partner --compress-algo {name}", DATA * 9) for name in ("zip", "zlib", "bzip2")),
            )
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else len(value),
)
def test_decrypt_delivers_the_exact_bytes(gpg, words, data):
    keys = gpg.private["expired"] + gpg.private["ours"]
    assert gpg.decrypt(gpg(f"{words} -se", data), key=keys, signer=gpg.public["partner"]) == data


@pytest.mark.parametrize(
    "packets",
    [
        literal(b"a\rb\nc\r\r\n", b"u"),
        pytest.param(b"\xaft" + bytes(5) + b"a\rb\nc\r\r\n", marks=soak),
        pytest.param(b"\xca\x03PGP\xa3\x02" + zlib.compress(literal(b"a\rb\nc\r\r\n", b"t")) + b"padding", marks=soak),
    ],
    ids=["utf-8", "indeterminate length", "marker and padding"],
)
def test_text_from_other_programs_keeps_its_line_ends(gpg, packets):
    assert gpg.decrypt(gpg.wrap(packets)) == b"a\rb\nc\r\r\n"


@soak
def test_files_with_sizes_around_a_block_boundary_are_decrypted(gpg):
    for size in [(1 << 18) - less for less in (*range(4, 9), *range(45, 50))]:
        data = os.urandom(size)
        assert gpg.decrypt(gpg("-z0 -r ours -e", data)) == data
        assert gpg.decrypt(gpg("-r ours -u partner -se", data), signer=gpg.public["partner"]) == data


@soak
@pytest.mark.parametrize("before", ["\ufeff", "Überweisung\n\n"])
def test_an_armored_message_may_be_surrounded_by_text(gpg, before):
    message = before.encode() + gpg("-a -r ours -e", RECORDS).replace(b"\n", b"\r\n") + b"Regards\r\n"
    assert gpg.decrypt(message) == RECORDS


@soak
def test_signatures_are_not_checked_without_a_signer(gpg):
    assert gpg.decrypt(gpg("-r ours -u stranger -se", DATA)) == DATA


def cases(suite, soaks):
    return [
        pytest.param(*case, id=name, marks=marks)
        for group, marks in ((suite, ()), (soaks, soak))
        for name, case in group.items()
    ]


@pytest.mark.parametrize(
    ("make", "cause"),
    cases(
        {
            "tampered": (lambda gpg: flipped(gpg("-z0 -r ours -e", DATA), 5000), "manipulated"),
            "wrong MDC": (lambda gpg: flipped(gpg("-r ours -e", RECORDS), -1), "manipulated"),
            "truncated": (lambda gpg: gpg("-z0 -r ours -e", DATA)[:-30], "truncated"),
            "only signed": (lambda gpg: gpg("-s", RECORDS), "not encrypted"),
            "text": (lambda gpg: RECORDS, "not a PGP"),
            # gpg --unwrap would make the appended text part of this literal packet, which has no length.
            "text appended": (lambda gpg: gpg.wrap(b"\xafb" + bytes(5) + RECORDS) + b"more", "other data"),
            "two literals inside": (lambda gpg: gpg.wrap(literal(b"a") + literal(b"b")), "other data"),
        },
        {
            "literal prepended": (lambda gpg: literal(b"a") + gpg("-r ours -e", RECORDS), "other data"),
            "literal appended": (lambda gpg: gpg("-r ours -e", RECORDS) + literal(b"a"), "other data"),
            "text prepended": (lambda gpg: b"hello\n" + gpg("-r ours -e", RECORDS), "not a PGP"),
            "two messages": (lambda gpg: gpg("-r ours -e", RECORDS) * 2, "other data"),
            "two armored messages": (lambda gpg: gpg("-a -r ours -e", RECORDS) * 2, "other data"),
            "clear-signed appended": (
                lambda gpg: gpg("-a -r ours -e", RECORDS) + gpg("--clearsign", RECORDS),
                "other data",
            ),
            "tampered compressed data": (lambda gpg: flipped(gpg("-r ours -e", DATA), 130), "manipulated"),
            "tampered session key": (lambda gpg: flipped(gpg("-r ours -e", RECORDS), 70), "manipulated"),
            "only a session key": (lambda gpg: gpg("-r ours -e", RECORDS)[:96], "truncated"),
            "truncated armor": (lambda gpg: gpg("-a -r ours -e", DATA)[:-200], "truncated"),
            "truncated without MDC": (lambda gpg: gpg(f"{NO_MDC} -z0 -r ours -e", DATA)[:-30], "truncated"),
            "clear-signed": (lambda gpg: gpg("--clearsign", RECORDS), "not encrypted"),
            "stored": (lambda gpg: gpg("--store", DATA), "not encrypted"),
            "a key": (lambda gpg: gpg.public["ours"].encode(), "not encrypted"),
            "empty": (lambda gpg: b"", "not a PGP"),
            "an image": (lambda gpg: b"\x89PNG\r\n\x1a\n" + DATA, "not a PGP"),
            "no literal inside": (lambda gpg: gpg.wrap(b"\xca\x03PGP"), "damaged"),
        },
    ),
)
@pytest.mark.parametrize("mdc", ["no", pytest.param("yes", marks=soak)])
def test_a_file_that_is_not_one_intact_message_is_refused(gpg, make, cause, mdc):
    assert_fails(cause, gpg.decrypt, make(gpg), mdc=mdc)


def test_a_message_without_mdc_needs_the_option(gpg):
    message = gpg(f"{NO_MDC} -r ours -u partner -se", DATA)
    assert_fails("no integrity protection.*mdc=no", gpg.decrypt, message)
    assert gpg.decrypt(message, mdc="no", signer=gpg.public["partner"]) == DATA


def test_an_aead_message_counts_as_protected(gpg):
    """Newer versions of gpg write such messages; 2.2 only reads them."""
    other = gpg("--cipher-algo AES256 -r ours -e")
    gpg(f"--status-file {gpg.home}/status --show-session-key -d", other)
    cipher = AESOCB3(bytes.fromhex(re.search(r"SESSION_KEY 9:(\w+)", (gpg.home / "status").read_text())[1]))
    header = b"\xd4\x01\x09\x02\x10"  # tag, version, AES-256, OCB, chunk size
    content = literal(RECORDS)
    body = (
        header[1:]
        + bytes(15)
        + cipher.encrypt(bytes(15), content, header + bytes(8))
        + cipher.encrypt((1).to_bytes(15), b"", header + (1).to_bytes(8) + len(content).to_bytes(8))
    )
    message = other[: 2 + other[1]] + header[:1] + bytes([len(body)]) + body
    assert gpg.decrypt(message) == RECORDS
    assert_fails("manipulated", gpg.decrypt, flipped(message, -1), mdc="no")


def test_the_limit_applies_after_decompression(gpg):
    assert_fails("larger than 100KiB", gpg.decrypt, gpg("-r ours -e", DATA), limit="100KiB")


@pytest.mark.parametrize("where", ["padding packet", "after an inner stream"])
def test_data_that_expands_only_to_be_discarded_is_refused(gpg, where):
    zeros = bytes(pgp_packets.MAX_OVERHEAD_BYTES + (1 << 20))
    packets = (
        b"\xd5\xff" + len(zeros).to_bytes(4) + zeros + literal(b"x")
        if where == "padding packet"
        else b"\xa3\x02" + zlib.compress(literal(b"x")) + zeros
    )
    message = gpg.wrap(b"\xa3\x02" + zlib.compress(packets, 1))
    assert_fails("expands to far more", gpg.decrypt, message)


@pytest.mark.parametrize(
    ("words", "named", "cause"),
    cases(
        {
            "expired signer": (f"{PAST} -s -u expired", "expired", "signer's key {} has expired"),
            "revoked and good": ("-s -u partner -u revoked", "revoked", "key {} is revoked"),
            "unknown signer": ("-s -u stranger", "stranger", "unknown key {}"),
            "unsigned": ("", "ours", "not signed"),
        },
        {
            "revoked signer": ("-s -u revoked", "revoked", "key {} is revoked"),
            "expired signature": (f"{PAST} --default-sig-expire 1d -s -u partner", "partner", "by key {} has expired"),
        },
    ),
)
def test_an_unacceptable_signature_is_explained(gpg, words, named, cause):
    assert_fails(
        cause.format(gpg.key_ids[named][0]),
        gpg.decrypt,
        gpg(f"{words} -r ours -e", RECORDS),
        signer=gpg.keys("partner expired revoked"),
    )


@soak
def test_an_expiry_does_not_hide_a_revocation(gpg):
    assert_fails(
        "is revoked",
        gpg.decrypt,
        gpg(f"{PAST} -r ours -u expired -u partner -se", RECORDS),
        signer=gpg.keys("partner expired") + gpg.revocation("expired"),
    )


def test_a_bad_signature_is_refused(gpg):
    message = gpg.wrap(flipped(gpg("-z0 -u partner -s", DATA), 5000))
    assert_fails(f"{gpg.key_ids['partner'][0]} is bad", gpg.decrypt, message, signer=gpg.public["partner"])


@pytest.mark.parametrize(
    ("words", "passphrase"),
    cases({"hidden": ("-R ours", "wrong")}, {"named": ("-r ours", "wrong"), "missing": ("-r ours", "")}),
)
def test_a_wrong_passphrase_is_named(gpg, words, passphrase):
    assert_fails(
        f"passphrase of key {gpg.key_ids['ours'][0]} is wrong",
        gpg.decrypt,
        gpg(f"{words} -e", RECORDS),
        passphrase=passphrase,
    )


@pytest.mark.parametrize("option", ["-r", pytest.param("-R", marks=soak)])
def test_a_message_for_another_key_names_both_keys(gpg, option):
    wanted = gpg.key_ids["stranger"][1] if option == "-r" else "a hidden recipient"
    assert_fails(
        f"no matching secret key.* to {wanted}.* has {gpg.key_ids['ours'][1]}",
        gpg.decrypt,
        gpg(f"{option} stranger -e", RECORDS),
    )


def test_encrypt_addresses_every_key_in_a_file_as_people_save_it(gpg):
    quoted = "".join(f"> {line}\n" for line in gpg.public["stranger"].splitlines())
    keys = f"\ufeff{gpg.public['partner'].strip()}{gpg.public['partner']}\ufeffOur key:\n{quoted}Regards"
    message = convert(
        "encrypt",
        DATA,
        key=keys.replace("\n", "\r\n"),
        passphrase="word\r\n",
        signer="\ufeff" + gpg.private["ours"].replace("\n", "\r\n"),
    )
    assert gpg(f"--status-file {gpg.home}/status -d", message) == DATA
    status = (gpg.home / "status").read_text()
    expected = [gpg.key_ids[name][1] for name in ("partner", "stranger")]
    assert sorted(re.findall(r"ENC_TO (\w+)", status)) == sorted(expected)
    assert f"GOODSIG {gpg.key_ids['ours'][0]}" in status


@pytest.mark.parametrize(
    "name",
    [b"-\xff\xc3\xa4\\\n%".ljust(255, b"x"), *(pytest.param(name, marks=soak) for name in NAMES)],
    ids=lambda name: repr(name[:9]),
)
def test_encrypt_embeds_the_file_name(gpg, name):
    message = convert("encrypt", RECORDS, name, key=gpg.public["partner"], armor="yes")
    assert message.startswith(b"-----BEGIN PGP MESSAGE-----")
    compressed = gpg("--unwrap -d", message)
    assert b"b" + bytes([len(name)]) + name in zlib.decompress(compressed[2:])


@pytest.mark.parametrize(
    ("name", "cause"),
    cases(
        {"expired": ("expired", "expired on 2020-12-31")},
        {"revoked": ("revoked", "is revoked"), "signonly": ("signonly", "cannot encrypt")},
    ),
)
def test_encrypt_names_an_unusable_recipient(gpg, name, cause):
    assert_fails(
        rf"{gpg.key_ids[name][0]} \({name}\) {cause}", convert, "encrypt", DATA, key=gpg.keys(f"partner {name}")
    )


@pytest.mark.parametrize(
    "damage",
    cases(
        {"line lost": (lambda lines: lines[:3] + lines[4:],)},
        {"end lost": (lambda lines: lines[:5],), "empty": (lambda lines: [lines[0], lines[-1]],)},
    ),
)
def test_encrypt_does_not_skip_a_damaged_key(gpg, damage):
    damaged = "\n".join(damage(gpg.public["stranger"].splitlines())) + "\n"
    assert_fails("cannot import", convert, "encrypt", DATA, key=gpg.public["partner"] + damaged)


@soak
def test_encrypt_explains_an_unusable_signer(gpg):
    key = gpg.public["partner"]
    assert_fails("signing key .* expired on", convert, "encrypt", DATA, key=key, signer=gpg.private["expired"])
    assert_fails(
        "has no private signing key",
        convert,
        "encrypt",
        DATA,
        key=key,
        signer=gpg("-a --export-secret-subkeys ours").decode(),
    )
    assert_fails(
        "passphrase .* is wrong", convert, "encrypt", DATA, key=key, signer=gpg.private["ours"], passphrase="x"
    )


@pytest.mark.parametrize(
    ("step", "script", "cause"),
    cases(
        {
            "killed": ("--unwrap", '"$@"; kill -9 $$', "killed"),
            "agent gone": (
                "--unwrap",
                'rm "$(gpgconf --homedir "$3" --list-dirs agent-socket)"; exec "$@"',
                "gpg-agent",
            ),
        },
        {
            "verifier killed": ("--verify", '"$@"; kill -9 $$', "killed"),
            "no agent": ("--import", 'shift; exec gpg --agent-program /nonexistent "$@"', "gpg-agent"),
        },
    ),
)
def test_a_failure_of_the_host_is_retried(gpg, monkeypatch, step, script, cause):
    run = running.run

    async def disturbed(argv, *arguments, **options):
        return await run(["sh", "-c", script, "sh", *argv] if step in argv else argv, *arguments, **options)

    monkeypatch.setattr(running, "run", disturbed)
    assert_fails(cause, gpg.decrypt, gpg("-R ours -u partner -se", RECORDS), signer=gpg.public["partner"], final=False)


def test_a_full_disk_is_retried(gpg, monkeypatch):
    write = gpg_module._write
    monkeypatch.setattr(gpg_module, "_write", lambda _path, text: write(Path("/dev/full"), text))
    assert_fails("No space left", gpg.decrypt, b"", final=False)


@pytest.fixture
def gpg_runs(monkeypatch):
    """The arguments of each run of gpg."""
    run = running.run
    runs = []

    async def recorded(argv, *arguments, **options):
        runs.append(argv)
        return await run(argv, *arguments, **options)

    monkeypatch.setattr(running, "run", recorded)
    return runs


async def perform(kind, data, **options):
    """Like `convert`, in the running event loop, which keeps its keyrings."""
    written = []

    async def write(_path, pieces):
        written.extend([piece async for piece in pieces])

    await do(kind, replace(job(data=data), write=write), **{"passphrase": "word", "to": "a", **options})
    return b"".join(written)


async def test_further_files_need_no_new_keyring(gpg, gpg_runs):
    for _ in range(2):
        gpg_runs.clear()
        message = await perform("encrypt", RECORDS, key=gpg.public["ours"], signer=gpg.private["partner"])
        assert await perform("decrypt", message, key=gpg.private["ours"], signer=gpg.public["partner"]) == RECORDS
    assert len(gpg_runs) == 3, "one run each to encrypt, decrypt and verify"


@pytest.mark.parametrize("changed", ["key", "signer", "revocation", "passphrase"])
async def test_a_changed_option_applies_to_the_next_file(gpg, changed):
    options = {"key": gpg.private["ours"], "signer": gpg.public["partner"]}
    change, error = {
        "key": ({"key": gpg.private["partner"]}, "no matching secret key"),
        "signer": ({"signer": gpg.public["stranger"]}, "unknown key"),
        "revocation": ({"signer": gpg.public["partner"] + gpg.revocation("partner")}, "is revoked"),
        "passphrase": ({"passphrase": "wrong"}, "passphrase .* is wrong"),
    }[changed]
    message = gpg("-r ours -u partner -se", RECORDS)
    await perform("decrypt", message, **options)
    with pytest.raises(Failed, match=error):
        await perform("decrypt", message, **options | change)


async def test_a_keyring_that_has_disappeared_is_replaced(gpg):
    async with gpg_module.kept_gpg("", gpg.public["ours"]) as removed:
        await removed.import_keys("key", gpg.public["ours"])
    shutil.rmtree(removed._home)
    async with gpg_module.kept_gpg("", gpg.public["ours"]) as keyring:
        assert await keyring.keys_of("key", gpg.public["ours"])


async def test_keys_are_listed_again_when_one_expires(gpg, gpg_runs, monkeypatch):
    async with gpg_module.temporary_gpg("") as keyring:
        for year in (2020, 2022):
            monkeypatch.setattr(time, "time", lambda year=year: (year - 1970) * 365.25 * 86400)
            for _ in range(2):
                await keyring.keys_of("key", gpg.public["expired"])
    assert sum("--list-keys" in argv for argv in gpg_runs) == 2


def test_private_keys_are_never_written_to_a_disk(gpg, monkeypatch):
    monkeypatch.setattr(gpg_module, "MEMORY", "/nonexistent")
    assert_fails("is not writable", gpg.decrypt, b"", final=False)
    assert convert("encrypt", RECORDS, key=gpg.public["partner"], passphrase="")


KILLED_NODE = """
import os, sys, trio
from raftmft.features.rules.actions.gpg import temporary_gpg

async def main():
    async with temporary_gpg("") as gpg:
        await gpg.import_keys("key", sys.stdin.read())
        async with await trio.open_unix_socket(gpg._home / "S.gpg-agent") as agent:
            await agent.receive_some()
            await agent.send_all(b"GETINFO pid\\n")
            print(gpg._home, int((await agent.receive_some()).split()[1]), flush=True)
        os.kill(os.getpid(), 9)

trio.run(main)
"""


async def test_the_keyring_and_the_agent_of_a_killed_node_are_removed(gpg):
    node = await trio.run_process(
        python_command("-c", KILLED_NODE), stdin=gpg.private["ours"].encode(), capture_stdout=True, check=False
    )
    home, agent = node.stdout.split()
    with trio.fail_after(60):
        while await trio.Path(home.decode()).exists() or process_is_alive(int(agent)):
            await trio.sleep(0.01)


async def test_only_abandoned_keyrings_are_removed_at_a_start(tmp_path, monkeypatch):
    monkeypatch.setattr(gpg_module, "MEMORY", str(tmp_path))
    (abandoned := tmp_path / "raftmft-gpg-abandoned").mkdir()
    (abandoned / "lock").write_text(".")
    async with gpg_module.temporary_gpg("") as in_use:
        gpg_module.remove_abandoned_keyrings()
        assert list(tmp_path.iterdir()) == [in_use._home]


async def test_the_test_of_an_action_checks_its_keys(gpg, tmp_path):
    world = ActionTestWorld(tmp_path)
    decrypt = {"key": gpg.private["ours"], "passphrase": "word"}
    for kind, options, ok, text in (
        ("decrypt", decrypt | {"signer": gpg.public["partner"]}, True, "accepts signatures by"),
        ("decrypt", decrypt | {"passphrase": "wrong"}, False, "passphrase"),
        ("decrypt", decrypt | {"signer": gpg.public["expired"]}, False, "expired on"),
        ("encrypt", {"key": gpg.public["partner"]}, True, f"encrypted to key {gpg.key_ids['partner'][0]}"),
        ("encrypt", {"key": gpg.public["revoked"]}, False, "is revoked"),
    ):
        result = await world.test(kind, options)
        assert result["ok"] == ok and text in result["text"], result
