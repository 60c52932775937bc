# Not in this file:
# - seeds of one-time codes, the second factor of 1 user (former): on another cluster these users are created disabled, unless you provide secrets/totp/NAME
# - passwords of 3 users (ann, bulk, former): --with-hashes adds them
# - secrets of connections (bank): for another cluster, provide the files in secrets/connections/
# - secrets of rules (open): for another cluster, provide the files in secrets/rules/
# - administrators (auditor): add them with raftmft admin add
# - admin tokens (finance, legal, monitor): create new ones with raftmft admin-token create
# - API keys of users (ann): create new ones with raftmft user api-key create
# - the records of the files that pull jobs have taken (statements): another cluster takes all files that are still on the partners' servers, so do not enable a job in both
# - the runs of pull jobs (statements): see raftmft job runs
# - keepers (token:finance, token:legal): name them with raftmft retention keepers before you apply a write-once policy
# - legal holds (lawsuit): place them with raftmft hold add
# - share and request links of users (ann): their owners must create new ones
# - SSH host keys: clients see new keys unless you use raftmft hostkey import or restore a backup
# - members with their modes, zones and raftmft.toml; stored files; the audit log
options:
  login.limit_s: '300'
  content.encryption: 'on'
  audit.keep_records: '16'
  links.max_days: '3650'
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
    display_name: Ann Müller
    email: ann@example.org
    keys:
    - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJxUkG1W0uS2MOprhV77giPf/kSjsb8JlWugYrem0ZBo
    groups:
    - staff
    quota_bytes: 1073741824
    max_sessions: 9
    protocols: all
    links: share,request
  bob:
    keys:
    - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJxUkG1W0uS2MOprhV77giPf/kSjsb8JlWugYrem0ZBo
    groups:
    - staff
  bulk: {}
  former:
    read_only: true
    totp:
      file: secrets/totp/former
connections:
  bank:
    url: sftp://bob@127.0.0.1:28173
    host_key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDxpM21OyHpor8gKQnHe2Eni65xuQlbjqRAvV5JGxt5i
    key:
      file: secrets/connections/bank.key
mail: {}
acme: {}
rules:
  forward:
    'on':
    - upload
    names: '*.csv'
    actions:
    - copy to=/late/
  open:
    'on':
    - upload
    names: '*.pgp'
    actions:
    - decrypt key=@secrets/rules/open.1.key
expectations:
  orders:
    names: orders-*.csv
    folder: /:shared
    by: 06:00
    days: mon-fri
    enabled: false
jobs:
  statements:
    connection: bank
    names: '*.xml'
    user: ann
    to: /pulled
    stable_for_s: 0
    enabled: false
retention:
  /:shared:
    write_once_s: 31536000000
  /ann:
    versions: 3
    trash_s: 31536000000
user_cas:
  partners:
    key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJxUkG1W0uS2MOprhV77giPf/kSjsb8JlWugYrem0ZBo
bans: {}
oidc: {}
user_oidc: {}
syslog: {}
