"""A search for pull requests in GitHub's syntax. Each term is either applied or refused."""

import re
from dataclasses import dataclass, replace
from typing import Any, get_args

from node.common.ports.errors import EditRefused
from node.protocol.model.ids import RepoId
from node.records.access.state import AccessState
from node.records.pulls import people
from node.records.pulls.records import Pull, State
from node.records.pulls.review_requests import as_guests_see, is_asked

LENGTH_MAX = 1000
TERMS_MAX = 20
ALL_STATES: frozenset[str] = frozenset(get_args(State))

_TERM = re.compile(r'(?:(?P<key>-?[A-Za-z][A-Za-z-]*):)?(?:"(?P<quoted>[^"]*)"|(?P<plain>\S+))')
_COMMIT = re.compile(r"[0-9a-f]{7,}")
_PULL = re.compile(r"[^\s/]+/[^\s#]+#[0-9]+")
_STATES = {
    "open": {"open"},
    "closed": {"closed", "merged"},
    "merged": {"merged"},
    "unmerged": {"open", "closed"},
}
_PEOPLE = {"author": "author", "review-requested": "reviewer", "reviewed-by": "reviewed_by"}
_LACKING = ("label", "assignee", "milestone", "project")
_SORT = re.compile(r"(created|updated)(?:-(asc|desc))?")
_KNOWN = (
    "use words, in:title, in:body, is:open, is:closed, is:merged, is:unmerged, draft:, sort: by "
    "created or updated, and one each of org:, repo:, author:, review-requested:, reviewed-by:, "
    "head: and base:"
)


@dataclass(frozen=True, slots=True)
class PullSearch:
    owner: str = ""
    repository: str = ""
    states: frozenset[str] = ALL_STATES
    """It is empty if nothing can match."""
    head: str = ""
    base: str = ""
    author: str = ""
    reviewer: str = ""
    """An account from which a review is requested."""
    withholds_requests: bool = False
    """Whether ``reviewer`` matches only the pull requests that guests see."""
    reviewed_by: str = ""
    draft: bool | None = None
    words: tuple[str, ...] = ()
    places: frozenset[str] = frozenset()
    """Where the words are looked for. By default, a number or a commit's ID matches too."""
    by_update: bool = False
    ascending: bool = False

    @classmethod
    def parse(cls, text: str, login: str) -> PullSearch:
        """``login`` replaces ``@me``. Raises ``EditRefused``."""
        terms = list(_TERM.finditer(text[:LENGTH_MAX]))
        if len(text) > LENGTH_MAX or len(terms) > TERMS_MAX:
            raise EditRefused(f"a search can have {TERMS_MAX} terms and {LENGTH_MAX:,} characters")
        search = cls()
        for term in terms:
            value = term["plain"] or term["quoted"]
            is_operator = not term["key"] and _is_operator(term["plain"] or "")
            narrowed = None if is_operator else search._with(term["key"] or "", value, login)
            if narrowed is None:
                raise EditRefused(f"cannot search for {term[0]}: {_KNOWN}")
            search = narrowed
        return search

    def _with(self, key: str, value: str, login: str) -> PullSearch | None:
        lower = value.lower()
        listed = frozenset(lower.split(","))
        match key.lower():
            case "":
                return replace(self, words=(*self.words, value.casefold()))
            case "org" | "user" | "owner":
                return self._once("owner", login if lower == "@me" else lower)
            case "repo":
                return self._once("repository", value)
            case "head" | "base" as field:
                return self._once(field, value)
            case name if name in _PEOPLE:
                return self._once(
                    _PEOPLE[name], login if lower == "@me" else lower.removeprefix("@")
                )
            case "is" | "state" if lower in _STATES:
                return replace(self, states=self.states & _STATES[lower])
            case "states" if listed <= ALL_STATES:
                return replace(self, states=self.states & listed)
            case "is" | "draft" if lower in ("draft", "true", "false"):
                return replace(self, draft=lower != "false")
            case "in" if listed <= {"title", "body"}:
                return replace(self, places=self.places | listed)
            case "sort" if order := _SORT.fullmatch(lower):
                return replace(self, by_update=order[1] == "updated", ascending=order[2] == "asc")
            case "is" | "type" if lower in ("pr", "issue"):
                return self if lower == "pr" else replace(self, states=frozenset())
            case name if name in _LACKING:
                return replace(self, states=frozenset())
            case name if name.removeprefix("-") in _LACKING or (name == "no" and lower in _LACKING):
                return self
        return None

    def _once(self, field: str, value: str) -> PullSearch | None:
        if not value or getattr(self, field) not in ("", value):
            return None
        change: dict[str, Any] = {field: value}
        return replace(self, **change)

    @property
    def is_only_open(self) -> bool:
        return self.states <= {"open"}

    def has_owner_of(self, access: AccessState, repository: RepoId) -> bool:
        owner = access.lists.subject(repository).partition("/")[0]
        return not self.owner or access.present_owner(self.owner) == access.present_owner(owner)

    def by_guest(self, access: AccessState, login: str) -> PullSearch:
        """A guest finds all requests for its own review, but only those to others that it sees."""
        is_own = bool(login) and people.is_among(access, login, [self.reviewer])
        return replace(self, withholds_requests=bool(self.reviewer) and not is_own)

    def matches(self, access: AccessState, pull: Pull) -> bool:
        """Leaves out the owner, the repository and the branches, which select the candidates."""
        involved = (  # an imported name may have capitals
            (self.author, [pull.author.lower()]),
            (self.reviewed_by, {each.author.lower() for each in pull.all_reviews}),
        )
        return (
            pull.state in self.states
            and self.draft in (None, pull.draft)
            and all(people.is_among(access, login, among) for login, among in involved if login)
            and (not self.reviewer or self._asks_reviewer(access, pull))
            and self._has_words(pull)
        )

    def _asks_reviewer(self, access: AccessState, pull: Pull) -> bool:
        shown = as_guests_see(access, pull) if self.withholds_requests else pull
        return is_asked(access, shown, self.reviewer)

    def _has_words(self, pull: Pull) -> bool:
        if not self.words:
            return True
        texts = {"title": pull.title, "body": pull.body or ""}
        text = "\n".join(texts[place] for place in self.places or texts).casefold()
        commits = [pull.head_oid, pull.landed] if pull.landed else [pull.head_oid]

        def is_name(word: str) -> bool:
            if _COMMIT.fullmatch(word):
                return any(oid.startswith(word) for oid in commits)
            return word.removeprefix("#") == str(pull.number)

        def is_in_text(word: str) -> bool:
            if _PULL.fullmatch(word):  # acme/web#1 is no part of acme/web#12
                return bool(re.search(f"{re.escape(word)}(?![0-9])", text))
            return word in text

        return all(is_in_text(word) or (not self.places and is_name(word)) for word in self.words)


def _is_operator(word: str) -> bool:
    return word in ("AND", "OR", "NOT") or word.startswith(("-", "("))
