"""What happens in Gitea between the import and its update."""

from tests.cluster.clients.moving_in.organization import API, OWNER
from tests.cluster.clients.moving_in.pull_requests import (
    KINDS,
    ROUTE,
    Pull,
    close,
    merge,
    reopen,
    resolve,
)

NEWCOMER = "nina"


def go_on_working(acme, size):
    """Returns the numbers of the pull requests that have changed."""
    acme.add_person(NEWCOMER)
    acme.join(NEWCOMER, "developers")
    acme[OWNER].call("DELETE", f"/repos/{API}/collaborators/cora")

    pulls = [Pull(acme, index, size) for index in range(len(KINDS))]
    from_branch, merged, from_fork, closed, by_agit, squashed, draft = pulls[:7]
    retargeted = pulls[25]

    from_branch.revise("second")
    review = acme[OWNER].get(f"{from_branch.route}/reviews")[-2]["id"]
    resolve(acme, acme[OWNER].get(f"{from_branch.route}/reviews/{review}/comments")[0]["id"])
    comment = acme[OWNER].get(f"{ROUTE}/issues/{merged.number}/comments")[0]["id"]
    acme["rita"].call("PATCH", f"{ROUTE}/issues/comments/{comment}", body="Edited later")
    from_fork.revise("second")
    from_fork.review(NEWCOMER, "REQUEST_CHANGES", from_fork.on(1))
    reopen(closed)
    close(by_agit)
    squashed.say(NEWCOMER)
    acme[OWNER].call("PATCH", draft.route, title="No longer a draft", body="Edited later")
    merge("squash", retargeted)

    fields = {"title": "A later one", "head": from_branch.branch, "base": "release/1"}
    opened = acme[NEWCOMER].call("POST", f"{ROUTE}/pulls", **fields)
    return {opened["number"], *(pull.number for pull in (*pulls[:7], retargeted))}
