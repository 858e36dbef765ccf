"""Commit statuses. Those of a tip never expire and are never evicted.
Neither may improve the state of another commit."""

import time

from tests.stateful.limits import STATUS_BYTES
from tests.stateful.model import DAY_S, Statuses
from tests.stateful.rules import cluster_check, refs, repository_check, rule, situation
from tests.stateful.scenario import require, require_equal

KEEP_S = 400 * DAY_S - 60
STATUS_OVERHEAD_BYTES = 200
CONTEXTS = ("build", "test", "lint")
STATES = ("success", "success", "success", "failure", "error", "pending")
RANKS = {"error": 0, "failure": 0, "pending": 1, "success": 2}
REMOVED = situation("statuses expire or are evicted", "post_many_statuses")


@rule(8, writes=True)
def post_status(s, commit=None, context=None, length=20, states=STATES):
    name, repository = refs.with_commits(s)
    known = [each for each in repository.commits if each in repository.statuses]
    commit = commit or s.pick(known if known and s.chance(0.5) else repository.commits)
    context = context or s.pick(CONTEXTS)
    state = s.pick(states)
    body = {"context": context, "state": state, "description": s.text(length)}
    size_bytes = length + STATUS_OVERHEAD_BYTES
    posted = s.write(
        name, "POST", f"/api/v3/repos/{name}/statuses/{commit.oid}", body, size_bytes=size_bytes
    ).json
    s.require_present(posted["created_at"], f"a new status in {name}")
    statuses = repository.statuses.setdefault(commit, Statuses())
    statuses.latest[context] = (state, body["description"])
    statuses.posted_at = time.time()
    statuses.size_bytes += size_bytes
    statuses.removable.discard(context)
    note_removable(s)


@rule(2)
def build_commits(s):
    """Pushes commits as a team with CI does: most checks pass, and some commits are tagged."""
    for _ in range(3):
        commit = refs.push_commit(s, main=s.chance(0.8))
        post_status(s, commit, "build", states=["success"])
        post_status(s, commit, "test")
        if s.chance(0.3):
            s.attempt(refs.push_tag, commit)


@rule(2)
def post_many_statuses(s, length=None):
    """Reports often on one commit.
    That makes the storage compact its statuses, and long ones make it evict some."""
    _, repository = refs.with_commits(s)
    if len(repository.statuses) < 3:
        build_commits(s)
    commit = s.pick(repository.commits)
    contexts = s.pick((2, 20))
    length = length or s.pick((200, 1000))
    for number in range(s.pick((8, 14)) if length == 1000 else 8):
        post_status(s, commit, f"job {number % contexts}", length)


@cluster_check
def note_removable(s):
    for repository in (
        *s.model.live.values(),
        *(each.repository for each in s.model.trash.values()),
    ):
        is_full = sum(each.size_bytes for each in repository.statuses.values()) > STATUS_BYTES
        tips = repository.tips
        for commit, statuses in repository.statuses.items():
            if commit not in tips and (is_full or time.time() - statuses.posted_at > KEEP_S):
                statuses.removable |= statuses.latest.keys()


@repository_check
def check_statuses(s, name, repository):
    for commit in repository.commits:
        if statuses := repository.statuses.get(commit):
            combined = s.read(f"/api/v3/repos/{name}/commits/{commit.oid}/status?per_page=100")
            shown = {
                each["context"]: (each["state"], each["description"])
                for each in combined["statuses"]
            }
            kept = {
                key: value
                for key, value in statuses.latest.items()
                if key in shown or key not in statuses.removable
            }
            require_equal(shown, kept, f"the statuses of {commit} in {name}")
            worst = min(RANKS[state] for state, _ in statuses.latest.values())
            state = combined["state"]
            if len(kept) < len(statuses.latest):
                s.counts[REMOVED] += not statuses.were_removed
                statuses.were_removed = True
                require(
                    RANKS[state] <= worst,
                    f"the removal of statuses has improved {commit} in {name} to {state}",
                )
            else:
                require(
                    RANKS[state] == worst, f"the combined status of {commit} in {name} is {state}"
                )
