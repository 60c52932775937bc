# Not in this file:
# - seeds of one-time codes, the second factor of 1 user (former): on another cluster these users are created disabled, unless you provide secrets/totp/NAME
# - passwords of 4 users (ann, bulk, caroline, former): --with-hashes adds them
# - private keys of AS2 identities: for another cluster, provide imported keys in secrets/as2/; only a backup contains generated ones
# - secrets of connections (bank, lake): for another cluster, provide the files in secrets/connections/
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
  password.max_age_days: '3650'
  login.notice: Authorized use only.
  as2.enabled: 'on'
  links.max_days: '3650'
  as2.keep_messages_s: '3153600000'
  as2.keep_content_s: '3153600000'
folders:
  exchange: {}
  shared:
    quota_bytes: 1073741824
    max_files: 1000
groups:
  partners:
    grants:
    - folder: exchange
      at: /exchange
      path: /
      rights: all
      subdirectory: /{user}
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
    - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDzP+DknPxXhqZzKEYWtEDJFk6l0xfLRy4ANaJ6FGDRr
    groups:
    - staff
    quota_bytes: 1073741824
    max_sessions: 9
    protocols: all
    links: share,request
  bob:
    keys:
    - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDzP+DknPxXhqZzKEYWtEDJFk6l0xfLRy4ANaJ6FGDRr
    groups:
    - staff
  bulk: {}
  caroline:
    groups:
    - partners
    protocols: all
  former:
    read_only: true
    totp:
      file: secrets/totp/former
as2_identities:
  them:
    id: THEM
    certificates:
    - active: true
      key:
        file: secrets/as2/them.b019229559b0085d.key
      certificate: |
        -----BEGIN CERTIFICATE-----
        MIIC6DCCAdCgAwIBAgIUOj1LNNLp2u6PSU3HMkxzcRbItqQwDQYJKoZIhvcNAQEL
        BQAwDzENMAsGA1UEAwwEVEhFTTAeFw0yNzAxMDQyMTU1MDRaFw0zNzAxMDIyMTU1
        MDRaMA8xDTALBgNVBAMMBFRIRU0wggEiMA0GCSqGSIb3DQEBAQUAA4IBDwAwggEK
        AoIBAQDE0FyeI0sBOcFrUIDIDy8ekeblOHYLiksqAe351eJX4P6pgrmwYyvOWVYv
        hJP98ynpgsqq23KBy9jrK4JaMqOhmDeQzLe7iSjEg8NM1iMFr85YtrqpIM5JU95D
        BNhyxFg0kMAofTUm4czmH10n32ZXpe5+648T/n/paakPUQCTE+PqNedet1qTxkKt
        qhD+fTbXxyUch3HwkRJCSiwce6aHDBcrD/1GptgQlx3Vnbq5sSrO6KtyimyWC7Kn
        mcwnOwEDBTfTgAIyofW3HmfkWg3/l0OAYp3XjehnlPIv1EWdp+52v/fQh2LjGDfl
        Zh29ScART/f1XArzTQp1VTzEynF7AgMBAAGjPDA6MA4GA1UdDwEB/wQEAwIE8DAJ
        BgNVHRMEAjAAMB0GA1UdDgQWBBQ8xhIey5Nr5mzL/dSRVmqIC654ojANBgkqhkiG
        9w0BAQsFAAOCAQEAmDtx080lQKQLT7Z9ZrZPd3QkyCYAT7iUy8ziSwblZIXegJm2
        UOW1DRlmtcW9Sa9Q17hk+xcUn3uUqdgeHuf9wUfsGt0xl3/uC17OlPBPh1WYva0C
        H+u/+wYQEevXa3W7qY0JywzA5qqd9Rwr1yafGBgOnopDq8FJ7NNOqa8lMk2bbbtN
        bWg1jXld2DArcmvNbxH7tmK0uGPgzIcDtk74GlyDOaJbkNyY02mMK0e5EQJVyE2A
        2Fd8xTTQ7mwtKSj+xjkKrtzR7qYx0JZNNea2xnLXILeTJmR43KDNN0LqMHAWKJtD
        X8ipV2s0v0vI4q+XAFwfVL9Mkvh/zTY4pVYqCw==
        -----END CERTIFICATE-----
  us:
    id: US
    certificates:
    - active: true
      key:
        file: secrets/as2/us.e9d13501e569272e.key
      certificate: |
        -----BEGIN CERTIFICATE-----
        MIIC5DCCAcygAwIBAgIUJKQoVOHxQE9GP6p8AYIMNk59D5wwDQYJKoZIhvcNAQEL
        BQAwDTELMAkGA1UEAwwCVVMwHhcNMjcwMTA0MjE1NTAyWhcNMzcwMTAyMjE1NTAy
        WjANMQswCQYDVQQDDAJVUzCCASIwDQYJKoZIhvcNAQEBBQADggEPADCCAQoCggEB
        AODWc4RfPcKdM29sPYPeDDNty9UHN8U+J7mgAro5HmzR8AOjMj+p+GSnElQJeNOb
        7IOrVb1wT6pEobQvZvHrOVL/SOgIQksLgtaIFUnVKu08BCIf/Pu+vuXLMrubjEMe
        LEKh+i6kRVxgiDiPWktosMQ70iloPiFI3XAZPLtKCL/CTYx0mj1UNAGkB13FmKBm
        KN9B45vxcKGLpNvVNvpsU6yJzTwp0Pfnt4L52dOrnvR6s+GMVHT1kaARFHQXFjNO
        YTXaRg3QWRpnjBqxav1cODuC7IhaQZ0hKN7lLtQMrQhSV23nH7e6zTbdGv7L6y6+
        EFaacsD4/asCp+ZelN/QvEkCAwEAAaM8MDowDgYDVR0PAQH/BAQDAgTwMAkGA1Ud
        EwQCMAAwHQYDVR0OBBYEFEh9EjB2o8j3caFJ+4URz3Z76wb1MA0GCSqGSIb3DQEB
        CwUAA4IBAQB51AaJln7djmURT2qBkSNz8qjJEkOSMAzv55PaFpiXHoJrpGgE+7qC
        tI4vRMG8I7jVWG8ax0JjgaXrNQj9bek8ZLvwWXpSF1Pm+mkZb7IfkriFvE4A4YpD
        LYtlyeCPcjANsfD5CF97wm6PZAmCzKUhnGzZNco4e+wcf2+SfzAotuCBCZRN2IFb
        Jz8wCTu1fHPG1vg7VCgnXqsgmmGseytpH/zX0vAdJiLsB7qjDsQwTw4Il9I9LXxR
        Z1d2cxEIdbLo4A8UeY3DBP0E+bqz3U19qmuxii2JjegfIlZS15GuYIur2kAmub5C
        /m8uGncontuBCI0iYbDPZFh23Nzy4zHA
        -----END CERTIFICATE-----
