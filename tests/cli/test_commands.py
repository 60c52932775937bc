"""What all commands have in common: complete help with an example, -o, and one-line errors."""

from __future__ import annotations

import io
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import click
import pytest

from raftmft.cli.common.client import Client
from raftmft.cli.common.guesses import ALIASES, HINTS, rewritten
from raftmft.cli.common.output import say
from raftmft.cli.main import COMMANDS, HEADINGS, cli
from raftmft.errors import RaftmftError
from tests.support.command_line import ALL, LEAVES, run
from tests.support.suite import forked

pytestmark = pytest.mark.slow

FOREGROUND = {"dev", "node", "gateway run"}  # they print logs, until they are stopped
TEXT_ONLY = {"completion", "help"}  # they print a shell script or a help page


def ids(words: tuple[str, ...]) -> str:
    return " ".join(words) or "raftmft"


def test_command_discovery_finds_all_command_groups_and_nested_commands() -> None:
    assert len(LEAVES) > 20 and {words[0] for words in LEAVES} == set(COMMANDS)
    for line in (
        "member list",
        "user key remove",
        "sessions kill",
        "config set",
        "file show",
        "audit tail",
        "audit export",
        "audit verify",
        "admin-token revoke",
        "version",
    ):
        assert tuple(line.split()) in LEAVES, line


@pytest.mark.parametrize("words", ALL, ids=ids)
def test_help_says_what_it_does_and_gives_an_example(words: tuple[str, ...]) -> None:
    command = ALL[words]
    assert command.help and command.get_short_help_str(), words
    assert command.epilog and command.epilog.startswith("Example: "), words
    assert " ".join(("raftmft", *words)) in command.epilog, "the example is of this command"
    for param in command.params:
        if isinstance(param, click.Option):
            assert param.help, param.opts
        elif not isinstance(param.type, click.Choice):  # the usage line lists the choices
            assert param.human_readable_name.strip("[].") in command.help, "the description explains each argument"
    text = command.get_help(click.Context(command, info_name="raftmft"))
    assert "Usage:" in text and "Example:" in text


@pytest.mark.parametrize("words", LEAVES, ids=ids)
def test_examples_use_options_that_exist(words: tuple[str, ...]) -> None:
    command = LEAVES[words]
    known = {name for param in command.params for name in (*param.opts, *param.secondary_opts)} | {"--help"}
    own = re.split(r"[|>]", str(command.epilog).split(" ".join(("raftmft", *words)), 1)[1])[0]
    assert set(re.findall(r"(?<!\w)--?[a-z][\w-]*", own)) <= known


@pytest.mark.parametrize("words", [w for w in LEAVES if not {w[0], " ".join(w)} & (FOREGROUND | TEXT_ONLY)], ids=ids)
def test_every_command_with_output_offers_json(words: tuple[str, ...]) -> None:
    (output,) = [param for param in LEAVES[words].params if param.name == "output"]
    assert set(output.opts) == {"-o", "--output"}
    assert isinstance(output.type, click.Choice) and list(output.type.choices[:2]) == ["table", "json"]


