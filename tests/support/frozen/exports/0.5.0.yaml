# Not in this file:
# - seeds of one-time codes, the second factor of 1 user (former): on another cluster these users are created disabled, unless you provide secrets/totp/NAME
# - passwords of 4 users (ann, bulk, caroline, former): --with-hashes adds them
# - private keys of AS2 identities: for another cluster, provide imported keys in secrets/as2/; only a backup contains generated ones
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
  as2.enabled: 'on'
  links.max_days: '3650'
  as2.keep_messages_s: '3153600000'
  as2.keep_content_s: '3153600000'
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
    - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILi/haHPWuXQQn71oHe5iIyKf8YSQZpA7d8iH4YjPPuN
    groups:
    - staff
    quota_bytes: 1073741824
    max_sessions: 9
    protocols: all
    links: share,request
  bob:
    keys:
    - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILi/haHPWuXQQn71oHe5iIyKf8YSQZpA7d8iH4YjPPuN
    groups:
    - staff
  bulk: {}
  caroline:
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
        file: secrets/as2/them.a3deacdcae3c6053.key
      certificate: |
        -----BEGIN CERTIFICATE-----
        MIIC6DCCAdCgAwIBAgIUAUh44iyTnW7jOEjXK9s2u1yzuhcwDQYJKoZIhvcNAQEL
        BQAwDzENMAsGA1UEAwwEVEhFTTAeFw0yNzAxMDIxMjM0MzhaFw0zNjEyMzExMjM0
        MzhaMA8xDTALBgNVBAMMBFRIRU0wggEiMA0GCSqGSIb3DQEBAQUAA4IBDwAwggEK
        AoIBAQD25jVIzBAo2hjg8aiyp6oBzfpQVjdfGELe2y4i3k1363wjlUxL8DqDy/5M
        +BxF06N4TS4FT9c8hmknsGrA/AhT1lVLDmUPIg76BvBjqpkn+56bEdW5MqxzC4Gg
        6yRidudatyW/wgjb2wbaKmlBtZ2Q+IEXnfPo2HkNydbxivdXfLNerGPFvyMoWhvn
        TfaDxHsSHzgKOtvmPQVFKEbkLebf/JWCmSl6xipUyO3JSBCideX0imj5CJLLqQcP
        W0t5StyKMnS6n421F9z+UAjg1kCwA0W+GZGukKo3z2lcg0Bpb0ePZCPm/Ft8gmU5
        I7Qx4Gf6Z+i3RfGChXNeVxrqiwdFAgMBAAGjPDA6MA4GA1UdDwEB/wQEAwIE8DAJ
        BgNVHRMEAjAAMB0GA1UdDgQWBBQyzpCdL3OgNOHCzegO7z+duwLyPTANBgkqhkiG
        9w0BAQsFAAOCAQEAp3PUbk8Wpf9oexlHOyw5yI/qKlBWhvTKnVtqy9vkOfyHSDJG
        oVYsoADwszNvACacAtNm96VMm7ujxIV+d0i+p/UXpGVSEFWI7E5kdsrqELpB0vlY
        D77QHcqKg+0AW4D4T85JRMf0DEXeu3Q4mF5SwHvveTVjC3VCw4OtlTkaDgSt7/Sm
        +BbR+9YBFoV4iqw9S/T//LoMX0JtS33xbzb5hizaRaCxMoT5ITV+UXxT1do7VuZA
        +wDoktGFN2viPMWHLX0E2wItjIFe1BnYwHgPBVpEp/swNUi5lZmckvsQXdrY2sj/
        AtBjzD8xT8Zh/k8YfXfRsOLtz85TfkSHCAPS2w==
        -----END CERTIFICATE-----
  us:
    id: US
    certificates:
    - active: true
      key:
        file: secrets/as2/us.ad892ac9d47d31b4.key
      certificate: |
        -----BEGIN CERTIFICATE-----
        MIIC5DCCAcygAwIBAgIUQV11xsQZOWdkq7k5jNDlB5uL0A4wDQYJKoZIhvcNAQEL
        BQAwDTELMAkGA1UEAwwCVVMwHhcNMjcwMTAyMTIzNDM3WhcNMzYxMjMxMTIzNDM3
        WjANMQswCQYDVQQDDAJVUzCCASIwDQYJKoZIhvcNAQEBBQADggEPADCCAQoCggEB
        ANic49edv6hAi3Gp0UocviShYvhhEv5pb/SI1XCT+59+YyAH+t6vS212QR8nXy7G
        iyLoWHoj4oe29PwQZcGxw9yeoxBUNZMFoHDfQvPtJCnwGDpDni4q0q09IJks9qI5
        3crBx7w+05wbNYAME7D65pkDzeLh5jfAXZrRqwgVZ24L0RDXwIn5ZXSXgJnfo8Um
        WJwZph23TGxWdKSeVlC0vFvKYdIpDo8z6iOjUnl6UMe1S9KhZV/9jNric+LSVQ3D
        wRSWciAPFYis0B9yHTexYUQitKMYYB87QqoYiMBdLfFGVHRqawhf+E9G5wXEjGzG
        cezHyI9YN4bLqe7wU9e0pcECAwEAAaM8MDowDgYDVR0PAQH/BAQDAgTwMAkGA1Ud
        EwQCMAAwHQYDVR0OBBYEFJPbkHGKOuUOpwOOk4AHQg9mTmxwMA0GCSqGSIb3DQEB
        CwUAA4IBAQDV04691Txg36M0TJnBRzGRhPAppd1sBIuZTQh0fh1kFXoUeYwKqZ9t
        FxKAWjzDynbY2Tey89CriGEPRDmRA6NqtBUn/QvRXEFZLKJ0Pu+KmehnjvK9vSzM
        oHWDiWaaU/TGDQhDF4WaOLtEXT5Z+MLuMbIlQNYaAIihZiXrKS28u4CkTQlaOLfM
        f78OvqDLkA4eWHidhV8T4j6+MbuZAvq6wTVCdxyFOI69dkQz8jKrjX+Ht/cdTXCz
        peOW/R7A+1qEluoFJl4iLvIaQtQQTSm8Kh7Juv0wEJVGU2JjqNrwEHjRHt2TUMtx
        XqfzVT4iriJhXZ/txLowJuXk8N+54Hbb
        -----END CERTIFICATE-----
