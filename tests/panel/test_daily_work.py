"""Actions in the panel take effect in the cluster, and are audited under the administrator's name."""

import json
import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
import trustme
from playwright.sync_api import expect

from raftmft.features.rules.model import Rule
from tests.support.browser.people import PASSWORD, Person, invite
from tests.support.browser.pictures import picture_busy_cluster, picture_user
from tests.support.browser.steps import (
    FAST_STATUS,
    MAKES_PICTURES,
    ONE_NODE,
    SHARED_TAB,
    begin,
    client,
    do,
    other_ways_to_add,
    row,
    tab_to,
    visit,
)
from tests.support.cluster.harness import wait_for
from tests.support.command_line import LEAVES
from tests.support.core.machine_world import key_line
from tests.support.one_time_codes import code


def told(cluster, *words):
    return json.loads(cluster.run(*words, "-o", "json").stdout)


def deeds(cluster, name="ann"):
    return [record["target"] for record in cluster.audit("--user", f"admin:{name}", "--kind", "admin")]


@ONE_NODE
@pytest.mark.timings(FAST_STATUS)
def test_an_administrator_accepts_an_invitation_and_signs_in_again_by_keyboard(stranger, cluster):
    page = stranger
    page.goto(invite(cluster, "zoë", "operator"))
    seed = page.locator("#seed").inner_text()
    page.get_by_label("Password", exact=True).fill(PASSWORD)
    page.get_by_label("Confirm password").fill(PASSWORD)
    page.get_by_label("One-time code").fill(code(seed))
    page.get_by_role("button", name="Sign in").click()
    expect(page.get_by_role("heading", name="The cluster is healthy")).to_be_visible()
    assert "token" not in page.url and page.evaluate("document.cookie") == ""
    visit(page, "options")
    expect(page.get_by_role("link", name="Administrators")).to_have_count(0)
    visit(page, "overview")

    page.get_by_role("button", name="Sign out").click()
    page.get_by_label("Name", exact=True).focus()
    for text, key in (("zoë", "Tab"), (PASSWORD, "Tab"), (code(seed, 1), "Enter")):
        page.keyboard.insert_text(text)
        page.keyboard.press(key)
    expect(page.get_by_role("heading", name="Overview", exact=True)).to_be_focused()
    to_cluster = page.get_by_role("link", name="Show the cluster")
    expect(to_cluster).to_be_visible()
    tab_to(page, to_cluster)
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="Cluster", exact=True)).to_be_focused()
    drain = page.get_by_role("button", name="Drain: n1")
    expect(drain).to_be_visible()
    tab_to(page, drain)
    page.keyboard.press("Enter")
    expect(page.get_by_role("dialog", name="Drain: n1")).to_be_visible()
    page.keyboard.press("Escape")
    expect(drain).to_be_focused()
    assert deeds(cluster, "zoë") == ["sign-in by invitation", "sign-out", "sign-in by password+totp"]

    cluster.run("admin", "disable", "zoë")
    expect(page.get_by_text("You have been signed out.")).to_be_visible()


