# One job for each cluster, with a name that begins with "raftmft". Only "critical" should wake anybody.
# After a change: promtool test rules alerts_test.yml
groups:
  - name: raftmft
    rules:
      - alert: RaftmftNoQuorum
        expr: max by (job) (raftmft_has_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No member reaches a majority: nobody is served"
          runbook: docs/operations/runbook.md#raftmftnoquorum
      - alert: RaftmftAllDown
        expr: max by (job) (up{job=~"raftmft.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus reaches no member"
          runbook: docs/operations/runbook.md#raftmftalldown
      - alert: RaftmftNodeDown
        expr: up{job=~"raftmft.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus does not reach {{ $labels.instance }}"
          runbook: docs/operations/runbook.md#raftmftnodedown
      - alert: RaftmftMemberMissing
        expr: min by (job) (raftmft_members - raftmft_members_alive) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A member does not answer the others"
          runbook: docs/operations/runbook.md#raftmftmembermissing
      - alert: RaftmftNodeNotServing
        expr: raftmft_has_quorum == 0 or raftmft_workers == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but serves nobody"
          runbook: docs/operations/runbook.md#raftmftnodenotserving
      - alert: RaftmftContentMissing
        expr: >-
          min by (job) (raftmft_members_alive - raftmft_members) == 0
          and on (job) (raftmft_missing_chunks > 0 and raftmft_disk_full == 0)
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "All members answer, and none gives some content"
          runbook: docs/operations/runbook.md#raftmftcontentmissing
      - alert: RaftmftCopiesStalled
        expr: >-
          max by (job) (min_over_time(raftmft_copies_to_make[15m])) > 0
          and sum by (job) (increase(raftmft_repaired_chunks_total[15m])) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Copies are to be made, and none are"
          runbook: docs/operations/runbook.md#raftmftcopiesstalled
      - alert: RaftmftDiskFilling
        expr: raftmft_disk_room_bytes / raftmft_disk_size_bytes < 0.1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has less than 10 % of its disk left"
          runbook: docs/operations/runbook.md#raftmftdiskfilling
      - alert: RaftmftDiskFull
        expr: raftmft_disk_full == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} takes no new content"
          runbook: docs/operations/runbook.md#raftmftdiskfull
      - alert: RaftmftDiskDamaged
        expr: increase(raftmft_damaged_chunks_total[1h]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} gave back damaged content"
          runbook: docs/operations/runbook.md#raftmftdiskdamaged
      - alert: RaftmftSlowCommits
        expr: histogram_quantile(0.9, rate(raftmft_commit_duration_seconds_bucket[5m])) > 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Changes through {{ $labels.instance }} wait for more than 250 ms"
          runbook: docs/operations/runbook.md#raftmftslowcommits
      - alert: RaftmftLeaderFlapping
        expr: max by (job) (increase(raftmft_raft_leader_changes_total[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader changes again and again"
          runbook: docs/operations/runbook.md#raftmftleaderflapping
      - alert: RaftmftTransfersFailing
        expr: >-
          sum by (job) (increase(raftmft_upload_duration_seconds_count{result="failed"}[10m])
          + increase(raftmft_download_duration_seconds_count{result="failed"}[10m])) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Partners get errors in the middle of transfers"
          runbook: docs/operations/runbook.md#raftmfttransfersfailing
      - alert: RaftmftLoginsRefused
        expr: sum by (job) (rate(raftmft_logins_total{result="refused"}[5m])) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "More than one login a second is refused"
          runbook: docs/operations/runbook.md#raftmftloginsrefused
      - alert: RaftmftCertificateEnding
        expr: (raftmft_certificate_end_timestamp_seconds > 0) - time() < 21 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The member certificate of {{ $labels.instance }} has not renewed"
          runbook: docs/operations/runbook.md#raftmftcertificateending
      - alert: RaftmftAdminCertificateEnding
        expr: (raftmft_admin_certificate_end_timestamp_seconds > 0) - time() < 10 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the admin port of {{ $labels.instance }} ends soon"
          runbook: docs/operations/runbook.md#raftmftadmincertificateending
      - alert: RaftmftHostKeysChanging
        expr: max by (job) (raftmft_host_key_end_timestamp_seconds > 0) - time() < 3 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The SSH host keys change within three days"
          runbook: docs/operations/runbook.md#raftmfthostkeyschanging
      - alert: RaftmftEventsUndelivered
        expr: max by (job) (raftmft_events_failed > 0 or delta(raftmft_events_missed[1h]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Events of rules were given up, or found their queue full"
          runbook: docs/operations/runbook.md#raftmfteventsundelivered
      - alert: RaftmftTooFewCopies
        expr: max by (job) (raftmft_copies_configured - raftmft_copies_kept) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Files have fewer copies than configured"
          runbook: docs/operations/runbook.md#raftmfttoofewcopies
      - alert: RaftmftInspectionBroken
        expr: max by (job) (raftmft_inspection_rules_broken) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "An inspection rule does not work as configured"
          runbook: docs/operations/runbook.md#raftmftinspectionbroken
      - alert: RaftmftRuleBroken
        expr: max by (job) (raftmft_rules_broken - raftmft_inspection_rules_broken) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A rule names something that is missing or not allowed"
          runbook: docs/operations/runbook.md#raftmftrulebroken
