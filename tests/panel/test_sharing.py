"""Groups, shared folders, LDAP directories and documents in the panel, and the pages that a manager sees."""

import json
import re
import socket
from pathlib import Path
from urllib.parse import quote, urlsplit

import paramiko
import pytest
from playwright.sync_api import expect

from raftmft.core.audit.transfer_csv import CSV_HEADER
from raftmft.core.options import ALWAYS_KEY
from tests.support.browser.accessibility import faults
from tests.support.browser.inputs import hits
from tests.support.browser.people import Person
from tests.support.browser.steps import (
    FAST_STATUS,
    ONE_NODE,
    SHARED_TAB,
    begin,
    do,
    enter,
    menu_pages,
    other_ways_to_add,
    row,
    visit,
)
from tests.support.cluster.harness import wait_for


def apply(ann, **document):
    answer = ann.ask("POST", "/api/v1/apply", {"document": document})
    assert answer.status == 200, answer.body


def interrupt_uploads(cluster, sizes):
    """Writes so many bytes to each path as the user demo, and drops the connection."""
    key = paramiko.PKey.from_path(cluster.about["users"][0]["key"])
    with paramiko.Transport(cluster.node("n1")["sftp"]) as ssh:
        ssh.connect(username="demo", pkey=key)
        sftp = ssh.open_sftp_client()
        files = {path: sftp.open(path, "w", bufsize=0) for path in sizes}  # kept, since collecting one closes it
        for path, size in sizes.items():
            files[path].write(bytes(size))


def check_that_partials_are_shown(page, cluster, ann):
    """The folder inbox has only may.csv, and demo sees it at /in."""

    def text(*words):
        return " ".join(cluster.run(*words).stdout.decode().split())

    interrupt_uploads(cluster, {"/in/big.iso": 2048, "/own.iso": 1024})
    wait_for(
        "both partials",
        lambda: (
            ann.ask("GET", "/api/v1/status").json["partial_bytes"] == 3072
            and not ann.ask("GET", "/api/v1/uploads").json["uploads"]
        ),
    )
    cluster.settle()
    folder = ann.ask("GET", "/api/v1/folders/inbox").json
    assert (folder["partial_bytes"], folder["used_bytes"]) == (2048, 2048 + Path(__file__).stat().st_size)
    assert b"\nraftmft_partial_bytes 3072.0\n" in ann.ask("GET", "/metrics").body
    assert "3.0 KiB in partial uploads" in text("status")
    assert "(2.0 KiB partial)" in text("folder", "show", "inbox")
    assert "(1.0 KiB partial)" in text("user", "list")
    assert re.search(r"may\.csv .* partial 2048 demo \S+ /:inbox/big\.iso$", text("file", "list", "/:inbox"))
    assert [one["name"] for one in json.loads(text("file", "list", "/:inbox", "-o", "json"))] == ["may.csv"]
    (own,) = json.loads(text("file", "list", "/demo", "--partials", "-o", "json"))
    assert (own["user"], own["path"], own["partial_bytes"], own["uploading"]) == ("demo", "/demo/own.iso", 1024, False)

    for place, kib in (("folders", 2), ("folder?name=inbox", 2), ("users", 1), ("user?name=demo", 1), ("files", 1)):
        visit(page, place)
        expect(page.get_by_role("main")).to_contain_text(f"({kib} KiB partial)")
    visit(page, "files?path=/:inbox")
    expect(row(page, "/:inbox/big.iso")).to_contain_text(re.compile(r"demo2\sKiB"))
    row(page, "/:inbox/big.iso").get_by_role("button", name="Discard").click()
    page.get_by_role("dialog").get_by_role("button", name="Discard").click()
    expect(row(page, "/:inbox/big.iso")).to_have_count(0)


