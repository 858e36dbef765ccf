"""The type of a protection rule, and what each of its fields means.

Each field is declared once, with its default and a ``RuleField``. Edits, restores, imports and
descriptions go through ``FIELDS``, and treat a field by its kind. ``protect.py`` judges pushes by
the fields, and ``pulls/requirements.py`` judges merges.
"""

from collections.abc import Mapping
from enum import StrEnum, auto
from typing import Annotated, Any, Literal, NamedTuple, get_args

import msgspec

from node.protocol.features import Feature
from node.protocol.model.names import check_owner, check_token_name
from node.records.access.entries import Role

CONTEXTS_MAX = 100
"""How many statuses one rule may require."""
CONTEXT_LENGTH_MAX = 255
APPROVALS_MAX = 10

EVERY_WRITER = ("write",)
CREDENTIAL_PREFIX = "token:"
"""Among a rule's ``reporters``, this and a label stand for one of the repository's tokens or CI
jobs."""

_ROLES = get_args(Role)

Names = tuple[str, ...]
RuleJson = Mapping[str, Any]
"""A rule as JSON. A field that is absent has its default."""


class Aspect(StrEnum):
    """What a field restricts."""

    REFS = "refs"
    STATUSES = "the statuses"
    """It has an effect only if the rule requires statuses or is strict."""
    REVIEW = "review"
    """It has an effect only if the rule requires pull requests."""


class Holds(StrEnum):
    """What a field holds, and so which change weakens the rule."""

    PERMITTED = auto()
    """Who may do something. Another name weakens the rule."""
    EXEMPT = auto()
    """Who is exempt from the aspect's requirements. Another name weakens the rule."""
    TRUSTED = auto()
    """Who can meet the aspect's requirements. Another name weakens the rule."""
    CONTEXTS = auto()
    """Required statuses. Removing one weakens the rule."""
    COUNT = auto()
    """A required number. Lowering or removing it weakens the rule."""
    FLAG = auto()
    """Whether something is required. Turning it off weakens the rule."""
    ECHO = auto()
    """What a client of GitHub's API expects to read back. It has no effect."""


class RuleField(NamedTuple):
    aspect: Aspect
    holds: Holds
    label: str
    """The field's name in a summary of the rule."""
    effect: str = ""
    """Completes "let NAME" for a list of names, and "stop requiring" for a flag or a count."""
    verb: str = ""
    """Completes "the right to" for a list of names, unless ``label`` does."""
    feature: Feature | None = None
    """What the cluster's level must allow before the field may be set."""
    name: str = ""
    default: Any = None
    """This and ``name`` are taken from ``Protection``."""

    @property
    def lists_names(self) -> bool:
        return self.holds in (Holds.PERMITTED, Holds.EXEMPT, Holds.TRUSTED)

    @property
    def is_list(self) -> bool:
        return self.lists_names or self.holds is Holds.CONTEXTS

    def of(self, rule: RuleJson) -> Any:
        """Returns the field's value in a rule, with a list in place of a tuple."""
        value = rule.get(self.name, self.default)
        return list(value) if isinstance(value, tuple) else value

    def is_set(self, rule: RuleJson) -> bool:
        value = self.of(rule)
        return bool(value) if self.holds is Holds.CONTEXTS else value != self.of({})

    def text(self, rule: RuleJson) -> str:
        value = self.of(rule)
        if self.holds is Holds.FLAG:
            return self.label
        shown = (", ".join(value) or "nobody") if isinstance(value, list) else value
        return f"{self.label}: {shown}"

    def stricter(self, one: Any, other: Any) -> Any:
        """Returns the value of a requirement that demands what both values demand."""
        if one is None or other is None:
            return other if one is None else one
        if self.holds is Holds.CONTEXTS:
            return list(dict.fromkeys([*one, *other]))
        return max(one, other)