@pytest.mark.timings(FAST_STATUS)
def test_the_panel_shows_files_copies_uploads_and_charts_and_drains_a_member(page, cluster, ann, tmp_path):
    (tmp_path / "may.csv").write_bytes(os.urandom(2_500_000))
    with open(tmp_path / "big.iso", "wb") as file:
        file.truncate(1 << 30)
    folders = "".join(f"mkdir reports/{number:02d}\n" for number in range(55))
    cluster.sftp("n2", f"mkdir reports\n{folders}put {tmp_path}/may.csv reports/\n")
    cluster.settle()
    shown = told(cluster, "file", "show", "/demo/reports/may.csv")
    assert shown["health"] == "ok"
    assert [one["name"] for one in told(cluster, "file", "list", "/demo/reports")][-2:] == ["54", "may.csv"]
    with client(cluster, "-l", "8000", batch=f"put {tmp_path}/big.iso\n"):
        visit(page, "files")
        for name in ("demo", "reports", "Next page", "may.csv"):
            page.get_by_role("link", name=name, exact=True).click()
        expect(page.get_by_text(shown["digest"])).to_be_visible()
        expect(page.locator("td.holders")).to_have_text(["n1, n2, n3"] * 3)
        page.get_by_role("main").get_by_role("link", name="Audit log").click()
        expect(row(page, "")).to_have_text([re.compile(f"{kind}.*/reports/may.csv") for kind in ("upload", "open")])
        wait_for(
            "a checkpoint", lambda: any(one["saved_bytes"] for one in told(cluster, "file", "list", "--uploading"))
        )
        visit(page, "uploads")
        expect(row(page, "/big.iso")).to_contain_text("iB")
        visit(page, "cluster")
        chart = page.get_by_role("figure", name="Uploads")
        expect(chart).to_contain_text("iB/s")
        expect(chart).not_to_contain_text("–")
    if MAKES_PICTURES:
        picture_busy_cluster(page, cluster, ann)
        picture_user(page, ann)

    visit(page, "cluster")
    do(page, "Drain: n2")
    expect(page.get_by_text("n2 is drained and accepts no new sessions")).to_be_visible()
    assert [member["mode"] for member in told(cluster, "member", "list")] == ["active", "draining", "active"]
    do(page, "Undrain: n2")
    expect(row(page, "n2")).to_contain_text("active")


@SHARED_TAB
def test_a_user_is_added_logs_in_and_is_disconnected_and_removed(page, cluster):
    key = subprocess.check_output(["ssh-keygen", "-yf", cluster.about["users"][0]["key"]], text=True)
    visit(page, "users")
    dialog = begin(
        other_ways_to_add(page), "Add user", {"Name": "acme", "Public keys": key, "Password": "sesame", "Quota": "lots"}
    )
    dialog.locator(".primary").click()
    expect(dialog.get_by_role("alert")).to_contain_text("is not a size")
    dialog.get_by_label("Quota").fill("1,5 GiB")
    expect(dialog.locator("code")).to_have_text("raftmft user add acme --key FILE --password-stdin --quota '1,5 GiB'")
    dialog.locator(".primary").click()
    expect(row(page, "acme")).to_contain_text("1.5 GiB")
    assert cluster.sftp_with_password("n1", "mkdir in\n", "sesame", "acme").returncode == 0
    wait_for("its end", lambda: not told(cluster, "sessions", "list", "--user", "acme"))

    with client(cluster, user="acme") as session:
        (found,) = wait_for("the session", lambda: told(cluster, "sessions", "list", "--user", "acme"))
        visit(page, "sessions")
        page.get_by_label("User, address or member").fill("ACM")
        page.keyboard.press("Enter")
        expect(row(page, "")).to_have_text([re.compile(r"acme.*\+05:30")])
        do(page, f"Disconnect: acme ({found['id']})")
        expect(page.get_by_text("No matches")).to_be_visible()
        expect(page.get_by_label("User, address or member")).to_have_value("ACM")
        page.go_back()
        expect(page.get_by_label("User, address or member")).to_have_value("")
        session.communicate(b"mkdir late\n", timeout=60)
        assert session.returncode

    visit(page, "user?name=acme")
    dialog = begin(page, "Remove user: acme", {"Type acme to confirm": "acm"})
    expect(dialog).to_contain_text("go to the trash")
    expect(dialog.locator(".primary")).to_be_disabled()
    page.keyboard.press("Escape")
    do(page, "Remove user: acme", {"Type acme to confirm": "acme"})
    assert cluster.sftp("n1", "ls\n", user="acme", check=False).returncode
    assert {"user add acme", "user remove acme"} <= set(deeds(cluster))


@SHARED_TAB
def test_the_host_is_checked(page):
    visit(page, "cluster")
    found = do(page, "Run diagnostics")
    assert "checks passed" in found or " \N{EN DASH} " in found  # advice, where the machine is slow


@SHARED_TAB
def test_downloaded_backups_and_audit_logs_pass_cli_verification(page, cluster):
    for place, link, check in (
        ("backups", "Download backup", ("backup", "verify")),
        ("audit", "Full log", ("audit", "verify", "--file")),
    ):
        visit(page, place)
        with page.expect_download() as download:
            page.get_by_role("link", name=link).click()
        assert told(cluster, *check, str(download.value.path()))["ok"]
    assert '"user":"admin:ann","path":null,"target":"backup create"' in Path(download.value.path()).read_text()
    assert "is intact" in do(page, "Verify log")


