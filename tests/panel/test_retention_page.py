"""A policy is set, and a file restored, in the panel."""

from tests.panel.steps import ONE_NODE, do, visit


@ONE_NODE
def test_a_removed_file_is_found_in_the_trash_and_restored(page, cluster):
    visit(page, "retention")
    do(page, "Keep versions and trash", {"Path": "/demo", "Trash": "1d"})
    cluster.sftp("n1", f"put {__file__} missed\nrm missed\n")
    visit(page, "retention?path=/demo")
    do(page, "Restore: /demo/missed")
    cluster.sftp("n1", "rm missed\n")
    assert do(page, "Remove policy: /demo", {"Type /demo to confirm": "/demo"}) == "The change is in effect."
