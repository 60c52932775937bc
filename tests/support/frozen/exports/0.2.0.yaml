options:
  login.limit_s: '300'
  content.encryption: 'on'
  audit.keep_records: '16'
folders:
  shared:
    quota_bytes: 1073741824
    max_files: 1000
groups:
  staff:
    note: All employees
    max_upload_bytes: 1073741824
    grants:
    - folder: shared
      at: /shared
      path: /
      rights: all
directories: {}
users:
  ann:
    keys:
    - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFMz/pYB7/fAkUDdH0ZI7VPx9eJx5ERxWV+kdh8vnWMg
    groups:
    - staff
    quota_bytes: 1073741824
    max_sessions: 9
  bob:
    keys:
    - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFMz/pYB7/fAkUDdH0ZI7VPx9eJx5ERxWV+kdh8vnWMg
    groups:
    - staff
  bulk: {}
  former:
    read_only: true