as2_partners:
  them:
    id: THEM
    identity: us
    certificates:
    - active: true
      usage: both
      certificate: |
        -----BEGIN CERTIFICATE-----
        MIIC6DCCAdCgAwIBAgIUAUh44iyTnW7jOEjXK9s2u1yzuhcwDQYJKoZIhvcNAQEL
        BQAwDzENMAsGA1UEAwwEVEhFTTAeFw0yNzAxMDIxMjM0MzhaFw0zNjEyMzExMjM0
        MzhaMA8xDTALBgNVBAMMBFRIRU0wggEiMA0GCSqGSIb3DQEBAQUAA4IBDwAwggEK
        AoIBAQD25jVIzBAo2hjg8aiyp6oBzfpQVjdfGELe2y4i3k1363wjlUxL8DqDy/5M
        +BxF06N4TS4FT9c8hmknsGrA/AhT1lVLDmUPIg76BvBjqpkn+56bEdW5MqxzC4Gg
        6yRidudatyW/wgjb2wbaKmlBtZ2Q+IEXnfPo2HkNydbxivdXfLNerGPFvyMoWhvn
        TfaDxHsSHzgKOtvmPQVFKEbkLebf/JWCmSl6xipUyO3JSBCideX0imj5CJLLqQcP
        W0t5StyKMnS6n421F9z+UAjg1kCwA0W+GZGukKo3z2lcg0Bpb0ePZCPm/Ft8gmU5
        I7Qx4Gf6Z+i3RfGChXNeVxrqiwdFAgMBAAGjPDA6MA4GA1UdDwEB/wQEAwIE8DAJ
        BgNVHRMEAjAAMB0GA1UdDgQWBBQyzpCdL3OgNOHCzegO7z+duwLyPTANBgkqhkiG
        9w0BAQsFAAOCAQEAp3PUbk8Wpf9oexlHOyw5yI/qKlBWhvTKnVtqy9vkOfyHSDJG
        oVYsoADwszNvACacAtNm96VMm7ujxIV+d0i+p/UXpGVSEFWI7E5kdsrqELpB0vlY
        D77QHcqKg+0AW4D4T85JRMf0DEXeu3Q4mF5SwHvveTVjC3VCw4OtlTkaDgSt7/Sm
        +BbR+9YBFoV4iqw9S/T//LoMX0JtS33xbzb5hizaRaCxMoT5ITV+UXxT1do7VuZA
        +wDoktGFN2viPMWHLX0E2wItjIFe1BnYwHgPBVpEp/swNUi5lZmckvsQXdrY2sj/
        AtBjzD8xT8Zh/k8YfXfRsOLtz85TfkSHCAPS2w==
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
        MIIC5DCCAcygAwIBAgIUQV11xsQZOWdkq7k5jNDlB5uL0A4wDQYJKoZIhvcNAQEL
        BQAwDTELMAkGA1UEAwwCVVMwHhcNMjcwMTAyMTIzNDM3WhcNMzYxMjMxMTIzNDM3
        WjANMQswCQYDVQQDDAJVUzCCASIwDQYJKoZIhvcNAQEBBQADggEPADCCAQoCggEB
        ANic49edv6hAi3Gp0UocviShYvhhEv5pb/SI1XCT+59+YyAH+t6vS212QR8nXy7G
        iyLoWHoj4oe29PwQZcGxw9yeoxBUNZMFoHDfQvPtJCnwGDpDni4q0q09IJks9qI5
        3crBx7w+05wbNYAME7D65pkDzeLh5jfAXZrRqwgVZ24L0RDXwIn5ZXSXgJnfo8Um
        WJwZph23TGxWdKSeVlC0vFvKYdIpDo8z6iOjUnl6UMe1S9KhZV/9jNric+LSVQ3D
        wRSWciAPFYis0B9yHTexYUQitKMYYB87QqoYiMBdLfFGVHRqawhf+E9G5wXEjGzG
        cezHyI9YN4bLqe7wU9e0pcECAwEAAaM8MDowDgYDVR0PAQH/BAQDAgTwMAkGA1Ud
        EwQCMAAwHQYDVR0OBBYEFJPbkHGKOuUOpwOOk4AHQg9mTmxwMA0GCSqGSIb3DQEB
        CwUAA4IBAQDV04691Txg36M0TJnBRzGRhPAppd1sBIuZTQh0fh1kFXoUeYwKqZ9t
        FxKAWjzDynbY2Tey89CriGEPRDmRA6NqtBUn/QvRXEFZLKJ0Pu+KmehnjvK9vSzM
        oHWDiWaaU/TGDQhDF4WaOLtEXT5Z+MLuMbIlQNYaAIihZiXrKS28u4CkTQlaOLfM
        f78OvqDLkA4eWHidhV8T4j6+MbuZAvq6wTVCdxyFOI69dkQz8jKrjX+Ht/cdTXCz
        peOW/R7A+1qEluoFJl4iLvIaQtQQTSm8Kh7Juv0wEJVGU2JjqNrwEHjRHt2TUMtx
        XqfzVT4iriJhXZ/txLowJuXk8N+54Hbb
        -----END CERTIFICATE-----
