"""Who was sent what and who fetched it, as the owner, the CLI and the panel show it after a link has ended."""

from urllib.parse import urlsplit

from playwright.sync_api import expect

from tests.support.browser.accessibility import faults
from tests.support.browser.people import Person
from tests.support.browser.steps import ONE_NODE, visit
from tests.support.clients.https import Session
from tests.support.cluster.harness import wait_for
from tests.support.cluster.share_links import create, listed
from tests.support.mailbox import Mailbox

EVE = "eve@example.org"
JOE = "joe@accounts-payable.a-company-with-a-very-long-name.example.org"
LOGIN = ("clerk", "a long password 1")


@ONE_NODE
def test_the_record_names_the_recipient_and_no_later_user_inherits_it(cluster, page, ann):
    def add_clerk():
        cluster.run("user", "add", "clerk", "--group", "sales", "--password-stdin", input=LOGIN[1].encode())

    def transfers(query):
        return ann.ask("GET", f"/api/v1/transfers?{query}").json["transfers"]

    def steps(name):
        (upload,) = transfers(f"kind=upload&name={name}")
        timeline = ann.ask("GET", f"/api/v1/transfers/{upload['id']}").json["timeline"]
        return [step["text"] for step in timeline if step["step"] != "unmatched"]

    def managed():
        return [one["id"] for one in manager.ask("GET", "/api/v1/link-history").json["links"]]

    manager = Person(cluster, "desk").enrolled("manager")
    cluster.run("group", "add", "sales", "--manager", "desk", "--protocols", "all", "--links", "share,request")
    add_clerk()
    with (
        Mailbox() as mailbox,
        Session(cluster, "n1", auth=LOGIN) as owner,
        Session(cluster, "n1") as other,
        Session(cluster, "n1", auth=None) as visitor,
    ):
        mailbox.set_up(cluster)
        cluster.run("config", "set", "https.public_url", owner.url)
        draft = owner.post("/api/drafts", json={}).json()
        for target in (f"{draft['href']}/2027/offer.pdf", "/files/out/selected", "/files/out/omitted"):
            assert owner.put(f"{target}?parents", data=b"offer").ok
        sent = owner.post("/api/links", json={"draft": draft["id"], "recipients": [EVE, JOE]}).json()["id"]
        _, selection = create(owner, "/", names=["out"])
        _, narrow = create(owner, "/out", names=["selected"])
        url, request = create(owner, "/out", kind="request")
        create(other, "/")
        assert visitor.put(f"{url}/files/reply", data=b"yes", headers={"X-Uploader-Name": "Zoe by Post"}).ok
        assert visitor.get(f"{urlsplit(mailbox.next_to(EVE).url).path}/zip?dir=/").ok
        wait_for("the download", lambda: owner.get(f"/api/links/{sent}").json()["uses"])
        assert owner.delete(f"/api/links/{sent}/files").ok

        (ended,) = owner.get("/api/link-history").json()["links"]
        assert (ended["end_reason"], ended["names"]) == ("revoked", ["2027"])
        assert owner.get(f"/api/links/{sent}").json()["files"] == [{"path": "2027/offer.pdf", "size": 5}]
        assert other.get(f"/api/links/{sent}").status_code == 404
        assert managed() == [request, narrow, selection, sent]

        _, mailed, fetched, revoked, deleted = steps("offer.pdf")
        assert mailed == f"Sent by clerk to {EVE}, {JOE} through link {sent}" and f" by {EVE} " in fetched
        assert "revoked" in revoked and "Deleted" in deleted
        assert [len(steps(name)) for name in ("selected", "omitted")] == [3, 2]
        assert 'by a visitor ("Zoe by Post")' in steps("reply")[0]
        (download,) = transfers("visitor=EVE")
        assert (download["user"], download["visitor_email"]) == ("clerk", EVE)
        assert EVE in ann.ask("GET", f"/api/v1/transfers/{download['id']}/receipt").json["html"]
        day = download["time"][:10]
        assert f"{EVE}: 1 download" in cluster.run("transfer", "report", "--date", day).stdout.decode()

        cluster.run("user", "remove", "clerk", "--yes")
        add_clerk()
        assert owner.get("/api/link-history").json()["links"] == managed() == []
        assert owner.get(f"/api/links/{sent}").status_code == manager.ask("GET", f"/api/v1/links/{sent}").status == 404

    assert EVE not in cluster.run("transfer", "report", "--date", day).stdout.decode()
    assert [one["id"] for one in listed(cluster, "link", "list", "--search", "joe@")] == [sent]
    shown = cluster.run("link", "show", str(sent)).stdout.decode()
    assert f"2027/offer.pdf by {EVE}" in shown and "1 download started" in shown
    visit(page, "links")
    page.get_by_label("Address or file name").fill("offer")
    page.keyboard.press("Enter")
    expect(page.locator("tbody tr")).to_contain_text(["clerk (removed)"])
    assert page.locator("table").evaluate("table => table.offsetWidth <= table.parentElement.offsetWidth")
    page.get_by_role("link", name="2027", exact=True).click()
    expect(page.get_by_role("group", name="Completed downloads")).to_contain_text(EVE)
    assert not faults(page)