as2_partners:
  them:
    id: THEM
    identity: us
    requested_mic: true
    certificates:
    - active: true
      usage: both
      certificate: |
        -----BEGIN CERTIFICATE-----
        MIIC6DCCAdCgAwIBAgIUOj1LNNLp2u6PSU3HMkxzcRbItqQwDQYJKoZIhvcNAQEL
        BQAwDzENMAsGA1UEAwwEVEhFTTAeFw0yNzAxMDQyMTU1MDRaFw0zNzAxMDIyMTU1
        MDRaMA8xDTALBgNVBAMMBFRIRU0wggEiMA0GCSqGSIb3DQEBAQUAA4IBDwAwggEK
        AoIBAQDE0FyeI0sBOcFrUIDIDy8ekeblOHYLiksqAe351eJX4P6pgrmwYyvOWVYv
        hJP98ynpgsqq23KBy9jrK4JaMqOhmDeQzLe7iSjEg8NM1iMFr85YtrqpIM5JU95D
        BNhyxFg0kMAofTUm4czmH10n32ZXpe5+648T/n/paakPUQCTE+PqNedet1qTxkKt
        qhD+fTbXxyUch3HwkRJCSiwce6aHDBcrD/1GptgQlx3Vnbq5sSrO6KtyimyWC7Kn
        mcwnOwEDBTfTgAIyofW3HmfkWg3/l0OAYp3XjehnlPIv1EWdp+52v/fQh2LjGDfl
        Zh29ScART/f1XArzTQp1VTzEynF7AgMBAAGjPDA6MA4GA1UdDwEB/wQEAwIE8DAJ
        BgNVHRMEAjAAMB0GA1UdDgQWBBQ8xhIey5Nr5mzL/dSRVmqIC654ojANBgkqhkiG
        9w0BAQsFAAOCAQEAmDtx080lQKQLT7Z9ZrZPd3QkyCYAT7iUy8ziSwblZIXegJm2
        UOW1DRlmtcW9Sa9Q17hk+xcUn3uUqdgeHuf9wUfsGt0xl3/uC17OlPBPh1WYva0C
        H+u/+wYQEevXa3W7qY0JywzA5qqd9Rwr1yafGBgOnopDq8FJ7NNOqa8lMk2bbbtN
        bWg1jXld2DArcmvNbxH7tmK0uGPgzIcDtk74GlyDOaJbkNyY02mMK0e5EQJVyE2A
        2Fd8xTTQ7mwtKSj+xjkKrtzR7qYx0JZNNea2xnLXILeTJmR43KDNN0LqMHAWKJtD
        X8ipV2s0v0vI4q+XAFwfVL9Mkvh/zTY4pVYqCw==
        -----END CERTIFICATE-----
  us:
    id: US
    identity: them
    user: caroline
    certificates:
    - active: true
      usage: both
      certificate: |
        -----BEGIN CERTIFICATE-----
        MIIC5DCCAcygAwIBAgIUJKQoVOHxQE9GP6p8AYIMNk59D5wwDQYJKoZIhvcNAQEL
        BQAwDTELMAkGA1UEAwwCVVMwHhcNMjcwMTA0MjE1NTAyWhcNMzcwMTAyMjE1NTAy
        WjANMQswCQYDVQQDDAJVUzCCASIwDQYJKoZIhvcNAQEBBQADggEPADCCAQoCggEB
        AODWc4RfPcKdM29sPYPeDDNty9UHN8U+J7mgAro5HmzR8AOjMj+p+GSnElQJeNOb
        7IOrVb1wT6pEobQvZvHrOVL/SOgIQksLgtaIFUnVKu08BCIf/Pu+vuXLMrubjEMe
        LEKh+i6kRVxgiDiPWktosMQ70iloPiFI3XAZPLtKCL/CTYx0mj1UNAGkB13FmKBm
        KN9B45vxcKGLpNvVNvpsU6yJzTwp0Pfnt4L52dOrnvR6s+GMVHT1kaARFHQXFjNO
        YTXaRg3QWRpnjBqxav1cODuC7IhaQZ0hKN7lLtQMrQhSV23nH7e6zTbdGv7L6y6+
        EFaacsD4/asCp+ZelN/QvEkCAwEAAaM8MDowDgYDVR0PAQH/BAQDAgTwMAkGA1Ud
        EwQCMAAwHQYDVR0OBBYEFEh9EjB2o8j3caFJ+4URz3Z76wb1MA0GCSqGSIb3DQEB
        CwUAA4IBAQB51AaJln7djmURT2qBkSNz8qjJEkOSMAzv55PaFpiXHoJrpGgE+7qC
        tI4vRMG8I7jVWG8ax0JjgaXrNQj9bek8ZLvwWXpSF1Pm+mkZb7IfkriFvE4A4YpD
        LYtlyeCPcjANsfD5CF97wm6PZAmCzKUhnGzZNco4e+wcf2+SfzAotuCBCZRN2IFb
        Jz8wCTu1fHPG1vg7VCgnXqsgmmGseytpH/zX0vAdJiLsB7qjDsQwTw4Il9I9LXxR
        Z1d2cxEIdbLo4A8UeY3DBP0E+bqz3U19qmuxii2JjegfIlZS15GuYIur2kAmub5C
        /m8uGncontuBCI0iYbDPZFh23Nzy4zHA
        -----END CERTIFICATE-----