class Protection(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The protection rule for one ref pattern.
    Its lists of names contain roles, accounts and groups."""

    push: Annotated[Names, RuleField(Aspect.REFS, Holds.PERMITTED, "push", "push to {refs}")] = (
        "write",
    )
    force: Annotated[
        Names, RuleField(Aspect.REFS, Holds.PERMITTED, "force", "force-push or delete {refs}")
    ] = ("admin",)
    """Who may rewind or delete the refs, or move a tag.
    These users must also be allowed by ``push``."""
    statuses: Annotated[
        tuple[str, ...] | None, RuleField(Aspect.STATUSES, Holds.CONTEXTS, "statuses")
    ] = None
    """The contexts that must be ``success`` on a commit before a ref may point to it.
    An empty list requires nothing."""
    strict: Annotated[
        bool,
        RuleField(
            Aspect.STATUSES,
            Holds.FLAG,
            "strict",
            "that a new commit of {refs} contains the current one",
        ),
    ] = False
    """It holds even if ``force`` would allow a rewind, and also forbids deletions."""
    bypass: Annotated[
        Names, RuleField(Aspect.STATUSES, Holds.EXEMPT, "bypass", "bypass the statuses of {refs}")
    ] = ()
    terraform: Annotated[
        Literal["contexts", "checks"] | None, RuleField(Aspect.STATUSES, Holds.ECHO, "terraform")
    ] = None
    """The argument in which Terraform has listed ``statuses`` (``status_checks.py``)."""
    reporters: Annotated[
        Names,
        RuleField(
            Aspect.STATUSES,
            Holds.TRUSTED,
            "reported by",
            "report statuses for {refs}",
            "report statuses",
        ),
    ] = EVERY_WRITER
    """Whose reports count (``reporters.py``). If it is empty, nobody's do."""
    approvals: Annotated[
        Annotated[int, msgspec.Meta(ge=0, le=APPROVALS_MAX)] | None,
        RuleField(Aspect.REVIEW, Holds.COUNT, "approvals", "pull requests for {refs}"),
    ] = None
    """If it is set, the branches move only by the merge of a pull request with so many approvals.
    ``statuses`` and ``strict`` then apply to the pull request's head."""
    approvers: Annotated[
        Names,
        RuleField(
            Aspect.REVIEW,
            Holds.TRUSTED,
            "approvers",
            "approve pull requests into {refs}",
            "approve",
        ),
    ] = EVERY_WRITER
    """Whose approvals count. If it is empty, nobody's do."""
    code_owners: Annotated[
        bool,
        RuleField(
            Aspect.REVIEW, Holds.FLAG, "code owners", "the approval of code owners for {refs}"
        ),
    ] = False
    """Whether each path that a merge changes also needs the approval of one of its owners."""
    skip_review: Annotated[
        Names, RuleField(Aspect.REVIEW, Holds.EXEMPT, "skip review", "skip the review of {refs}")
    ] = ()
    github_flags: Annotated[
        tuple[Literal["dismiss_stale_reviews", "require_last_push_approval"], ...],
        RuleField(Aspect.REVIEW, Holds.ECHO, "GitHub's flags"),
    ] = ()
    """Which of these were set through GitHub's API. Both are always enforced."""

    def __post_init__(self) -> None:
        # Only this very object is omitted as the default.
        for name in TRUSTED:
            if getattr(self, name) == EVERY_WRITER:
                msgspec.structs.force_setattr(self, name, EVERY_WRITER)
        for label in self.credentials:
            check_token_name(label)
        for name in self.names.difference(_ROLES):
            check_owner(name)
        contexts = self.statuses or ()
        if len(contexts) > CONTEXTS_MAX:
            raise ValueError(
                f"a rule can require at most {CONTEXTS_MAX} statuses: "
                "let one CI job report for several"
            )
        if not all(0 < len(each) <= CONTEXT_LENGTH_MAX and each.isprintable() for each in contexts):
            raise ValueError(
                f"the context of a status must have 1 to {CONTEXT_LENGTH_MAX} printable characters"
            )

    @property
    def needs_pull_request(self) -> bool:
        """Whether the branches move only by the merge of a pull request."""
        return self.approvals is not None

    @property
    def needs_owners(self) -> bool:
        return self.code_owners and self.needs_pull_request

    @property
    def names(self) -> set[str]:
        """The roles that the rule permits or exempts, and all accounts and groups that it lists."""
        tokens = [CREDENTIAL_PREFIX + label for label in self.credentials]
        found = {name for field in ALLOWING for name in getattr(self, field)}
        for field in TRUSTED:
            others = (*_ROLES, *tokens) if field == "reporters" else _ROLES
            found.update(name for name in getattr(self, field) if name not in others)
        return found

    @property
    def credentials(self) -> list[str]:
        """The labels of the repository's credentials whose reports count."""
        return [
            each.removeprefix(CREDENTIAL_PREFIX)
            for each in self.reporters
            if each.startswith(CREDENTIAL_PREFIX)
        ]

    def as_json(self) -> dict[str, Any]:
        """Returns every field, even if it has its default."""
        return msgspec.structs.asdict(self)

    @property
    def requirements(self) -> dict[str, str]:
        return summary(self.as_json(), Aspect.STATUSES, Aspect.REVIEW)


FIELDS: Mapping[str, RuleField] = {
    each.name: get_args(each.type)[1]._replace(name=each.name, default=each.default)
    for each in msgspec.structs.fields(Protection)
}
SETTINGS = tuple(field for field in FIELDS.values() if field.holds is not Holds.ECHO)
"""The fields that have an effect, which each front end offers."""


def holding(*kinds: Holds) -> tuple[str, ...]:
    return tuple(name for name, field in FIELDS.items() if field.holds in kinds)


NAME_LISTS = tuple(field.name for field in SETTINGS if field.lists_names)
ALLOWING = holding(Holds.PERMITTED, Holds.EXEMPT)
"""The lists that a client must be in to move a ref in every way."""
TRUSTED = holding(Holds.TRUSTED)


def defaults_of(aspect: Aspect) -> dict[str, Any]:
    return {name: field.default for name, field in FIELDS.items() if field.aspect is aspect}


def in_force(rule: RuleJson) -> list[RuleField]:
    """Returns the fields that have an effect in this rule."""
    applies = {
        Aspect.REFS: True,
        Aspect.STATUSES: rule.get("statuses") or rule.get("strict"),
        Aspect.REVIEW: rule.get("approvals") is not None,
    }
    return [field for field in SETTINGS if applies[field.aspect]]


def summary(rule: RuleJson, *aspects: Aspect) -> dict[str, str]:
    """Describes the fields of these aspects that are set and have an effect, by their names."""
    fields = (field for field in in_force(rule) if field.aspect in aspects)
    return {field.name: field.text(rule) for field in fields if field.is_set(rule)}
