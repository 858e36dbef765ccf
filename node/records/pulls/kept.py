"""Which commits a pull request keeps from garbage collection."""

from node.protocol.model.ids import Oid
from node.records.pulls.records import Pull


def latest_commits(pull: Pull) -> set[Oid]:
    """Returns the commits that the pull request's diff needs, and the one that has landed."""
    landed = [pull.landed] if pull.landed else []
    return {pull.head_oid, pull.base_oid, *landed}


def named_commits(pull: Pull) -> set[Oid]:
    """Adds the heads that were reviewed, which a force-push may have replaced since."""
    imported = pull.imported.commits if pull.imported else ()
    return {*latest_commits(pull), *(review.head for review in pull.reviews), *imported}
