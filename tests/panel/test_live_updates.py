"""A page that updates itself neither loses a click nor gives it to another action."""

from playwright.sync_api import expect

from tests.support.browser.steps import ONE_NODE, visit

SHOW_JOB = """
  let job = null;
  window.EventSource = class extends EventSource {
    set onmessage(receive) {
      super.onmessage = ({ data }) => {
        window.showJob = (running) => {
          const event = JSON.parse(data);
          job = running;
          event.status.backups.forEach((target) => (target.running = job));
          receive({ data: JSON.stringify(event) });
        };
        showJob(job);
      };
    }
  };
"""
"""Defines `showJob`, which starts or ends a backup job in the live status at an exact moment."""
JOB = {"id": 1, "kind": "run", "member": "n1"}


@ONE_NODE
def test_a_button_starts_its_own_action_when_a_job_ends_at_that_moment(page, ann, tmp_path):
    (tmp_path / "nas").mkdir()
    added = ann.ask(
        "POST",
        "/api/v1/backup-targets",
        {"name": "nas", "location": str(tmp_path / "nas"), "passphrase": "a long passphrase of ours"},
    )
    assert added.status == 200, added.body
    page.add_init_script(SHOW_JOB)
    visit(page, "backups")
    expect(page.locator("#verdict")).not_to_be_empty()
    target = page.get_by_role("region", name="nas")
    edit = target.get_by_role("button", name="Edit")
    cancel = target.get_by_role("button", name="Cancel")

    page.evaluate("(job) => showJob(job)", JOB)
    expect(cancel).to_be_visible()
    edit.focus()
    page.evaluate("() => showJob(null)")
    expect(cancel).to_have_count(0)
    assert page.locator(":focus").get_attribute("aria-label") == "Edit: nas"

    page.evaluate("(job) => showJob(job)", JOB)
    expect(cancel).to_be_visible()
    edit.evaluate("(button) => button.addEventListener('mousedown', () => showJob(null))")
    edit.click()
    assert page.locator("dialog h2").all_inner_texts() == ["Edit: nas"]
    expect(cancel).to_have_count(0)