def test_the_top_level_help_lists_all_commands() -> None:
    done = subprocess.run([*forked.RAFTMFT, "--help"], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0 and all(name in done.stdout for name in COMMANDS)
    assert run("-h").stdout == done.stdout


# --- completion ------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("shell", ["zsh", "fish"])
def test_other_shells_get_their_script(shell: str) -> None:
    done = run("completion", shell)
    assert done.returncode == 0 and "_RAFTMFT_COMPLETE" in done.stdout and shell in done.stdout


def test_an_unknown_shell_is_wrong_usage() -> None:
    assert run("completion", "cmd").returncode == 2


# --- what is wrong ---------------------------------------------------------------------------------------------------
def one_line(done: subprocess.CompletedProcess[str]) -> str:
    """Returns the error line, and checks that nothing else was printed."""
    assert done.stdout == "" and done.stderr.startswith("raftmft: ") and done.stderr.count("\n") == 1, done
    return done.stderr


def wrong_values(command: click.Command) -> Iterator[tuple[str, ...]]:
    """For each typed option and argument, words that give it a value of another type."""
    arguments = [param for param in command.params if isinstance(param, click.Argument)]
    fill = {param.name: _fitting(param) for param in arguments}
    for param in command.params:
        for value in _unfitting(param):
            if isinstance(param, click.Argument):
                yield tuple(value if other is param else fill[other.name] for other in arguments)
            else:
                yield (*(fill[other.name] for other in arguments), f"{max(param.opts, key=len)}={value}")


def _fitting(param: click.Parameter) -> str:
    return (
        str(param.type.choices[0])
        if isinstance(param.type, click.Choice)
        else (
            "1"
            if isinstance(param.type, click.types.IntParamType)
            else __file__
            if isinstance(param.type, click.File)
            else "x"
        )
    )


def _unfitting(param: click.Parameter) -> list[str]:
    if getattr(param, "is_flag", False):
        return ["yes"]
    if isinstance(param.type, click.Choice):
        return ["neither"]
    if isinstance(param.type, (click.types.IntParamType, click.types.FloatParamType)):
        lowest = min(getattr(param.type, "min", None) or 0, 0)
        return ["many", str(lowest - 5), "", "1e400x"]
    if param.type.name == "size":
        return ["many", "-5GiB", "5 XiB", "NaN", "9" * 400]
    if isinstance(param.type, click.Path) and param.type.exists or isinstance(param.type, click.File):
        return ["/nowhere/at/all"]
    return []


def wrong_calls() -> list[tuple[str, ...]]:
    calls = [(*words, *wrong) for words, command in LEAVES.items() for wrong in wrong_values(command)]
    calls += [(*words, "--no-such-option") for words in ALL if words]
    calls += [(*words, "nonsense") for words, command in ALL.items() if isinstance(command, click.Group)]
    calls += [
        words
        for words, command in LEAVES.items()
        if any(isinstance(param, click.Argument) and param.required for param in command.params)
    ]
    return calls


Called = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def called(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Called:
    """Runs raftmft in this process: hundreds of processes would take minutes."""
    import raftmft.cli.main as entry

    for name in list(os.environ):
        if name.startswith("RAFTMFT"):
            monkeypatch.delenv(name)

    def call(*words: str) -> subprocess.CompletedProcess[str]:
        monkeypatch.setattr(sys, "argv", ["raftmft", *words])
        with pytest.raises(SystemExit) as ended:
            entry.main()
        out, err = capsys.readouterr()
        return subprocess.CompletedProcess(words, int(ended.value.code or 0), out, err)

    return call


def test_wrong_types_and_values_get_a_one_line_error_and_exit_code_2(called: Called) -> None:
    calls = wrong_calls()
    assert len(calls) > 150
    for words in calls:
        done = called(*words)
        assert done.returncode == 2, (words, done)
        assert "no node specified" not in one_line(done), words


def test_commands_report_a_missing_or_wrong_data_directory_in_one_line(called: Called, tmp_path: Path) -> None:
    (passphrase := tmp_path / "pass").touch(0o600)
    passphrase.write_text("correct horse battery\n")
    (new_passphrase := tmp_path / "new").touch(0o600)
    new_passphrase.write_text("another horse battery\n")
    for words, command in LEAVES.items():
        names = {param.name for param in command.params}
        if "admin" not in names or "data_dir" not in names:
            continue
        arguments = [_fitting(p) for p in command.params if isinstance(p, click.Argument)]
        required = [
            word
            for p in command.params
            if isinstance(p, click.Option) and p.required
            for word in (p.opts[0], _fitting(p))
        ]
        if words in (("user", "key", "add"), ("user-ca", "add")):
            arguments = ["x", __file__][-len(arguments) :]
        if words == ("drill",):
            arguments = ["pause"]
        if words == ("as2", "partner", "certificate", "add"):
            required = ["--certificate-file", __file__]
        if words == ("backup", "target", "add"):
            required = ["--passphrase-file", str(passphrase)]
        if words == ("backup", "target", "passphrase"):
            required = ["--passphrase-file", str(passphrase), "--new-passphrase-file", str(new_passphrase)]
        done = called(*words, *required, *arguments)
        code = 1 if words == ("backup", "verify") else 2  # its argument may also be a file that does not exist
        assert done.returncode == code and "--data-dir" in one_line(done), (words, done)
        done = called(*words, *required, *arguments, *(["--yes"] if "yes" in names else []), "--data-dir", "/nowhere")
        assert done.returncode in (2, 5), (words, done)
        if done.returncode == 5:
            assert "/nowhere" in one_line(done)


def test_an_argument_with_invalid_utf8_gets_a_one_line_error(called: Called) -> None:
    for words in (
        ("sessions", "list", "--user", "\udcff"),
        ("user", "show", "\udcff"),
        ("config", "set", "x", "\udcff"),
    ):
        done = called(*words, "--data-dir", "/nowhere")
        assert done.returncode in (2, 5), done
        one_line(done)


@pytest.mark.parametrize("output", ["table", "json"])
def test_a_name_is_printed_in_a_locale_that_lacks_its_characters(output, called, monkeypatch):
    monkeypatch.setattr(cli, "main", lambda **_: say(output, "é😀", "é😀"))
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(printed := io.BytesIO(), "latin-1"))
    assert called().returncode == 0
    if output == "json":
        assert json.loads(printed.getvalue().decode("ascii")) == "é😀"
    else:
        assert printed.getvalue() == b"\xe9\\U0001f600\n"


def test_a_command_runs_with_a_closed_standard_output(called, monkeypatch):
    monkeypatch.setattr(sys, "stdout", None)
    assert called("--version").returncode == 0
    sys.stdout.close()


def test_command_line_options_override_environment_variables(called: Called, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTMFT_DATA_DIR", "/from/environment")
    monkeypatch.setenv("RAFTMFT_ADMIN", "http://127.0.0.1:2")
    for words, where in (
        ((), "/from/environment"),
        (("--admin", "http://127.0.0.1:1"), "127.0.0.1:1"),
        (("--data-dir", "/typed"), "/typed"),
    ):
        done = called("user", "list", *words)
        assert done.returncode == 5 and where in one_line(done)
    done = called("user", "list", "--data-dir", "/typed", "--admin", "http://127.0.0.1:1")
    assert done.returncode == 2 and "not both" in one_line(done)


# --- headings, help and suggestions ----------------------------------------------------------------------------------
def test_help_lists_each_command_once_under_its_heading(called: Called) -> None:
    sections = dict(re.findall(r"^(\w[\w ]*):\n((?:  .*\n)+)", called("--help").stdout, re.MULTILINE))
    del sections["Options"]
    listed = {heading: re.findall(r"^  (\S+)", rows, re.MULTILINE) for heading, rows in sections.items()}
    assert listed == {heading: list(commands) for heading, commands in HEADINGS.items()}
    assert sum(map(len, listed.values())) == len(COMMANDS)


def test_summaries_are_the_first_line_of_the_help_and_are_not_cut_off(called: Called) -> None:
    for name, (_, _, summary) in COMMANDS.items():
        assert summary == str(ALL[name,].help).splitlines()[0]
    for words in ALL.keys() - LEAVES.keys():
        assert not re.findall(r"(?m)^  [a-z].*\.\.\.$", called(*words, "--help").stdout), words


@pytest.mark.parametrize("words", [("--help",), ("help",), ("usr",)], ids=ids)
def test_listing_and_suggesting_import_no_command(
    words: tuple[str, ...], called: Called, monkeypatch: pytest.MonkeyPatch
) -> None:
    modules = {module for module, _, _ in COMMANDS.values()} - {"raftmft.cli.help"}
    for module in modules:
        monkeypatch.setitem(sys.modules, module, None)  # importing it raises ImportError
    done = called(*words)
    assert "user" in done.stdout + done.stderr


def test_the_help_command_prints_the_same_as_the_help_option(called: Called) -> None:
    for words in ALL:
        done = called("help", *words)
        assert (done.returncode, done.stdout) == (0, called(*words, "--help").stdout), words


def test_help_for_a_subcommand_of_a_plain_command_is_a_usage_error(called: Called) -> None:
    done = called("help", "status", "all")
    assert done.returncode == 2 and "raftmft status has no subcommands" in one_line(done)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("stauts", "status"),
        ("USER", "user"),
        ("dir", "directory"),
        ("user new", "user add"),
        ("user lsit", "user list"),
        ("event delete", "event drop"),
        ("sessions delete", "sessions kill"),
        ("user key drop", "user key remove"),
        ("delete user oidc", "user remove"),
        ("show restore", "restore"),
    ],
)
def test_an_unknown_command_gets_the_nearest_one(typed: str, meant: str, called: Called) -> None:
    for done in (called(*typed.split()), called("help", *typed.split())):
        assert done.returncode == 2 and f"Did you mean 'raftmft {meant}'?" in one_line(done)


