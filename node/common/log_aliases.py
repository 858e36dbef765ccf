"""The former names of log events, as of release c5eb477.

Log filters match on ``event``, and a line has only one such field. So a renamed event is logged a
second time under its former name, with the current name in ``alias_of``. All of these events are
rare or throttled.
"""

import re

_RENAMED = {
    "process was suspended": "this process stood still",
    "suspected peers changed": "suspicion changed",
    "founding of the cluster not recorded": "the founding could not be written",
    "still rejoining": "rejoining goes on",
    "need to rejoin not recorded": "the mark could not be written",
    "operator chose what to rejoin from": "an operator decides what a rejoining node takes",
    "relearning damaged rows": "damaged rows are learned anew",
    "outdated source skipped": "source of an older life",
    "state of peers not recorded": "not noted what was seen of peers",
    "doubt not settled yet": "a doubt cannot be settled yet",
    "catch-up moves to another peer": "catch-up goes on elsewhere",
    "small packs not included": "packs do not ride along",
    "slow fetch dropped": "slow fetch gave way",
    "objects of an accepted change unreadable": "objects of a promise",
    "not loaded at startup": "not loaded at the start",
    "rejoined without objects": "taken without its objects",
    "existence unknown, the journal is damaged": (
        "not known whether it exists, the journal is damaged"
    ),
    "change not applied": "cannot be applied",
    "disk low on space": "disk short of room",
    "disk has space again": "disk has room again",
    "scrub interrupted": "scrub broke off",
}
_REWORDED = (
    (
        re.compile(r"(.{1,100}) to (.{1,300}) failed: internal error"),
        "%s to %s broke off for a fault of ours",
    ),
    (
        re.compile(r"message dead-lettered: (.*?): (.*)", re.DOTALL),
        "a message to the dead letters: %s: %s",
    ),
    (
        re.compile(r"the broker did not confirm a close within (\d+) s"),
        "the broker did not answer a close within %s s",
    ),
)


def former_name(event: str) -> str | None:
    for pattern, former in _REWORDED:
        if found := pattern.fullmatch(event):
            return former % found.groups()
    return _RENAMED.get(event)