@SHARED_TAB
def test_a_folder_is_shared_with_a_group_and_the_access_is_revoked(page, cluster, ann):
    team = "<img src=x> & #1"
    visit(page, "groups")
    do(page, "Add group", {"Name": team, "Upload rate": "50 MiB"})
    page.get_by_role("link", name=team).click()
    do(page, f"Add users: {team}", {"Users": "demo\n"})
    visit(page, "folders")
    do(page, "Add folder", {"Name": "inbox"})
    page.get_by_role("link", name="inbox").click()
    do(page, "Grant to group: inbox", {"Group": team, "Rights": "drop-box", "Mount path": "/in"})
    do(page, "Grant to group: inbox", {"Group": team, "Rights": "none", "Path in folder": "closed"})
    do(page, f"Revoke: inbox/closed at /in for group {team}")
    expect(row(page, team)).to_have_text([re.compile("drop-box")])
    cluster.sftp("n1", f"put {__file__} /in/may.csv\n")
    for name in ("Files", "may.csv", "Audit log"):
        page.get_by_role("main").get_by_role("link", name=name, exact=True).first.click()
    expect(row(page, "upload").first).to_contain_text("may.csv")
    check_that_partials_are_shown(page, cluster, ann)

    visit(page, "user?name=demo")
    page.get_by_label("Check a path").fill("/in/x")
    page.keyboard.press("Enter")
    expect(row(page, team)).to_have_text([re.compile("/in/xinboxwrite, mkdir"), re.compile(r"50\sMiB/s")])
    visit(page, f"group?name={quote(team)}")
    do(page, "Remove from group: demo")
    assert ann.ask("GET", "/api/v1/users/demo").json["groups"] == []
    do(page, f"Remove group: {team}", {f"Type {team} to confirm": team})
    visit(page, "folder?name=inbox")
    dialog = begin(page, "Remove folder: inbox", {"Type inbox to confirm": "inbox"})
    dialog.locator(".primary").click()
    expect(dialog.get_by_role("alert")).to_be_visible()
    dialog.get_by_label("Also remove its files").check()
    dialog.locator(".primary").click()
    expect(page.locator("h1")).to_have_text("Shared folders")
    assert ann.ask("GET", "/api/v1/folders/inbox").status == 404


@SHARED_TAB
def test_a_change_sends_only_what_was_changed_or_emptied(page, ann):
    apply(
        ann,
        users={
            "edited": {
                "quota_bytes": 1537,
                "names": "*.csv",
                "max_files": 7,
                "read_only": True,
                "expires": "2099-01-01T23:59:59Z",
            }
        },
    )
    visit(page, "user?name=edited")
    dialog = begin(page, "Edit: edited", {"Read-only": False, "File name patterns": "", "File limit": ""})
    expect(dialog.get_by_label("Expires")).to_have_value("2099-01-02T05:29")
    expect(dialog.locator("code")).to_have_text("raftmft user set edited --read-write --max-files 0 --names none")
    with page.expect_response(lambda response: response.request.method == "PATCH") as sent:
        dialog.locator(".primary").click()
    assert sent.value.ok and sent.value.request.post_data_json == {"read_only": False, "names": "", "max_files": 0}


@SHARED_TAB
def test_a_document_is_applied_only_as_it_was_previewed(page, cluster, ann):
    visit(page, "documents")
    dialog = begin(page, "Apply configuration", {"Document": "groups: ["})
    dialog.get_by_role("button", name="Preview changes").click()
    expect(dialog.get_by_role("alert")).to_contain_text("the document, line")
    for name in ("tried", "applied"):
        dialog.get_by_label("Document", exact=True).fill(f"groups:\n  {name}: {{max_sessions: 3}}")
        expect(dialog.locator(".primary")).to_have_text("Preview changes")
        dialog.locator(".primary").click()
        expect(dialog.get_by_label("Changes")).to_contain_text(name)
        assert ann.ask("GET", f"/api/v1/groups/{name}").status == 404
    assert not faults(page)
    dialog.get_by_role("button", name="Apply configuration").click()
    expect(dialog).to_contain_text("The configuration has been applied.")
    page.keyboard.press("Escape")
    with page.expect_download() as download:
        page.get_by_role("link", name="Export as JSON").click()
    assert json.loads(Path(download.value.path()).read_bytes())["groups"]["applied"] == {"max_sessions": 3}
    with page.expect_download() as download:
        page.get_by_role("link", name="Export configuration").click()
    exported = Path(download.value.path()).read_text()
    assert exported == cluster.run("export").stdout.decode()
    dialog = begin(page, "Apply configuration")
    dialog.locator("[type=file]").set_input_files(
        {
            "name": "cluster.yaml",
            "mimeType": "text/plain",
            "buffer": (exported.replace("max_sessions: 3", "max_sessions: 4").encode("utf-16")),
        }
    )
    expect(dialog).to_contain_text("Loaded cluster.yaml")
    dialog.locator(".primary").click()
    expect(dialog.get_by_label("Changes")).to_have_text("change group applied: max_sessions from 3 to 4")
    page.keyboard.press("Escape")

    dialog = begin(
        page, "Apply configuration", {"Document": '{"groups": {}}', "Remove items that are not listed": True}
    )
    dialog.locator(".primary").click()
    expect(dialog.get_by_role("button", name="Apply configuration")).to_be_disabled()
    expect(dialog.get_by_label("Changes")).to_contain_text("remove group applied")