@pytest.mark.parametrize("typed", ["frobnicate", "task delete", "systemd get", "sessions create", "member set-"])
def test_nothing_is_suggested_if_the_group_has_nothing_close(typed: str, called: Called) -> None:
    done = called(*typed.split())
    assert done.returncode == 2 and "No such command" in one_line(done) and "Did you mean" not in done.stderr


def test_every_group_suggests_its_own_commands(called: Called) -> None:
    for words in filter(None, ALL):
        done = called(*words[:-1], words[-1] + "x")
        assert f"Did you mean 'raftmft {ids(words)}'?" in one_line(done), words


@pytest.mark.parametrize("words", LEAVES, ids=ids)
def test_long_help_groups_its_options_and_omits_none(words: tuple[str, ...], called: Called) -> None:
    sections = dict(re.findall(r"(?m)^(\w.*):\n((?:  .*\n)+)", called(*words, "--help").stdout))
    listed = {heading: re.findall(r"(?m)^  (-[\w-]+)", rows) for heading, rows in sections.items()}
    options = [param for param in LEAVES[words].params if isinstance(param, click.Option) and not param.hidden]
    assert sum(map(len, listed.values())) == len(options) + 1, "each option and --help are listed once"
    assert next(iter(listed)) == "Options" and "--admin" not in listed["Options"]
    assert len(set(listed["Options"]) - {"-h", "--help", "-o"}) <= 12, "give the command `headings`; see GroupedCommand"


