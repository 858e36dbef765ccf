"""Runs commands that change rights, and requires that their outcome is one that the model has for
some order of them."""

from collections.abc import Callable
from copy import deepcopy
from functools import partial
from itertools import permutations, product
from typing import NamedTuple

from node.cli.client.errors import Exit
from tests.longruns.accidents.deployment import Violation
from tests.stateful.cluster import NODES
from tests.stateful.rights import facts
from tests.stateful.rights.decisions import ADMIN, caller_of, rank_of
from tests.stateful.rights.model import OPERATOR, Credential, Refused
from tests.stateful.scenario import require


class Edit(NamedTuple):
    words: tuple[str, ...]
    effect: Callable[[Editing], None]
    """Does to the model what the manual says about the command.
    It raises ``Refused`` if the command must fail."""
    by: Credential | None = None
    """Who runs the command. By default, ``perform`` chooses."""
    token: str = ""
    """The name of the token whose secret the command prints."""
    alternative: Callable[[Editing], None] | None = None
    """Another effect that the manual allows."""
    changes: list | None = None
    """The changes that a preview has listed."""
    move: Callable[[Editing], None] | None = None
    """The part of the effect that only changes a name, and is therefore not among the listed
    changes."""


class Editing:
    """One command's access to the model.
    Like the command, it knows only names, whose meaning another command may change."""

    def __init__(self, model, by, result=None):
        self.model = model
        self.caller = caller_of(model, by)
        self.result = result if result and not result.code else None
        """What the command has printed, if it has succeeded."""
        self.renamed = []
        """The present name for each former name that the command has used."""

    def find(self, name, kind=None):
        """Returns the number of an existing repository or owner."""
        model = self.model
        number = self.model.names.get(name)
        self.require(
            number is not None
            and model.exists(number)
            and kind in (None, getattr(model[number], "kind", None))
        )
        if model.name_of(number) != name:
            self.renamed.append(model.name_of(number))
        return number

    def administered(self, name, kind=None):
        """Returns the repository or owner, of which the caller must be an admin."""
        number = self.find(name, kind)
        self.require_admin(number)
        return self.model[number]

    def require_admin(self, target=None):
        self.require(rank_of(self.model, self.caller, target) >= ADMIN)

    def require(self, condition):
        if not condition:
            raise Refused


def perform(s, *edits):
    """Runs the commands at once, each through another node. Returns whether each has succeeded.

    A command is repeated if the other one has got in its way, and it asks for that.
    """
    edits = [edit._replace(by=edit.by or _caller_for(s, edit)) for edit in edits]
    calls = [
        partial(_run, s, edit, node)
        for edit, node in zip(edits, s.rng.sample(NODES, len(edits)), strict=True)
    ]
    results = s.cluster.at_once(calls, s.rng) if len(calls) > 1 else [calls[0]()]
    for number, result in enumerate(results):
        if len(calls) > 1 and (
            result.code == Exit.UNAVAILABLE or (result.code and edits[number].words[0] == "restore")
        ):
            s.counts["(commands that had to be repeated)"] += 1
            results[number] = calls[number]()
    for edit, result in zip(edits, results, strict=True):
        if edit.token and not result.code:
            s.secrets[edit.token] = result.json["token"]
    shown = s.shown()
    possible = []
    problems = []
    choices = [
        [edit, edit._replace(effect=edit.alternative)] if edit.alternative else [edit]
        for edit in edits
    ]
    variants = product(*choices)
    for order in (
        order for each in variants for order in permutations(zip(each, results, strict=True))
    ):
        try:
            model = s.model
            for edit, result in order:
                model = (
                    model
                    if _has_lost_its_name(s.model, model, edit, result)
                    else _outcome(model, edit, result)
                )
            problem = facts.difference(shown, facts.of_model(model))
            if problem:
                raise Violation(f"the cluster {problem}")
        except Violation as violation:
            problems.append(
                f"after {', then '.join(repr(' '.join(edit.words)) for edit, _ in order)}: "
                f"{violation}"
            )
        else:
            possible.append(model)
    require(possible, "; and ".join(dict.fromkeys(problems)))
    if len(edits) == 1 and not results[0].code:
        _check_changes(s, edits[0], results[0].json, shown)
    s.model, *others = possible
    # A former name that only one of the possible orders leaves behind is not used.
    for other in others:
        s.model.names = {
            name: number
            for name, number in s.model.names.items()
            if other.names.get(name) == number
        }
    return [not result.code for result in results]


def preview(s, edit, *words):
    """Runs the command that previews an edit, and returns what it prints.
    Returns ``None`` if it is rightly refused."""
    result = s.cluster.command(s.pick(NODES), "", *words, "--json")
    s.require_as_modeled("after a preview")
    if result.code:
        _outcome(s.model, edit, result)
    return None if result.code else result.json


def _check_changes(s, edit, printed, shown):
    """The rights must have changed by exactly what the preview and the result list."""
    for what, changes in ("preview", edit.changes), ("result", printed.get("changes")):
        if changes is not None:
            before = (
                _applied(s.model, edit._replace(effect=edit.move), OPERATOR).model
                if edit.move
                else s.model
            )
            problem = facts.difference(shown, facts.changed(before, changes))
            require(
                not problem,
                f"beyond the changes that the {what} of {' '.join(edit.words)} lists, "
                f"the cluster {problem}",
            )
            s.counts[f"(the changes of a {what} are compared)"] += 1


def _run(s, edit, node):
    s.cluster.record(f"{edit.by} begins a command at {node}")
    return s.cluster.command(node, s.secret_of(edit.by), *edit.words, "--json")


def _caller_for(s, edit):
    """Usually chooses a credential that has the right, and sometimes any."""
    credentials = s.credentials()
    s.rng.shuffle(credentials)
    if s.chance(0.1):
        return credentials[0]
    return next((each for each in credentials[:6] if _applied(s.model, edit, each)), OPERATOR)


def _applied(model, edit, by, result=None):
    """Returns the ``Editing`` of a changed copy of the model, or ``None`` if the command must be
    refused."""
    try:
        editing = Editing(deepcopy(model), by, result)
        edit.effect(editing)
    except Refused:
        return None
    return editing


def _has_lost_its_name(before, model, edit, result):
    """Whether the command has failed while the other one gave a name in it to another repository.
    It may then be refused."""
    return result.code and any(
        before.names[word] != model.names[word] for word in edit.words if word in before.names
    )


def _outcome(model, edit, result):
    """Returns the model after the command. Raises ``Violation`` if the exit code is wrong.

    A command that has nothing to change may end either way. One that gets a former name may fail,
    if it gives the present one.
    """
    editing = _applied(model, edit, edit.by, result)
    if result.code:
        is_justified = (
            not editing
            or editing.model == model
            or any(name in result.err for name in editing.renamed)
        )
        if not is_justified:
            raise Violation(
                f"{edit.by} may run {' '.join(edit.words)}, but it failed: {result.err.strip()}"
            )
        return model
    unchecked = None if editing else _applied(model, edit, OPERATOR)
    if not editing and not (unchecked and unchecked.model == model):
        raise Violation(
            f"{edit.by} ran {' '.join(edit.words)} with exit code 0, but it must be refused"
        )
    return editing.model if editing else model