@SHARED_TAB
def test_the_panel_manages_cas_keys_bans_tokens_and_administrators(page, cluster):
    visit(page, "authorities")
    do(page, "Add CA", {"Name": "ca", "Public key": key_line(7)})
    do(page, "Revoke: ca", {"Serial number": str(2**64 - 3), "Type ca to confirm": "ca"})
    assert told(cluster, "user-ca", "list")[0]["revoked"] == [f"serial {2**64 - 3}"]
    cluster.run("user", "add", "a #1?", "--quota", "5")
    visit(page, "user?name=a+%231%3F")
    do(page, "Add key: a #1?", {"Public key": key_line(8), "Expires": "2099-01-01T05:30"})
    do(page, "Edit: a #1?", {"Read-only": True})
    user = told(cluster, "user", "show", "a #1?")
    assert (user["read_only"], user["quota_bytes"], user["keys"][0]["expires"]) == (True, 5, "2099-01-01T00:00:00.000Z")
    do(page, f"Remove key: {user['keys'][0]['fingerprint']}")
    expect(page.get_by_text("No public keys")).to_be_visible()
    api_key = do(page, "Create API key: a #1?", {"Name of the key": "<b>job"})
    assert api_key.startswith(f"raftmft-key-{told(cluster, 'user', 'api-key', 'list', 'a #1?')[0]['id']}-")
    do(page, "Revoke API key: <b>job")
    expect(page.get_by_text("No API keys")).to_be_visible()
    visit(page, "bans")
    do(page, "Ban address", {"Address or network": "192.0.2.0/24", "Valid for": "7 days"})
    assert told(cluster, "ban", "list")[0]["until"]
    do(page, "Unban: 192.0.2.0/24")
    visit(page, "options")
    page.get_by_role("link", name="0 certificates").click()
    do(page, "Add CA", {"CA certificate": trustme.CA().cert_pem.bytes().decode()})
    (authority,) = told(cluster, "ftp", "client-ca", "list")
    preview = told(cluster, "ftp", "client-ca", "remove", authority["fingerprint"], "--dry-run")
    assert "the last CA" in preview["lines"][-1]
    name = cluster.status()["cluster"]
    do(page, f"Remove: {authority['subject']}", {f"Type {name} to confirm": name})
    assert told(cluster, "ftp", "client-ca", "list") == []
    do(page, "Accept certificate", {"User": "demo", "Certificate or its id": f"SHA256:{'1' * 64}@2099-01-01T00:00:00Z"})
    assert told(cluster, "ftp", "client-cert", "list")[0]["state"] == "inactive", "no CA is listed"
    do(page, "Remove: demo SHA256:11111111")
    assert told(cluster, "ftp", "client-cert", "list") == []
    visit(page, "certificates")
    do(page, "Rotate CA", {"Overlap period": "7d", f"Type {name} to confirm": name})
    expect(row(page, "previous")).to_be_visible()
    with page.expect_download() as saved:
        page.get_by_role("button", name="Download bundle for the admin port").click()
    assert saved.value.path().read_bytes() == cluster.run("ca", "show").stdout
    do(page, "End overlap", {f"Type {name} to confirm": name})
    assert told(cluster, "ca", "status")["overlap_ends"] is None
    visit(page, "tokens")
    token = do(page, "Create token", {"Name": "script", "Role": "operator"})
    assert Person(cluster).ask("DELETE", "/api/v1/user-cas/ca", authorization=f"Bearer {token}").status == 200
    visit(page, "admins")
    do(page, "Add administrator", {"Name": "bob"})
    assert Person(cluster).accept(do(page, "Invite: bob")).status == 200
    visit(page, "health")
    assert "with missing copies" in do(page, "Check all files")
    visit(page, "backups")
    assert do(page, "Recover cluster", {"Type dev to confirm": "dev"}).endswith("--i-accept-data-loss dev")


