"""Links between accounts and company logins.

An account's ``links`` map labels to subjects. The first link at an issuer is labeled with the
issuer's name, and a further one with ``ISSUER+HASH``. Further links exist only beside the first, so
removing that one ends every login at the issuer.

Some issuers give one person several subjects, but also a user ID that all of the person's tokens
have:

- Okta puts the user ID into ``sub`` of an ID token, and into ``uid`` of an access token. The
  ``sub`` of an access token is the person's login name, which can change and pass to another
  person.
- Entra ID gives each application its own ``sub``, and puts the user ID into ``oid``. A link spells
  that ID ``oid:GUID``.

Other issuers may let people edit claims of the same names, so a user ID counts only in a token that
has the provider's form.
"""

import re
from collections.abc import Mapping
from hashlib import sha256
from shlex import quote
from typing import Any

Links = Mapping[str, str]
LinksPatch = dict[str, str | None]

GUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)

_FURTHER = re.compile(r"(?P<issuer>[^+]+)\+[0-9a-f]{8}")
_OKTA_USER = re.compile(r"00u[0-9A-Za-z]+")
_OKTA_USER_OR_CLIENT = re.compile(r"(00u|0oa)[0-9A-Za-z]+")


def identity(claims: Mapping[str, Any]) -> tuple[str, str]:
    """Returns the subject and the user ID of a verified JWT. The user ID is empty if the JWT has
    none."""
    subject, uid, oid, tenant = (str(claims.get(name)) for name in ("sub", "uid", "oid", "tid"))
    if _OKTA_USER.fullmatch(uid) and "cid" in claims and isinstance(claims.get("scp"), list):
        # A person must not gain the links of another user or of a client by choosing its ID as a
        # login name.
        return uid if _OKTA_USER_OR_CLIENT.fullmatch(subject) else subject, uid
    if GUID.fullmatch(oid) and GUID.fullmatch(tenant) and tenant in claims["iss"].split("/"):
        return subject, f"oid:{oid}"
    return subject, ""


def candidates(subject: str, user_id: str) -> list[str]:
    """Returns the subjects by which a login may be linked, in order of precedence. The subject
    comes first, so that a link that was stored without a user ID keeps leading to its account."""
    return [subject, user_id] if user_id else [subject]


def admitting(links: Links, issuer: str, subject: str, user_id: str) -> str:
    """Returns the label of the link that admits this login, or an empty string. A link to an Okta
    login name admits no person whose user ID differs from the linked one, because the name must
    have been reassigned."""
    linked = at(links, issuer)
    if (
        _OKTA_USER.fullmatch(user_id)
        and subject != user_id
        and any(map(_OKTA_USER.fullmatch, linked.values()))
    ):
        return ""
    return next((label for label, each in linked.items() if each == subject), "")


def issuer_of(label: str) -> str:
    found = _FURTHER.fullmatch(label)
    return found["issuer"] if found else label


def is_further(label: str) -> bool:
    return issuer_of(label) != label


def at(links: Links, issuer: str) -> dict[str, str]:
    """Returns the links at one issuer, beginning with the first."""
    return {label: links[label] for label in sorted(links) if issuer_of(label) == issuer}


def in_force(links: Links) -> Links:
    """Drops the further links whose first link is gone."""
    return {label: subject for label, subject in links.items() if issuer_of(label) in links}


def further_label(issuer: str, subject: str) -> str:
    """Unlike the issuer's name, this label never passes to another subject."""
    return f"{issuer}+{sha256(subject.encode(errors='replace')).hexdigest()[:8]}"


def adding(links: Links, issuer: str, subject: str) -> LinksPatch:
    """Returns the merge patch that links ``subject`` beside the present links."""
    return {
        admitting(links, issuer, subject, "")
        or (further_label(issuer, subject) if issuer in links else issuer): subject
    }


def replacing(links: Links, issuer: str, subject: str) -> LinksPatch:
    """Returns the merge patch that makes ``subject`` the only link at the issuer."""
    return {**dict.fromkeys(at(links, issuer)), issuer: subject}


def removing(links: Links, issuer: str, subject: str) -> LinksPatch:
    """Returns the merge patch that unlinks only ``subject``.
    If that was the first link, another one takes its label."""
    linked = at(links, issuer)
    patch: LinksPatch = {label: None for label, each in linked.items() if each == subject}
    heir = next((label for label in linked if label not in patch), None)
    if issuer in patch and heir:
        patch |= {issuer: linked[heir], heir: None}
    return patch


def command(words: str, subject: str, option: str = "") -> str:
    """Returns a ``gitquorum`` command whose last argument is a subject.
    A subject may look like an option."""
    parts = (option, "--", quote(subject)) if subject.startswith("-") else (quote(subject), option)
    return " ".join(filter(None, ("gitquorum", words, *parts)))


def advice(issuer: str, subject: str) -> str:
    """Tells a person how to get a login linked.
    The commands keep every link that the account has."""
    link = command(f"user link NAME {issuer}", subject, "--add")
    return f"ask an admin to run {link} (a new account needs gitquorum user add NAME first)"
