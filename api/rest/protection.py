"""The protection rules that apply to a repository. ``PATCH /access`` changes them."""

from fastapi import Response
from pydantic import BaseModel, Field

from api.rest.answers import answer
from api.rest.openapi import READ_PROBLEMS, documented
from api.rest.parameters import Name
from api.rest.router import RestRouter
from api.rest.schemas.common import example
from api.rest.tagged import TaggedRoute
from node.access.protect import Rule, rules_of
from node.facade import Service
from node.service.read.reads import Consistency

_EXAMPLE = {
    "pattern": "HEAD",
    "owner": "alice",
    "push": ["write"],
    "force": ["admin"],
    "statuses": ["ci/build"],
    "strict": False,
    "bypass": [],
    "reporters": ["write"],
}


class ProtectionRule(BaseModel):
    """A rule for the refs that match a pattern. The lists of names contain roles, accounts and groups."""

    model_config = example(_EXAMPLE)
    pattern: str = Field(description="HEAD stands for the default branch.")
    owner: str | None = Field(description="The owner from which the rule is inherited. Null for the repository's own rules.")
    push: list[str]
    force: list[str] = Field(description="Who may also force-push, delete, or move a tag.")
    statuses: list[str] = Field(description="The contexts that must be success on the commit that a ref moves to.")
    strict: bool = Field(description="Whether that commit must contain the ref's current commit.")
    bypass: list[str] = Field(description="Who is exempt from statuses and strict.")
    reporters: list[str] = Field(description="Whose statuses count. token:NAME is a token or CI job of the repository.")


class ProtectionRules(BaseModel):
    """The rules of a repository and of its owner. A write must satisfy every rule that matches."""

    model_config = example({"repo_id": "alice/project", "rules": [_EXAMPLE]})
    repo_id: str
    rules: list[ProtectionRule]


class ProtectionRoutes:
    def __init__(self, service: Service) -> None:
        self._service = service
        self.router = RestRouter(tags=["access"], route_class=TaggedRoute)
        responses = documented({200: ProtectionRules}, ("bad-name", "repository-absent", *READ_PROBLEMS))
        self.router.add("GET", "/repos/{owner}/{repo}/protection", self.show, "showProtection", responses)

    async def show(self, name: Name) -> Response:
        """List the protection rules that apply to a repository, including those that it inherits from its owner."""
        register = await self._service.reads.require_exists(name, Consistency.LINEARIZABLE)
        access = self._service.access
        await access.try_refresh()
        rules = [] if access.open else rules_of(access.snapshot, name.key)
        return answer(ProtectionRules(repo_id=access.snapshot.lists.shown(register), rules=list(map(_shown, rules))))


def _shown(rule: Rule) -> ProtectionRule:
    protection = rule.protection
    return ProtectionRule(
        pattern=rule.pattern,
        owner=rule.owner or None,
        push=list(protection.push),
        force=list(protection.force),
        statuses=list(protection.statuses or ()),
        strict=protection.strict,
        bypass=list(protection.bypass),
        reporters=list(protection.reporters),
    )