# --- guesses ---------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("cluster status", "status"),
        ("cluster members ls", "member list"),
        ("node list", "member list"),
        ("users keys delete", "user key remove"),
        ("session list", "sessions list"),
        ("directories create", "directory add"),
        ("token add", "token create"),
        ("admin oidc update", "admin oidc set"),
        ("member show", "member list"),
        ("mail list", "mail show"),
        ("get nodes", "member list"),
        ("rule disable", "rule set"),
        ("job kill", "job cancel"),
    ],
)
def test_a_guess_and_its_help_lead_to_the_real_command(typed: str, meant: str, called: Called) -> None:
    expected = called(*meant.split(), "--help").stdout
    assert called(*typed.split(), "--help").stdout == called("help", *typed.split()).stdout == expected != ""


@pytest.mark.parametrize(
    ("typed", "sent"),
    [
        ("rule disable orders", "rule set orders --disabled"),
        ("expect enable daily", "expect set daily --enabled"),
        ("config show", "config list"),
        ("config show replicas", "config get replicas"),
        ("describe user ls", "user show ls"),
    ],
)
def test_a_guess_sends_the_request_of_the_real_command(
    typed: str, sent: str, called: Called, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_: Client, *request: object, **query: object) -> None:
        raise RaftmftError(f"request {request} {query}")

    monkeypatch.setattr(Client, "call", refuse)
    guessed, real = (one_line(called(*line.split(), "--data-dir", "/nowhere")) for line in (typed, sent))
    assert guessed == real and "request" in real


def test_a_guess_with_a_hint_runs_nothing_and_names_the_right_commands(called: Called) -> None:
    synonyms = {"node create": HINTS["member add"], "backups delete": HINTS["backup remove"]}
    for guess, hint in (HINTS | synonyms).items():
        for done in (called(*guess.split(), "x", "--data-dir", "/nowhere"), called("help", *guess.split())):
            assert done.returncode == 2 and hint in one_line(done), guess


def test_pausing_a_rule_does_not_disable_it_because_its_events_would_be_lost(called: Called) -> None:
    done = called("rule", "pause", "orders", "--data-dir", "/nowhere")
    assert done.returncode == 2 and "raftmft connection pause" in one_line(done)


def test_aliases_and_hints_name_only_commands_and_options_that_exist() -> None:
    named = [line for hint in HINTS.values() for line in re.findall(r"'raftmft ([^']+)'", hint)]
    replaced = [" ".join(rewritten(click.Context(cli), guess.split())) for guess in ALIASES]
    for line in [*named, *replaced]:
        command = ALL[tuple(word for word in line.split() if word[0].islower())]
        assert set(re.findall(r"--[\w-]+", line)) <= {
            name for p in command.params for name in p.opts + p.secondary_opts
        }


def test_no_guess_hides_a_command_or_an_argument() -> None:
    assert not ALIASES.keys() & HINTS.keys()
    for guess in [*ALIASES, *HINTS]:
        words = tuple(guess.split())
        assert words not in ALL
        assert words[:-1] not in LEAVES or not any(isinstance(p, click.Argument) for p in LEAVES[words[:-1]].params)
