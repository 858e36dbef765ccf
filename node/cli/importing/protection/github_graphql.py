"""Asks GitHub's GraphQL for what REST does not show. Functions raise ``CommandError``."""

from collections.abc import Sequence

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.graphql import HIDDEN, Graphql
from node.cli.importing.hosts.listing import Host
from node.cli.importing.protection.fields import Json
from node.cli.importing.protection.merge_queue import MergeQueue

_RULES = """
query($owner: String!, $name: String!) {
  repository(owner: $owner, name: $name) {
    branchProtectionRules(first: 100) {
      pageInfo { hasNextPage }
      nodes {
        pattern
        requiresDeployments
        bypassForcePushAllowances(first: 1) { totalCount }
        matchingRefs(first: 100) { nodes { name } }
      }
    }
  }
}
"""
_FORCE_PUSHERS = """
query($owner: String!, $name: String!) {
  repository(owner: $owner, name: $name) {
    branchProtectionRules(first: 100) {
      nodes {
        pattern
        bypassForcePushAllowances(first: 100) {
          nodes {
            actor { __typename ... on User { id: databaseId } ... on Team { id: databaseId } }
          }
        }
      }
    }
  }
}
"""
"""It is a query of its own, because a token needs another scope to see teams."""
_QUEUE = """
query($owner: String!, $name: String!, $branch: String!) {
  repository(owner: $owner, name: $name) {
    mergeQueue(branch: $branch) { configuration { mergeMethod } }
  }
}
"""
_METHODS = """
query($owner: String!, $name: String!) {
  repository(owner: $owner, name: $name) {
    allow_merge_commit: mergeCommitAllowed
    allow_squash_merge: squashMergeAllowed
    allow_rebase_merge: rebaseMergeAllowed
    delete_branch_on_merge: deleteBranchOnMerge
  }
}
"""


class ClassicRule(Struct):
    pattern: str
    branches: Sequence[str]
    """Up to 100 of the branches that it protects."""
    requires_deployments: bool
    names_force_pushers: bool


class _Answer(Struct):
    repository: Json | None = None


class RuleQueries:
    def __init__(self, api: SourceApi, host: Host, path: str) -> None:
        self._graphql = Graphql(api, host)
        self._owner, _, self._name = path.partition("/")

    def classic_rules(self) -> list[ClassicRule]:
        try:
            rules = self._repository(_RULES)["branchProtectionRules"]
            if rules["pageInfo"]["hasNextPage"]:
                raise CommandError("there are more than 100")
            return list(map(_classic_rule, rules["nodes"]))
        except (KeyError, TypeError) as error:
            raise CommandError(HIDDEN) from error

    def force_pushers(self, pattern: str) -> Json:
        """Returns them in the form in which REST lists those who may push."""
        try:
            rules = self._repository(_FORCE_PUSHERS)["branchProtectionRules"]["nodes"]
            (rule,) = (each for each in rules if each["pattern"] == pattern)
            actors = [each["actor"] for each in rule["bypassForcePushAllowances"]["nodes"]]
            return {
                f"{kind.lower()}s": [each for each in actors if each and each["__typename"] == kind]
                for kind in ("User", "Team", "App")
            }
        except (KeyError, TypeError, ValueError) as error:
            raise CommandError(HIDDEN) from error

    def queue_of(self, branch: str) -> MergeQueue | None:
        queue = self._repository(_QUEUE, branch=branch).get("mergeQueue")
        if queue is None:
            return None
        configuration = queue.get("configuration") or {}
        return MergeQueue(configuration.get("mergeMethod"))

    def methods(self) -> Json:
        """Returns the settings under the names that they have in REST."""
        found = self._repository(_METHODS)
        return {
            name: value for name, value in found.items() if name.startswith(("allow_", "delete_"))
        }

    def _repository(self, query: str, **variables: str) -> Json:
        variables |= {"owner": self._owner, "name": self._name}
        found = self._graphql.ask(query, _Answer, variables).repository
        if found is None:
            raise CommandError(HIDDEN)
        return found


def _classic_rule(node: Json) -> ClassicRule:
    branches = [str(each["name"]) for each in node["matchingRefs"]["nodes"]]
    force_pushers = node.get("bypassForcePushAllowances") or {}
    return ClassicRule(
        str(node["pattern"]),
        branches,
        requires_deployments=bool(node.get("requiresDeployments")),
        names_force_pushers=bool(force_pushers.get("totalCount")),
    )