connections:
  bank:
    url: sftp://bob@127.0.0.1:29741
    host_key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOZyAlNOJQYFnZo5Ihv4LWh7CzitboYgr6pjce+czwly
    key:
      file: secrets/connections/bank.key
  edi:
    url: https://127.0.0.1:20646/as2
    ca: |
      -----BEGIN CERTIFICATE-----
      MIIBrTCCAVKgAwIBAgIQRTj3Ehcy3QyeYWyweMGAlzAKBggqhkjOPQQDAjAkMSIw
      IAYDVQQDDBlyYWZ0bWZ0IEhUVFBTIENBIDQ1MzhmNzEyMB4XDTE5MTIzMTIxNTQx
      NVoXDTM3MDEwMTIxNTQxNVowJDEiMCAGA1UEAwwZcmFmdG1mdCBIVFRQUyBDQSA0
      NTM4ZjcxMjBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABKbu/4+skUfnVTv5T8ls
      7K83OWB3KkpLO/VeQc+jnrdutc6rUx743zVNLKp902yN0ILLpos655B+wZvqB+4A
      DMujZjBkMB0GA1UdDgQWBBTD0zrgK17Zbm32/nPLt+eaykRHCDAfBgNVHSMEGDAW
      gBTD0zrgK17Zbm32/nPLt+eaykRHCDASBgNVHRMBAf8ECDAGAQH/AgEAMA4GA1Ud
      DwEB/wQEAwIBBjAKBggqhkjOPQQDAgNJADBGAiEA+gFaRLx2mO4YXtjwVxLeT0Gq
      rBLZ09iFu6Winliv3DcCIQDLFU7w1G6rNS7eELIerzh6vV8JHKI0rYs0fcJKkDjA
      WQ==
      -----END CERTIFICATE-----
    as2_partner: them
    as2_subject: Order {{name}}
    as2_headers:
    - 'X-Route: orders'
  lake:
    url: azure:http://127.0.0.1:20646/frozen/incoming
    azure_secret:
      file: secrets/connections/lake.azure_secret
mail: {}
acme: {}
rules:
  forward:
    'on':
    - upload
    names: '*.csv'
    actions:
    - copy to=/late/
    order: sender
  open:
    'on':
    - upload
    names: '*.pgp'
    actions:
    - decrypt key=@secrets/rules/open.1.key
    order: sender
  pack:
    'on':
    - upload
    names: '*.pay'
    actions:
    - copy to=/ann/packed/
    batch_marker: '*.done'
    order: sender
  send:
    'on':
    - upload
    enabled: false
    users:
    - ann
    names: '*.edi'
    actions:
    - push connection=edi
    order: sender
expectations:
  orders:
    names: orders-*.csv
    folder: /:shared
    by: 06:00
    days: mon-fri
    notify:
    - operations@example.org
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
    key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDzP+DknPxXhqZzKEYWtEDJFk6l0xfLRy4ANaJ6FGDRr
bans: {}
oidc: {}
user_oidc:
  issuer: https://127.0.0.1:20646
  client_id: files
  claim: email
  group_map:
  - partners=sftp-users
syslog: {}
