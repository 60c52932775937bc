"""Rewords the state machine's error messages for display.

Add nothing here. Edit the text of a rejection where it is raised (core/DESIGN.md, "Message texts"), and delete its
entry if it has one. `reworded` is applied only where an error leaves the program: in the admin API, in the CLI, and in
replies to file transfer clients.
"""

from __future__ import annotations

PARTNER_REFUSED = "the partner refused"
"""Begins the detail of a refused AS2 message, which is all that release 0.5.0 has stored of that outcome.

It cannot be reworded. It is here because as2/mdn.py writes it and core/as2/ reads it, and neither may import the other.
"""
REWORDED = {
    # Files and directories
    "no rule gives the right: {}": "no grant gives the right: {}",
    "the user may only read": "the user is read-only",
    "is used up ({} bytes, unfinished uploads included); remove something first": (
        "is used up ({} bytes, including unfinished uploads); remove files first"
    ),
    "files is used up; remove something first": "files is used up; remove files first",
    "a session has at most {} files open to": "a session can have at most {} files open to",
    "{} was made by another session meanwhile": "{} was created by another session in the meantime",
    "{} waits for its inspection; try again later": "{} is pending inspection; try again later",
    "a file in the directory waits for its inspection": "a file in the directory is pending inspection",
    "a file is put together from at most {} others": "a file can be assembled from at most {} other files",
    "at most {} names are moved there at once; move them in parts": (
        "at most {} names can be moved there in one operation; move them in parts"
    ),
    "a file with several names cannot be moved there; copy it": (
        "a file with hard links cannot be moved there; copy it instead"
    ),
    "all names of a file are under one rule of one mount; copy it": (
        "a hard link must stay under the same grant and mount; copy the file instead"
    ),
    "a directory has one name only": "a directory cannot have hard links",
    "the file is gone with its folder": "the file was removed together with its folder",
    "{} leads in a circle": "{} is part of a loop",
    "a link in a shared folder does not lead out of it": "a link in a shared folder cannot point outside the folder",
    "the node was taken for dead or restarted meanwhile": "the node was declared dead or has restarted",
    "the member list changed; have the chunks acknowledged again": (
        "the cluster's members changed during the upload; try again"
    ),
    "a backslash in a path is written \\\\, a byte that is no text \\xNN": (
        "in a path, write a backslash as \\\\ and a byte that is not UTF-8 as \\xNN"
    ),
    "a path is /USER/path, like": "a path has the form /USER/path, like",
    "a folder is /USER or /USER/path": "a directory has the form /USER or /USER/path",
    # Inspection and rules
    "files of this name are inspected, and a link cannot be;": (
        "files with this name must be inspected, which is not possible for a link;"
    ),
    "files are inspected there; move them one by one": (
        "files at the destination must be inspected; move them one by one"
    ),
    "the rules of inspection or the file changed meanwhile": "the inspection rules or the file changed in the meantime",
    "no file is held as {}; see": "there is no pending file {}; see",
    "the quarantine does not take it: {}": "the file cannot be moved to quarantine: {}",
    "the event has gone on meanwhile": "the event has changed state in the meantime",
    "this is no rule": "the rule is not valid",
    # Users, groups and folders
    "{} exists already": "{} already exists",
    "there are {} administrators already; remove some": "the limit of {} administrators is reached; remove one first",
    "there are {} admin tokens already; revoke some": "the limit of {} admin tokens is reached; revoke one first",
    "there are {} rules already; remove some": "the limit of {} rules is reached; remove one first",
    "there are {} bans already; remove some, or": "the limit of {} bans is reached; remove some, or",
    "there are {} tokens already; wait": "the limit of {} join tokens is reached; wait",
    "there are {} authorities already;": "the limit of {} certificate authorities is reached;",
    "there are {} revocations already; take a new authority": (
        "the limit of {} revocations is reached; switch to a new certificate authority"
    ),
    "there are {} holds already; hold directories in place of their files": (
        "the limit of {} legal holds is reached; place holds on directories instead of single files"
    ),
    "there is an administrator {} already;": "the administrator {} already exists;",
    "there is an authority of this name or key already:": (
        "a certificate authority with this name or key already exists:"
    ),
    "there is a hold {} already;": "the legal hold {} already exists;",
    "{} has its {} sessions already; end one first": "{} has reached the limit of {} sessions; end one first",
    "has this key already ({}); to change its limits remove it first": (
        "already has this key ({}); to change its restrictions, remove it first"
    ),
    "a user name has 1 to 64": "a user name must have 1 to 64",
    "'s name has 1 to 64": "'s name must have 1 to 64",
    "the folder {} stands at {} already; revoke it, or choose another place": (
        "the folder {} is already mounted at {}; revoke that grant, or choose another path"
    ),
    "two grants are for the same path; make one of them": "two grants are for the same path; combine them into one",
    "a grant has the texts {}": "a grant consists of the strings {}",
    "' is no right; known are {}": "' is not a right; the rights are {}",
    "' is no time like": "' is not a time like",
    "' are no hours like": "' is not a schedule like",
    "a {} has no '{}'; known are {}": "a {} has no field '{}'; the fields are {}",
    "there is no option '{}'; known are {}": "there is no option '{}'; the options are {}",
    "; to remove it all the same:": "; to remove it anyway:",
    "a manager's users are in its groups, and in no others: give some of {}": (
        "a manager's users must belong only to groups that it manages: choose from {}"
    ),
    "another large change is in progress, and none was made": (
        "another large change is in progress, so nothing was changed"
    ),
    "too many changes are under way; try again in ten minutes, or with fewer": (
        "too many changes are in progress; try again in ten minutes, or with fewer changes"
    ),
    "the changes took too long to arrive, and none was made": (
        "the changes took too long to arrive, so nothing was changed"
    ),
    "this is no list of changes": "the list of changes is not valid",
    "or make one by raftmft admin add": "or create one with raftmft admin add",
    "the invitation has ended; ask for another": "the invitation has expired; ask for a new one",
    # Credentials
    "a password has at least {} of: small letters, capitals, digits, other characters": (
        "a password must contain at least {} of these: lowercase letters, uppercase letters, digits, other characters"
    ),
    "a password has at least {} characters": "a password must have at least {} characters",
    "a password does not contain its user's name": "a password must not contain the user's name",
    "' is no address and no network like": "' is not an address or a network like",
    "' has bits set behind its prefix;": "' has host bits set;",
    "{} is every address there is": "{} covers all addresses",
    "the key's options are damaged at": "the key's options are malformed at",
    "is not taken here; known are from,": "is not supported; the supported options are from,",
    "a key has at most {} sources; name whole networks": (
        "a key can have at most {} source addresses; give whole networks"
    ),
    "from only says from where the key does not count; add where it does, like *": (
        "from has only negated patterns; add the allowed addresses, like *"
    ),
    "' is of host names, and those are not looked up;": "' is a host name, and host names are not resolved;",
    "the key's curve does not fit its type": "the key's curve does not match its type",
    "; make an ed25519 key": "; generate an ed25519 key",
    "refuse it, so that the user could never log in; leave it out": (
        "refuse it, so the user could never log in; remove that character"
    ),
    "a rotation is under way: end it by raftmft hostkey rotate --now, "
    "or take its keys back by raftmft hostkey remove": (
        "a rotation is in progress: finish it with raftmft hostkey rotate --now, "
        "or cancel it with raftmft hostkey remove"
    ),
    "no rotation of host keys is under way; raftmft hostkey rotate begins one, with --overlap 0s one "
    "without a transition": (
        "no rotation of host keys is in progress; "
        "start one with raftmft hostkey rotate (--overlap 0s switches immediately)"
    ),
    ": make one by raftmft hostkey add ecdsa": ": create one with raftmft hostkey add ecdsa",
    "would lock out who logs in by Ed25519 keys alone": "would lock out the users who have only Ed25519 keys",
    "host keys are of different types out of {}": "each host key must have a different type, one of {}",
    "an overlap has at most {} days": "an overlap can last at most {} days",
    # Members
    "the cluster is not made yet": "the cluster is not initialized yet",
    "a token lives for more than nothing and at most 30 days": (
        "a token's lifetime must be more than 0 and at most 30 days"
    ),
    "the token is not known here: forged, long expired, or of another cluster; make one with": (
        "the token is not known: it is forged, expired long ago, or belongs to another cluster; create one with"
    ),
    "the token was used already; make another with": "the token was already used; create another with",
    "the token has expired; make another with": "the token has expired; create another with",
    "{} is called otherwise and cannot be replaced so": "{} has a different name and cannot be replaced by this host",
    "another member was cut off meanwhile, who may know this key": (
        "another member, which may know this key, was removed in the meantime"
    ),
    "the member that is asked for runs already": "that member is already running",
    "is the only member that stores files; let another join first": (
        "is the only member that stores files; add another member first"
    ),
    # Retention
    "it is under a legal hold, and stays as it is": "it is under a legal hold and cannot be changed",
    "this folder is write-once: what is in it stays as it is; use a new name": (
        "this folder is write-once, so its files cannot be changed; use a new name"
    ),
    "; first change that by raftmft retention set": "; change that first with raftmft retention set",
    "; with three or more, one may be lost": "; with three or more, one can be unavailable",
    "are one person, since who makes a token knows it; have each keeper make their own": (
        "count as one person, because whoever creates a token knows it; each keeper must create their own"
    ),
    "only two keepers could ever lift this, and there are fewer: first run": (
        "only two keepers together could lift this protection later, and fewer are set: first run"
    ),
    ": this takes two keepers, and {} is none;": ": this requires two keepers, and {} is not one;",
    "files would come back to {} from there;": "files would be archived back to {} from there;",
    "0 to {} versions are kept, in 0 bytes or more": (
        "the number of versions must be 0 to {}, and their size limit must not be negative"
    ),
    "say when files go to the archive": "specify when files move to the archive",
    "an upload to that name is under way; wait for its end": (
        "an upload to that name is in progress; wait until it ends"
    ),
    # Audit log
    "does not fit those before it;": "does not match the hash chain;",
    "they do not fit the chain": "they do not match the hash chain",
    # Values
    "{} is no host: give": "{} is not a valid host: give",
    "{} is no address that other hosts could dial:": "{} is not an address that other hosts can connect to:",
    "{} is no address: give": "{} is not a valid address: give",
}
"""Part of a message -> its replacement. `{}` stands for a variable part, which is kept as it is."""

_ENTRIES = [
    (old.removeprefix("{}").removesuffix("{}").split("{}"), new.removeprefix("{}").removesuffix("{}").split("{}"))
    for old, new in REWORDED.items()
]


def reworded(message: str) -> str:
    """Returns the message with the first matching entry of REWORDED applied."""
    for old, new in _ENTRIES:
        if old[-1] in message and (replaced := _replace(message, old, new)) is not None:
            return replaced
    return message


def _replace(message: str, old: list[str], new: list[str]) -> str | None:
    """Replaces each piece of `old` with that of `new`. Returns None unless all the pieces occur, in order."""
    result = ""
    rest = message
    for old_piece, new_piece in zip(old, new, strict=True):
        before, found, rest = rest.partition(old_piece)
        if not found:
            return None
        result += before + new_piece
    return result + rest