@SHARED_TAB
def test_a_directory_is_added_changed_and_tested(page, ann):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"ldaps://127.0.0.1:{closed.getsockname()[1]}"
        visit(page, "directories")
        apply(ann, groups={"staff": {}}, folders={"forms": {}})
        do(
            page,
            "Add directory",
            {
                "Name": "corp",
                "Servers": url,
                "Search base": "dc=example",
                "Bind DN": "cn=reader,dc=example",
                "Bind password": "sesame",
            },
        )
        page.get_by_role("link", name="corp").click()
        dialog = begin(page, "Edit: corp", {"Note": "unfolds the advanced settings"})
        expect(dialog.get_by_label("Bind password")).to_have_accessible_description(re.compile("A value is stored"))
        dialog.get_by_role("button", name="Add mapping").click()
        enter(dialog, "Group", "staff")
        enter(dialog, "LDAP group (DN)", "cn=staff,dc=example")
        for number, (setting, label, value) in enumerate(
            [("max_files", "File limit", "5"), ("groups", "Groups", "staff")], 1
        ):
            dialog.get_by_role("button", name="Add setting").click()
            setting_row = dialog.get_by_role("group", name=f"Account template, row {number}")
            enter(setting_row, "Setting", setting)
            enter(setting_row, label, value)
        dialog.get_by_role("button", name="Add setting").click()
        for label, value in (("Setting", "grants"), ("Folder", "forms"), ("Rights", "pick-up")):
            enter(dialog.get_by_role("group", name="Account template, row 3"), label, value)
        assert not faults(page)
        dialog.locator(".primary").click()
        expect(dialog).to_have_count(0)
        expect(page.get_by_label("Account template", exact=True)).to_contain_text("max_files=5")
        begin(page, "Edit: corp", {"Note": "", "File limit": "6"}).locator(".primary").click()
        expect(dialog).to_have_count(0)
        expect(page.get_by_label("Account template", exact=True)).to_have_text(
            'grants=[{"at": "/forms", "folder": "forms", "path": "/", "rights": "pick-up"}] groups=["staff"] '
            "max_files=6"
        )
        assert ann.ask("GET", "/api/v1/directories/corp").json["group_map"] == ["staff=cn=staff,dc=example"]
        assert ann.ask("GET", "/api/v1/directories/corp").json["has_bind_password"] and not faults(page)
        assert ann.ask("GET", "/api/v1/directories/corp").json["require_group"]
        dialog = begin(page, "Edit: corp", {"Note": "", "Bind users again": "typo"})
        dialog.locator(".primary").click()
        expect(dialog).to_contain_text("has no user typo")
        enter(dialog, "Bind users again", "*")
        dialog.locator(".primary").click()
        expect(dialog).to_have_count(0)
        begin(page, "Test: corp").locator(".primary").click()
        expect(page.get_by_label("Result")).to_contain_text(re.compile(f"{url}: (?!ok)"))


@ONE_NODE
def test_failed_attempts_are_listed_beside_the_bans(page, cluster, ann):
    assert ann.ask("PUT", f"/api/v1/config/{ALWAYS_KEY}", {"value": "192.0.2.1"}).status == 200
    cluster.settle()
    with paramiko.Transport(cluster.node("n1")["sftp"]) as ssh, pytest.raises(paramiko.AuthenticationException):
        ssh.connect(username="<b>guess", password="wrong")
    wait_for("its count", lambda: b"guess" in ann.ask("GET", "/api/v1/attempts").body)
    visit(page, "bans")
    row(page, "<b>guess").get_by_role("button").click()
    expect(page.get_by_label("Address or network")).to_have_value(re.compile("^127.0.0.1"))