@SHARED_TAB
def test_every_change_of_the_api_is_an_action_with_its_role_its_fields_and_a_real_command(page, ann):
    visit(page, "cluster")
    actions = page.evaluate("""async () => {
      const { "actions.js": { ACTIONS, commandOf }, "texts.js": { T } } = (await import("/static/bundle.js")).$modules;
      const values = (action) => Object.fromEntries(action.fields.map(({ name, type }) =>
        [name, type === "datetime-local" ? "2099-01-01T00:00" : "it's $(x)"]));
      return Object.entries(ACTIONS).map(([name, action]) => ({
        route: action.route, role: action.role, command: commandOf(action, values(action)),
        sent: action.run ? [] : [...action.fields.filter((f) => !f.inRoute && !f.repeats)
          .map((f) => (f.sentAs ?? f.name).split(".")[0]), ...Object.keys({ ...action.body, ...action.trial }),
          ...action.sends ?? []],
        words: [T.actions[name]?.label, ...action.fields.map((field) => T.labels[field.name])] }));
    }""")

    def shape(route):
        return re.sub(r"{\w+}|\?.*|/api/v1", "", route.lower())

    api = {
        shape(f"{method} {path}"): about
        for path, methods in ann.ask("GET", "/api/v1/openapi.json").json["paths"].items()
        for method, about in methods.items()
    }
    sent = {"post /backups": set()}  # a download
    sent["post /members//fault"] = {"kind", "seconds"}  # a step of raftmft drill, which needs SFTP clients
    sent["post /zones//fault"] = {"seconds"}  # the same
    sent["post /temporary-users"] = {"purpose", "key"}  # the same
    sent["post /users//revoke"] = {"remove_password"}  # the default
    sent["post /members//end-idle-sessions"] = set()  # a step of raftmft pre-stop
    sent["post /keys/rewrap"] = set()  # follows a repair of the secret on the hosts
    sent |= {
        "post /file/import": {"path", "source", "dry_run"},
        "put /file/import/content": set(),  # for a local tree
        "post /file/import/compare": {"tree", "restore_deleted", "paths", "stamps"},
        "post /file/import/remove": {"tree", "dry_run", "paths", "stamps"},
        "put /file/import/entries": set(),
    }
    sent["post /trash/restore"] = {"files"}  # one page of raftmft file restore --all
    sent["post /rules//run"] = {"path", "dry_run", "resume"}  # one page of raftmft rule run
    sent["post /transfers/resend"] = {"deliveries", "run", "previewed", "connection", "force"}  # a page of a resend
    sent["post /user-import"] = {
        "findings",
        "dry_run",
        "sync",
        "source",
        "complete",
        "adopt",
        "restore_deleted",
        "overwrite",
    }  # the panel sends the file to /panel/import
    rule = {*Rule.fields(), "steps", "failure_steps", "secrets"}  # the editor sends all but those for commands
    sent |= {
        "post /rules": {*rule, "name"},
        "patch /rules/": {*rule, "version"},
        "post /rule-check": {*rule, "name", "new"} - {"actions", "on_failure", "secrets"},
        "post /action-test": {"step", "rule", "inspect"},
    }
    sent |= {
        "post /directories": {"require_group"},  # mappings imply it, and the form that edits a directory has it
        "post /file/restores//start": set(),
        "delete /file/restores/": set(),  # later steps, in backup-jobs.js
        "post /recreate/finish": {"kind", "name", "from", "enable", "snapshot", "complete"},
    }
    for action in actions:
        words = tuple(shlex.split(action["command"]))
        (leaf,) = [leaf for leaf in LEAVES if words[: len(leaf)] == leaf]
        command = LEAVES[leaf]
        _, left, _ = command.make_parser(command.context_class(command)).parse_args(list(words[len(leaf) :]))
        assert not left and all(action["words"]), action
        if action["route"] and " /panel/" not in action["route"]:  # those are not part of the API
            assert action["role"] in api[shape(action["route"])]["description"], action
            sent.setdefault(shape(action["route"]), set()).update(action["sent"])
    for route, about in api.items():
        if not route.startswith("get"):
            body = about.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
            assert sent[route] == set(body.get("properties", ())), route
