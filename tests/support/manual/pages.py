"""Which pages and commands of the manual tests/docs/test_pages.py runs, and why it omits the others."""

from __future__ import annotations

ROUTINE_OPERATIONS = (
    *(
        f"docs/operations/{name}.md"
        for name in ("status", "monitoring", "storage", "members", "keys", "cli", "expiring")
    ),
    "docs/recovery/backups.md",
)
"""Pages that run in this order on one shared cluster, which is faster than starting a cluster for each."""
HERE = (
    "README.md",
    "docs/getting-started/tutorial.md",
    "docs/partners/sftp.md",
    "docs/operations/configuration.md",
    "docs/automation/audit.md",
    "docs/automation/batches.md",
    "docs/automation/expected-files.md",
    "docs/automation/failures.md",
    "docs/accounts/defaults.md",
    "docs/accounts/import.md",
    "docs/accounts/limits.md",
    "docs/accounts/links.md",
    "docs/accounts/login-problems.md",
    "docs/operations/panel.md",
    "docs/operations/as2.md",
    "docs/automation/pull-jobs.md",
    "docs/recovery/retention.md",
    "docs/recovery/wrong-partner.md",
    "docs/recovery/erase.md",
    "docs/automation/rules.md",
    "docs/accounts/sharing.md",
    "docs/accounts/support.md",
    "docs/accounts/users.md",
    "docs/accounts/web-accounts.md",
    "docs/operations/availability.md",
    "docs/operations/two-data-centers.md",
    "docs/recovery/recover-cluster.md",
    "docs/operations/upgrade.md",
    *ROUTINE_OPERATIONS,
)
ELSEWHERE = {
    "docs/automation/recipes.md": "tests/docs/test_recipes.py runs it for two days",
    "docs/accounts/invitations.md": (
        "its commands need an HTTPS port; tests/panel/web_client/test_password_links.py runs them"
    ),
    "docs/automation/connections.md": (
        "its servers are examples; tests/e2e/automation/test_connections.py uses real ones"
    ),
    "docs/operations/mail.md": "its servers are examples; tests/features/mail/ uses real ones",
    "docs/automation/receipts.md": "its transfers are examples; tests/panel/test_reports_page.py uses a real one",
    "docs/recovery/restore-files.md": (
        "its snapshots are examples; tests/e2e/backup/test_file_restore.py makes real ones"
    ),
    "docs/accounts/directories.md": "its servers are examples; tests/e2e/accounts/test_ldap.py uses a real one",
    "docs/getting-started/migrate.md": (
        "it reads the keys and users of an old server; tests/e2e/admin/test_file_import.py imports files"
    ),
    "docs/getting-started/install.md": "tests/e2e/deployment/test_installation.py runs it",
    "docs/getting-started/containers.md": (
        "there is no container engine; see tests/project/test_deploy.py and tests/e2e/deployment/test_stateful_set.py"
    ),
    "docs/operations/https.md": "its commands need containers; ./scripts/soak deploy runs them",
    "docs/recovery/containers.md": "there is no container engine; tests/soaks/deploy/scenarios/recovery.py runs it",
    "docs/recovery/old-site.md": "tests/e2e/failures/test_old_site_returns.py runs it",
    "docs/operations/autoscaling.md": "it needs Kubernetes; ./scripts/soak deploy runs it",
    "CONTRIBUTING.md": ".ci/run runs its scripts",
    "docs/develop.md": (
        "it names scripts, of which .ci/run runs some; tests/docs/test_pages_and_links.py checks that they exist"
    ),
}
"""Pages whose commands are not run here, and why."""
ABSENT = {
    "export RAFTMFT_DATA_DIR=/var/lib/raftmft": "terminals are set up for the tests' hosts",
    "./scripts/demo": ".ci/run runs it",
    "./scripts/test": "it would run this test again",
    "./scripts/setup": "the tests run in the environment that it created",
    "sha256sum --check --ignore-missing SHA256SUMS": "tests/e2e/deployment/test_installation.py runs it",
    "install raftmft-*-linux-* /usr/local/bin/raftmft": "tests/e2e/deployment/test_installation.py runs it",
    "/usr/local/bin/raftmft systemd install": "it changes the host; tests/e2e/deployment/test_installation.py runs it",
    "raftmft systemd install": "the same",
    **dict.fromkeys(
        (
            "docker compose exec files-0 raftmft admin invite ann --role admin",
            "kubectl exec files-0 -- raftmft admin invite ann --role admin",
            "kubectl port-forward service/files-members 7480",
        ),
        "./scripts/soak deploy runs it",
    ),
}
"""Lines that are not run here, and why."""
LASTING = {
    "raftmft dev": "try: sftp",
    "raftmft node --data-dir raftmft-dev/n2": "is serving in epoch",
    "raftmft audit tail --follow": "login",
}
"""Lines that run until Ctrl-C, and the text that shows that they have started."""
