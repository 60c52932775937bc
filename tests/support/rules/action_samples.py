"""A valid line for every kind of action, with the fields that its rule needs. All secrets contain "sesame".

The lines spell things as people do on the command line: explicit defaults, other words for yes, and files with CRLF.
"""

from tests.support.rules.action_world import CA_PEM

_CA = "ca='" + CA_PEM.replace("\n", "\r\n") + "'"
_INSPECT = {"on": ["inspect"]}
_MAIL = "server=smtp.example.com from=a@example.com to=b@example.com user=u password='sesame\n'"
LINES: dict[str, tuple[str, dict[str, object]]] = {
    "webhook": (
        f"webhook url='https://example.com/?a={{{{name}}}}&b' secret=sesame headers='A: sesame' proxy= {_CA}",
        {"names": "*.csv,!tmp*", "min_bytes": 1001, "users": ["b", "a"], "networks": "192.0.2.0/24"},
    ),
    "command": (
        "command run=\"/bin/true 'a b' {{name}}\" timeout=60s file=source to={{name}}.gz",
        {"attempts": 3, "enabled": False},
    ),
    "mail": (f"mail {_MAIL} subject='one\ntwo' body='a\r\nb\n' tls=starttls", {"on": ["login", "quota"]}),
    "report": (
        f"report partner=demo period=week zone=Europe/Berlin {_MAIL}",
        {"on": ["schedule"], "schedule": "0 7 * * mon"},
    ),
    "push": (
        f"push server=example.com user=u host_key=SHA256:{'B' * 43} password=sesame temporary=False overwrite=TRUE",
        {},
    ),
    "amqp": (
        "amqp server=example.com user=u password=sesame routing_key=q vhost=/",
        {"on": ["schedule"], "schedule": "30 6 * * mon-fri Europe/Berlin"},
    ),
    "kafka": ("kafka server=example.com topic=t key= user=u password=sesame mechanism=scram-sha-256", {}),
    "copy": ("copy to=a/ exists=NUMBER", {"note": "<b>'"}),
    "move": ("move overwrite=yes to='/demo/a b/'", {}),
    "rename": ("rename to={{stem}}.old", {}),
    "delete": ("delete", {}),
    "unzip": ("unzip to=. entries=50 encoding=CP866 limit=1GiB password=sesame", {}),
    "convert": ("convert from=IBM-1141 newline=CRLF to={{date:%Y/%m@europe/berlin}}/{{stem}}.{{ext}}", {}),
    "zip": ("zip to={{stem}}.zip exists=number", {}),
    "decrypt": ("decrypt key='-----BEGIN PGP PRIVATE KEY BLOCK-----\nsesame' passphrase=sesame mdc=no", {}),
    "encrypt": ("encrypt key='-----BEGIN PGP PUBLIC KEY BLOCK-----\nsesame' armor=true limit=1MiB", {}),
    "http": ("http url=https://example.com/scan headers='A: sesame'", _INSPECT | {"hold": True}),
    "icap": ("icap url=icap://example.com/av", _INSPECT),
}
