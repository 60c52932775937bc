# The manual as a site. Build it with ./scripts/docs. It loads nothing from other hosts.
site_name: raftmft
site_description: An active-active SFTP cluster in one program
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

# The hook adds the pages from outside docs/, and appends the design documents to the last section.
nav:
  - Getting started:
      - Overview: index.md
      - getting-started/install.md
      - getting-started/tutorial.md
      - getting-started/containers.md
      - getting-started/sizing.md
  - Guides:
      - guides/users.md
      - guides/onboarding.md
      - guides/sharing.md
      - guides/limits.md
      - guides/directories.md
      - guides/import.md
      - guides/clients.md
      - guides/ftps.md
      - guides/file-api.md
      - guides/https-logins.md
      - guides/web-client.md
      - guides/web-accounts.md
      - guides/uploads.md
      - guides/resumable-uploads.md
      - guides/links.md
      - guides/transfers.md
      - guides/failures.md
      - guides/expected-files.md
      - guides/pull-jobs.md
      - guides/rules.md
      - guides/actions.md
      - guides/connections.md
      - guides/inspection.md
      - Retention and legal holds: guides/retention.md
      - Restore files and users: guides/restore.md
      - guides/evidence.md
      - guides/receipts.md
      - guides/configuration.md
      - guides/panel.md
  - Operations:
      - operations/cli.md
      - operations/status.md
      - operations/options.md
      - operations/members.md
      - operations/availability.md
      - operations/https.md
      - operations/reverse-proxy.md
      - operations/ftps.md
      - operations/storage.md
      - operations/monitoring.md
      - operations/logs.md
      - operations/api.md
      - operations/keys.md
      - operations/ca.md
      - operations/security.md
      - operations/security-policy.md
      - operations/upgrade.md
      - operations/backups.md
      - operations/backup-targets.md
      - operations/recovery.md
      - operations/restored-cluster.md
      - operations/ransomware.md
      - operations/second-site.md
      - operations/runbook.md
  - Reference:
      - reference/commands.md
      - reference/options.md
      - reference/settings.md
      - reference/api.md
      - reference/metrics.md
      - reference/exit-codes.md
      - reference/backup-format.md
      - reference/partner-servers.md
      - reference/glossary.md
      - contract.md
      - surface.md
      - performance.md
      - reference/changelog.md
  - Internals:
      - Overview: internals/index.md
      - develop.md
      - internals/benchmarks.md
