"""The columns of a CSV file of users: their accepted titles, and how their cells are parsed."""

from __future__ import annotations

import re
import unicodedata
from contextlib import suppress
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any

from raftmft.features.accounts.importing.findings import expiry_of
from raftmft.immutable import immutable
from raftmft.node.config.common.spelling import new_name
from raftmft.node.config.tenants import User
from raftmft.text.amounts import Ambiguous, moment_of, size_of

_LAST_SECOND = timedelta(days=1, seconds=-1)
_SPELLINGS = {
    "user": "user, username, login, login name, account, account name, sftp user, sftp username, benutzer, "
    "benutzername, anmeldename, utilisateur, nom d'utilisateur, identifiant, usuario",
    "user_id": "user id, login id",
    "name": "name, nom, nombre",
    "password": "password, pass, passwd, pwd, pw, initial password, passwort, kennwort, mot de passe, contraseña",
    "password_hash": "password hash, hash, hashed password, passwort hash",
    "keys": "key, keys, public key, public keys, pubkey, ssh key, ssh keys, ssh public key, authorized keys, "
    "schlüssel, ssh schlüssel, öffentlicher schlüssel, clé publique, clave pública",
    "groups": "group, groups, member of, gruppe, gruppen, groupe, groupes, grupo, grupos",
    "enabled": "enabled, active, is active, status, aktiv, actif, activo",
    "disabled": "disabled, locked, inactive, blocked, gesperrt, deaktiviert",
    "read_only": "read only, nur lesen, schreibgeschützt, lecture seule, solo lectura",
    "must_change_password": "must change password, change password, require password change",
    "quota_bytes": "quota, quota size, disk quota, kontingent, speicherplatz, cuota",
    "max_files": "max files, quota files",
    "max_sessions": "max sessions, sessions, max connections, sitzungen",
    "max_upload_bytes": "max upload, max upload size, max file size",
    "upload_rate": "upload rate, upload bandwidth",
    "download_rate": "download rate, download bandwidth",
    "names": "names, allowed names, file patterns",
    "networks": "networks, network, allowed networks, allowed ip, allowed ips, ip, ip address, ip addresses, "
    "source ip, netze, ip adresse",
    "hours": "hours, allowed hours, login hours, zeiten",
    "protocols": "protocols, allowed protocols",
    "start_directory": "start directory, start dir, initial directory, startverzeichnis",
    "expires": "expires, expiry, expiry date, expiration, expiration date, expires at, expires on, valid until, "
    "end date, ablauf, ablaufdatum, gültig bis, date d'expiration, caducidad",
    "display_name": "display name, full name, real name, anzeigename, vollständiger name, nom complet, nombre completo",
    "first_name": "first name, given name, vorname, prénom",
    "last_name": "last name, surname, family name, nachname, nom de famille, apellido, apellidos",
    "email": "email, email address, mail, mail address, contact email, primary email, email adresse, mailadresse, "
    "courriel, adresse email, correo, correo electrónico",
    "note": "note, notes, remark, remarks, comment, comments, description, company, partner, department, contact, "
    "phone, notiz, bemerkung, kommentar, beschreibung, firma, telefon, commentaire, société, empresa",
    "number": "id, uid, no, nr, number, index",
}
NAMING = ("user", "name", "user_id")
"""The login names are in the first of these columns that exists. If that is not "name", "name" is the person's."""
NAME_PARTS = ("display_name", "first_name", "last_name", "name")
REPEATABLE = ("keys", "groups", "note", "number", "email", "display_name", "first_name", "last_name")
LEAST_BARE_BYTES = 1 << 20
"""A smaller size without a unit was most likely meant in MB or GB."""
_SIZES = ("quota_bytes", "max_upload_bytes", "upload_rate", "download_rate")
_FLAGS = ("enabled", "disabled", "read_only", "must_change_password")
_TRUTHS = dict.fromkeys("yes y true t 1 1.0 x on ja j wahr oui vrai si sí verdadero".split(), True) | dict.fromkeys(
    "no n false f 0 0.0 off nein falsch non faux falso".split(), False
)
_STATES = dict.fromkeys("enabled active aktiv actif activo".split(), True) | dict.fromkeys(
    "disabled inactive locked blocked expired suspended inaktiv gesperrt deaktiviert inactif inactivo".split(), False
)
_NO_LIMIT = ("none", "never", "unlimited", "no limit", "nie", "unbegrenzt")
_UNIT = re.compile(r"(.*?)[\s_(\[-]*(?:in[ _])?([kmgt]i?b|bytes)(?:/s)?[)\]]?", re.IGNORECASE)
_WHOLE = re.compile(r"(0|[1-9][0-9]*([., '\u2019][0-9]{3})*)([.,]0{1,2})?")
_EXAMPLES = {
    **dict.fromkeys(_FLAGS, "yes or no"),
    **dict.fromkeys(_SIZES, "a size with its unit, like 500 MB or 50 GiB"),
    "max_files": "a whole number",
    "max_sessions": "a whole number",
    "groups": "comma-separated names",
    "expires": "a date like 2027-03-01",
    "names": "patterns like *.csv,!*.exe",
    "networks": "networks like 192.0.2.0/24,!192.0.2.7",
    "hours": "times like Mon-Fri 08:00-18:00 Europe/Berlin",
    "protocols": "sftp, https, ftps, as2 or all",
    "start_directory": "a path like /in",
}