@ONE_NODE
def test_a_manager_sees_only_its_own_users_and_permitted_pages(stranger, cluster, ann):
    page = stranger
    meg = Person(cluster).enrolled("manager")
    answers = []
    apply(ann, groups={"hers": {"managers": [meg.name]}, "not-hers": {}})
    page.on("response", lambda response: answers.append((urlsplit(response.url).path, response.status)))
    meg.sit_down(page)
    page.goto("/#/audit")
    expect(page.locator("h1")).to_have_text("Overview")
    assert menu_pages(page) == [
        "overview",
        "transfers",
        "reports",
        "users",
        "onboard",
        "groups",
        "refusals",
        "sessions",
        "links",
        "expiring",
    ]
    expect(hits(page, "hers").and_(page.locator("[data-found=group]"))).to_have_count(1)
    expect(hits(page, "panel.idle_s")).to_have_text([re.compile("Search all transfers")])
    visit(page, "users")
    do(other_ways_to_add(page), "Add user", {"Name": "supplier", "Quota": "1 GiB"})
    expect(row(page, "")).to_have_text([re.compile("supplier.*hers")])
    visit(page, "user?name=supplier")
    expect(page.get_by_role("main").get_by_role("link")).to_have_text(
        ["Users", "hers", "Connection sheet", "Sessions", "24 hours", "30 days", "12 months", "All transfers"]
    )
    visit(page, "group?name=hers")
    expect(page.get_by_role("main").get_by_role("button")).to_have_text(["Refresh"])
    visit(page, "groups")
    expect(row(page, "")).to_have_count(1)
    visit(page, "sessions")
    visit(page, "onboard?kind=program")
    step = page.locator(".step:not([hidden])")
    for title, fields in (
        ("Account", {"Name": "carrier"}),
        ("Login", {"Password": "sesame"}),
        ("Access", {}),
        ("Limits", {}),
        ("Review", {}),
    ):
        expect(step.locator("h2")).to_have_text(title)
        for label, value in fields.items():
            enter(step, label, value)
        if title == "Access":
            step.get_by_label("Groups").click()
            expect(step.get_by_role("option")).to_have_text(["hers"])
            step.get_by_role("option").click()
        step.locator(".primary").click()
    expect(page.get_by_role("group", name="Connection sheet")).to_contain_text("carrier@")
    for path in ("events", "audit.csv", "audit.jsonl", "backup", "export.json", "export.yaml"):
        assert meg.ask("GET", f"/panel/{path}").status == 403
    cluster.sftp("n1", f"put {__file__} not-hers.txt\n")
    assert b"not-hers.txt" in ann.ask("GET", "/panel/transfers.csv").body
    assert meg.ask("GET", "/panel/transfers.csv").body.decode() == CSV_HEADER
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_label("One-time code")).to_be_visible()
    assert not [path for path, status in answers if status >= 400]
    assert meg.sign_in().status == 200


@pytest.mark.timings(FAST_STATUS)
@ONE_NODE
def test_the_status_stream_ends_when_a_viewer_becomes_a_manager(stranger, cluster):
    page = stranger
    person = Person(cluster).enrolled("viewer")
    person.sit_down(page)
    visit(page, "users")
    expect(page.locator("#verdict")).not_to_be_empty()
    expect(page.get_by_text("Other ways to add")).to_have_count(0)
    with person.asking("GET", "/panel/events") as events:
        cluster.run("admin", "set-role", person.name, "manager")
        assert not any(b'"role":"manager"' in line for line in events)
    expect(page.get_by_text("Other ways to add")).to_be_visible()
    expect(page.locator("#verdict")).to_be_empty()


@ONE_NODE
def test_the_users_page_has_one_primary_action_and_shows_where_each_partner_works(page, cluster, tmp_path):
    (order := tmp_path / "order.csv").write_bytes(bytes(2048))
    cluster.run("folder", "add", "edi")
    cluster.run("user", "add", "acme", "--key", str(cluster.folder / "demo.key.pub"))
    cluster.run("folder", "grant", "edi", "--user", "acme", "--at", "/", "--rights", "all")
    for user in ("acme", "demo"):
        cluster.sftp("n1", f"put {order}\n", user=user)
    visit(page, "users")
    cells = "td.own_folders, td.home_usage"
    expect(row(page, "acme").locator(cells)).to_have_text(["edi", "no home"])
    expect(row(page, "demo").locator(cells)).to_have_text(["none", "1 file, 2 KiB"])
    acme, demo = (" ".join(line.split()) for line in cluster.run("user", "list").stdout.decode().splitlines()[1:])
    assert " none edi " in acme and " 1 file, 2.0 KiB of unlimited - " in demo

    offered = page.locator(".page-actions").locator("a, button, summary").filter(visible=True)
    expect(offered).to_have_text(["Onboard a partner", "Other ways to add"])
    other_ways_to_add(page).keyboard.press("Escape")
    expect(offered).to_have_count(2)
    other_ways_to_add(page).get_by_role("heading", name="Users").click()
    expect(offered).to_have_count(2)
    begin(other_ways_to_add(page), "Add user").get_by_role("button", name="Cancel").click()
    expect(offered.last).to_be_focused()
    assert not faults(other_ways_to_add(page))
    page.get_by_role("link", name="Invite a person").click()
    expect(page.get_by_label("Full name")).to_be_visible()
