"""A branch whose rule requires a status moves only to commits that have it, also after restores,
forks and expiry."""

from tests.stateful.model import Statuses
from tests.stateful.rules import refs, rule, settings, situation, statuses
from tests.stateful.scenario import NoEffect

STABLE = "refs/heads/stable"
PASSED = situation("a commit has its required status", "push_to_a_branch_that_requires_a_status")
FAILED = situation("a commit lacks its required status", "push_to_a_branch_that_requires_a_status")


@rule(2)
def push_to_a_branch_that_requires_a_status(s):
    name, repository = refs.with_commits(s)
    if "protect" not in repository.settings:
        settings.set_setting(s, name, "protect", settings.RULES)
    commit = s.pick(each for each in repository.commits if each != repository.refs.get(STABLE))
    if s.chance(0.7):
        statuses.post_status(s, commit, "build")
    known = repository.statuses.get(commit, Statuses())
    has_passed = known.latest.get("build", ("missing",))[0] == "success"
    if has_passed and "build" in known.removable:
        raise NoEffect  # the success may have expired
    s.counts[PASSED if has_passed else FAILED] += 1
    refs.push(s, name, STABLE, commit, forbidden=not has_passed)
