"""Disabling and removing, with ``--revoke`` and ``--hand-over``.
The rights change by exactly what the preview has listed."""

from tests.stateful.rights import commands, facts
from tests.stateful.rights.edits import perform, preview
from tests.stateful.rights.model import OPERATOR
from tests.stateful.rights.offboarding import depart
from tests.stateful.rights.rules import credentials, edit, owners, rule, situation
from tests.stateful.rights.rules.protection import RELEASES
from tests.stateful.scenario import NoEffect, require

JOINED = situation("a successor joins a rule", "hand_over_a_rule")
_STOPPING = {
    "token": "token",
    "login": "login",
    "members": "membership",
    "grants": "grant",
    "creators": "grant",
}
"""The kind of effect by which a preview lists each fact about an account."""


@edit(2)
def leave(s, leaver=None, successor=None):
    leaver = leaver or (s.account() if s.chance(0.8) else s.group())
    if successor is None and s.chance(0.6):
        successor = _successor(s, leaver)
    kind = s.model[leaver].kind
    action = "disable" if kind == "user" and s.chance(0.7) else "remove"
    return depart(
        kind,
        action,
        s.name(leaver),
        revoke=s.chance(0.4),
        successor=s.name(successor) if successor else "",
        known=set(s.model.tokens),
    )


@rule(3)
def leave_after_a_preview(s):
    if s.chance(0.5):
        perform(s, credentials.create_token(s))
    _leave_as_previewed(s)


@rule(2)
def hand_over_a_rule(s):
    """The only account that a rule names leaves.
    It or its successor may have been renamed since the rule was made."""
    repository = s.repository()
    leaver = s.pick(each for each in s.model.living("user") if not s.model[each].disabled)
    lists = {field: [s.name(leaver)] for field in ("push", "force")[: s.pick((1, 2))]}
    perform(s, commands.protect(s.name(repository), RELEASES, **lists)._replace(by=OPERATOR))
    if s.chance(0.3):
        perform(s, commands.protect(s.name(repository), "refs/heads/*")._replace(by=OPERATOR))
    successor = _successor(s, leaver)
    if s.chance(0.4):
        perform(s, owners.rename_owner(s, s.pick((leaver, successor))))
    _leave_as_previewed(s, leaver, successor)
    s.counts[JOINED] += successor in s.model[repository].rules[RELEASES].push


def _leave_as_previewed(s, *people):
    for _ in range(3):  # a former name is refused
        departure = leave(s, *people)
        shown = preview(s, departure, *departure.words, "--dry-run")
        if shown:
            break
    else:
        raise NoEffect
    name = s.model.name_of(s.model.names[departure.words[2]])
    listed = {
        (each["kind"], each["record"]) for each in shown["effects"] if each["fate"] == "stops"
    }
    for kind, record, *rest in facts.of_model(s.model) if departure.words[0] == "user" else ():
        is_own = record == name if kind in ("token", "login") else rest[:1] == [name]
        require(
            kind not in _STOPPING or not is_own or (_STOPPING[kind], record) in listed,
            f"the preview omits {kind} {record} {rest}",
        )
    perform(s, departure._replace(changes=shown["changes"]))


def _successor(s, leaver):
    return s.pick(
        each for each in s.model.living("user") if each != leaver and not s.model[each].disabled
    )
