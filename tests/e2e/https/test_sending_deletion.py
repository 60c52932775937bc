"""Restores, imports and the holds of shared folders leave private storage alone."""

from __future__ import annotations

from raftmft.cluster.certificates import write_file
from tests.support.clients.https import Session

STORAGE = ".raftmft-sendings"


def drafted(owner):
    draft = owner.post("/api/drafts", json={}).json()
    assert owner.put(f"{draft['href']}/sub/a.csv?parents", data=b"salaries").ok
    return draft


def test_private_files_are_restored_only_by_name_and_to_another_path(lone, tmp_path):
    def said(line, check=True):
        done = lone.run(*line.split(), check=check)
        return (done.stdout + done.stderr).decode()

    write_file(tmp_path / "pass", b"a long passphrase of ours")
    for name in ("target", f"import/{STORAGE}/1"):
        (tmp_path / name).mkdir(parents=True)
    said(f"backup target add offsite {tmp_path}/target --passphrase-file {tmp_path}/pass")
    with Session(lone, "n1") as owner, Session(lone, "n1", auth=None) as visitor:
        sent = owner.post("/api/links", json={"draft": drafted(owner)["id"], "recipients": []}).json()
        assert (sent["content"], sent["content_expires"]) == ("stored", sent["expires"])
        unwanted = drafted(owner)
        assert [owner.delete(f"/api/drafts/{unwanted['id']}").status_code for _ in range(2)] == [204, 404]
        request = owner.post("/api/links", json={"kind": "request", "private": True}).json()
        assert visitor.put(f"/s/{request['token']}/files/contract.pdf", data=b"signed").ok
        assert owner.put("/files/public.csv", data=b"public").ok
        said("backup run offsite")
        assert owner.delete(f"/api/links/{sent['id']}/files").status_code == 204
        newer = drafted(owner)
        assert "are left out" in said("file restore /demo --all --from offsite --delete-newer --yes")
        assert [owner.get(f"{one['href']}/sub/a.csv").status_code for one in (sent, newer)] == [404, 200]
    for line in (
        f"file restore /demo{sent['path']} --all --from offsite --yes",
        f"file import {tmp_path}/import /demo",
        f"file import {tmp_path}/import /demo{newer['path']}",
    ):
        assert "is private" in said(line, check=False)

    assert "received by requests" in said("user remove demo --dry-run")
    said("user remove demo --yes")
    assert "are left out" in said("user restore demo --from offsite")
    assert STORAGE not in said("file list /demo")
    said(f"file restore /demo{request['path']} --all --from offsite --to /demo/recovered --yes")
    assert "contract.pdf" in said("file list /demo/recovered")


def test_a_hold_on_a_shared_folder_says_that_it_omits_private_files(lone):
    for name in ("ann", "bob"):
        lone.run("admin-token", "create", name, "--role", "admin")
    lone.run("retention", "keepers", "token:ann", "token:bob")
    lone.run("folder", "add", "prices")
    assert b"privately" in lone.run("hold", "add", "folder", "/:prices").stdout
    assert b"privately" not in lone.run("hold", "add", "home", "/demo").stdout


def test_received_files_in_the_trash_do_not_stop_the_restore_of_a_home(lone):
    lone.run("retention", "set", "/demo", "--trash", "30d", "--yes")
    with Session(lone) as owner:
        request = owner.post("/api/links", json={"kind": "request", "private": True}).json()
        for upload, file in ((f"/s/{request['token']}/files/a", f"{request['href']}/a"), ("/files/b", "/files/b")):
            assert owner.put(upload, data=b"signed").ok and owner.delete(file).ok
        assert b"skips 1 file" in lone.run("file", "restore", "/demo", "--all").stderr
        assert owner.get("/files/b").content == b"signed"