def _letters(text: str) -> str:
    return "".join(filter(str.isalnum, unicodedata.normalize("NFKD", text.casefold())))


_FIELDS = {_letters(spelling): field for field, spellings in _SPELLINGS.items() for spelling in spellings.split(",")}


@immutable
class Column:
    """A column. `field` is "" for an unknown title. `unit` comes from the title, for numbers without one."""

    title: str
    field: str
    unit: str = ""


def column_of(title: str) -> Column:
    """Returns the column for a header cell, ignoring case, accents and punctuation."""
    title = " ".join(title.split())[:100]
    letters = _letters(title)
    if letters in _FIELDS or title == "#":
        return Column(title, _FIELDS.get(letters, "number"))
    if (field := _FIELDS.get(letters.rstrip("0123456789"), "")) in REPEATABLE:
        return Column(title, field)
    match = _UNIT.fullmatch(unicodedata.normalize("NFKC", title))
    if match and (field := _FIELDS.get(_letters(match[1]), "")) in _SIZES:
        return Column(title, field, match[2])
    return Column(title, "")


def value_of(column: Column, cell: str, now: datetime) -> Any:
    """Returns the flag, limit or groups in a cell. Raises ValueError.

    The error quotes only an ambiguous number or date, because an unreadable value may be a password in the wrong
    column.
    """
    try:
        if column.field == "start_directory":
            return User.read({column.field: cell})[column.field]
        return _value(column, " ".join(cell.split()), now)
    except Ambiguous:
        raise
    except ValueError, KeyError:
        raise ValueError(f"write {_EXAMPLES[column.field]}") from None


def _value(column: Column, cell: str, now: datetime) -> Any:
    field = column.field
    word = cell.casefold()
    if field in _FLAGS:
        is_state = word in _STATES and field in ("enabled", "disabled")
        return _STATES[word] == (field == "enabled") if is_state else _TRUTHS[word]
    if field == "groups":
        return [new_name("group", name.strip()) for name in re.split("[,;|]", cell) if name.strip()]
    if field in ("names", "networks", "hours", "protocols"):
        if word in ("none", "never") or (field == "names" and re.search(r"[^,;!] [!*]", cell)):
            raise ValueError  # no limit, or nothing allowed? One pattern, or two?
        return User.read({field: cell})[field]
    if word in _NO_LIMIT:
        return None
    if field == "expires":
        return expiry_of(moment_of(_without_month_name(cell), now, day=_LAST_SECOND).timestamp())
    if field in _SIZES:
        return _size(cell.removesuffix("/s") if field.endswith("_rate") else cell, column.unit)
    if not _WHOLE.fullmatch(cell):
        raise ValueError
    return size_of(cell)


def _without_month_name(cell: str) -> str:
    for form in ("%d %b %Y", "%d %B %Y", "%b %d %Y", "%B %d %Y"):
        with suppress(ValueError):
            return datetime.strptime(re.sub("[-,. ]+", " ", cell), form).date().isoformat()
    return cell


def _size(cell: str, unit: str) -> int:
    if re.fullmatch(r"[0-9]([.,][0-9]{1,15})?[Ee][-+]?[0-9]{1,2}", cell):  # as spreadsheets save a long number
        cell = f"{Decimal(cell.replace(',', '.')):.6f}"
    is_bare = cell[-1:].isdigit()
    size = size_of(f"{cell} {unit}" if is_bare else cell)
    if (is_bare and not unit and 0 < size < LEAST_BARE_BYTES) or (not size and re.search("[1-9]", cell)):
        raise ValueError
    return size
