# The manual as a site. Build it with ./scripts/docs. It loads nothing from other hosts.
site_name: raftmft
site_description: An active-active managed file transfer cluster in one program
site_dir: build/site
use_directory_urls: false  # so that the pages can also be opened from disk
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
theme:
  name: readthedocs
  highlightjs: false  # the theme would load it from a CDN
  navigation_depth: 3
extra_css: [manual.css]
markdown_extensions:
  - toc:
      permalink: " "  # the theme draws an icon; a character here would show in search results
plugins: [search]
hooks: [scripts/manual/site_hook.py]

# The overviews of the commands and of the API link to these generated pages.
not_in_nav: |
  /reference/commands/
  /reference/api/

# The hook adds the pages from outside docs/, and appends the design documents to the last section.
nav:
  - Getting started:
      - Overview: index.md
      - getting-started/install.md
      - getting-started/tutorial.md
      - getting-started/migrate.md
      - getting-started/containers.md
      - getting-started/sizing.md
  - For partners:
      - partners/index.md
      - partners/sftp.md
      - partners/ftps.md
      - partners/as2.md
      - partners/web-client.md
      - partners/send.md
      - partners/links.md
      - partners/file-api.md
  - Accounts:
      - accounts/onboarding.md
      - accounts/support.md
      - accounts/users.md
      - accounts/login-problems.md
      - accounts/sharing.md
      - accounts/uploads.md
      - accounts/limits.md
      - accounts/directories.md
      - accounts/web-accounts.md
      - accounts/defaults.md
      - accounts/invitations.md
      - accounts/links.md
      - accounts/import.md
  - Automate and track:
      - automation/rules.md
      - automation/recipes.md
      - automation/actions.md
      - automation/failures.md
      - automation/inspection.md
      - automation/pgp.md
      - automation/transform.md
      - automation/batches.md
      - automation/connections.md
      - automation/destinations.md
      - automation/pull-jobs.md
      - automation/selecting.md
      - automation/schedules.md
      - automation/expected-files.md
      - automation/transfers.md
      - automation/resend.md
      - automation/receipts.md
      - automation/audit.md
  - Protect and recover:
      - recovery/retention.md
      - recovery/backups.md
      - recovery/restore-files.md
      - recovery/wrong-partner.md
      - recovery/erase.md
      - recovery/recover-cluster.md
      - recovery/old-site.md
      - recovery/containers.md
      - recovery/second-site.md
      - recovery/virtual-machines.md
  - Operate:
      - operations/panel.md
      - operations/cli.md
      - operations/status.md
      - operations/expiring.md
      - operations/configuration.md
      - operations/https.md
      - operations/acme.md
      - operations/ftps.md
      - operations/as2.md
      - operations/mail.md
      - operations/outbound.md
      - operations/failover.md
      - operations/members.md
      - operations/autoscaling.md
      - operations/availability.md
      - operations/two-data-centers.md
      - operations/gateway.md
      - operations/storage.md
      - operations/monitoring.md
      - operations/runbook.md
      - operations/upgrade.md
      - operations/keys.md
      - operations/security.md
      - operations/security-policy.md
  - Reference:
      - reference/commands.md
      - reference/options.md
      - reference/settings.md
      - reference/configuration.md
      - reference/api.md
      - reference/metrics.md
      - reference/exit-codes.md
      - reference/accounts.md
      - reference/links.md
      - reference/imports.md
      - reference/rules.md
      - reference/actions.md
      - reference/pull-jobs.md
      - reference/tracking.md
      - reference/feature-levels.md
      - reference/status.md
      - reference/nodes.md
      - reference/drills.md
      - reference/network.md
      - reference/file-policies.md
      - reference/recovery.md
      - reference/backup-format.md
      - reference/protocols.md
      - reference/security.md
      - reference/clients.md
      - reference/client-guesses.md
      - reference/partner-servers.md
      - reference/as2.md
      - reference/glossary.md
      - contract.md
      - reference/uploads.md
      - reference/guarantees.md
      - reference/promise-tests.md
      - surface.md
      - performance.md
      - reference/changelog.md
  - Internals:
      - Overview: internals/index.md
      - internals/contributing.md
      - develop.md
      - internals/adding-a-feature.md
      - internals/benchmarks.md