connections:
  bank:
    url: sftp://bob@127.0.0.1:10066
    host_key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBrkEG5j/FbxfByXdX9qgEyp5JzJZug1e8lH0fhEV6+e
    key:
      file: secrets/connections/bank.key
  edi:
    url: https://127.0.0.1:30518/as2
    ca: |
      -----BEGIN CERTIFICATE-----
      MIIBrDCCAVKgAwIBAgIQJsuTM/rMHA0G91FcQorE4zAKBggqhkjOPQQDAjAkMSIw
      IAYDVQQDDBlyYWZ0bWZ0IEhUVFBTIENBIDI2Y2I5MzMzMB4XDTE5MTIzMTEyMzQw
      N1oXDTM2MTIzMDEyMzQwN1owJDEiMCAGA1UEAwwZcmFmdG1mdCBIVFRQUyBDQSAy
      NmNiOTMzMzBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABH/xN2eQtpfG2668MFGh
      ZqZ6TjzL6vX/xUjzNBNz8ku7NZxbCEsQGjjsxFqSiwI3Nda6AZrPAXG6GtCSenPm
      ZyqjZjBkMB0GA1UdDgQWBBQOvNP0zo+NLWS6QzODhbyPNgmWfzAfBgNVHSMEGDAW
      gBQOvNP0zo+NLWS6QzODhbyPNgmWfzASBgNVHRMBAf8ECDAGAQH/AgEAMA4GA1Ud
      DwEB/wQEAwIBBjAKBggqhkjOPQQDAgNIADBFAiEAzBdHL9cdcYMTDez5ndDGc97K
      JNAW/RmBgdE0XebKYZoCIDQm+PdLZ/twBUqZEwM3jSh8DLpezOd9XZnCo/VEa0F6
      -----END CERTIFICATE-----
    as2_partner: them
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
  pack:
    'on':
    - upload
    names: '*.pay'
    actions:
    - copy to=/ann/packed/
    batch_marker: '*.done'
  send:
    'on':
    - upload
    enabled: false
    users:
    - ann
    names: '*.edi'
    actions:
    - push connection=edi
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
    key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILi/haHPWuXQQn71oHe5iIyKf8YSQZpA7d8iH4YjPPuN
bans: {}
oidc: {}
user_oidc: {}
syslog: {}
