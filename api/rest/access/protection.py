"""The protection rules that apply to a repository. ``PATCH /access`` changes them."""

from typing import cast

from fastapi import Response

from api.authorization import REPORT
from api.rest.answers import answer
from api.rest.openapi import READ_PROBLEMS, documented
from api.rest.parameters import Name
from api.rest.router import ServiceRoutes, route
from node.common.answers.access import ProtectionRule, ProtectionRules
from node.records.access.protection.fields import SETTINGS
from node.records.access.protection.protect import Rule, rules_of
from node.service.read.reads import Consistency


class ProtectionRoutes(ServiceRoutes):
    tag = "access"

    @route("GET", "/repos/{owner}/{repo}/protection", REPORT)
    @documented("showProtection", {200: ProtectionRules}, READ_PROBLEMS)
    async def show(self, name: Name) -> Response:
        """List the protection rules that apply to a repository, including those that it inherits
        from its owner."""
        register = await self._service.reads.require_exists(name, Consistency.LINEARIZABLE)
        access = self._service.access
        await access.try_refresh()
        rules = [] if access.open else rules_of(access.state, name.key)
        return answer(
            ProtectionRules(
                repo_id=access.state.lists.shown(register), rules=list(map(_shown, rules))
            )
        )


def _shown(rule: Rule) -> ProtectionRule:
    stored = rule.protection.as_json() | {"statuses": rule.protection.statuses or ()}
    fields = {field.name: field.of(stored) for field in SETTINGS}
    return cast("ProtectionRule", {"pattern": rule.pattern, "owner": rule.owner or None, **fields})
