"""Times pull requests on three nodes: ``python -m bench.pulls --gitea PATH``. It exits with 1 if a
goal is missed.

    gitea   opening, listing files, approving and merging, and a reader's proposal with git,
            against one Gitea
    pages   the conversation and the files of a request with 100 files and 200 comments, at the
            first view and again, against one Gitea
    size    the first part's calls and the first page of the list, with 500 open and 20,000 closed
            requests against 30 open ones; a push and a clone against a repository with none; the
            growth of the nodes' memory; twenty approved requests that are merged at once
    proposals
            a push and a clone with 1,000 open proposals, which twenty readers have pushed, against
            a repository with none
    neighbors
            pushes and merges while one reader repeats the most costly GraphQL queries and another
            edits a comment, against quiet phases in between

Clients use the nodes in turn. The times are medians of interleaved rounds, after a warm-up. Each
branch is 1 to 10 commits behind main, changes one file and adds another, and main needs one
approval. The repositories of the part size have the same branches, and differ only in their
requests. Its pushes are sent without running git. Gitea's background work is awaited, but not
timed.
"""

import argparse
import json
import signal
import sys
import tempfile
import time
from pathlib import Path

from bench.github_api import COMMITS
from bench.pulls.neighbors import BRANCHES, beside_readers
from bench.pulls.operations import against_gitea
from bench.pulls.pages import pages_against_gitea
from bench.pulls.proposals import among_proposals
from bench.pulls.seeds import AUTHOR, READER, REVIEWER
from bench.pulls.servers import AT_ONCE, WARM_UP, Source
from bench.pulls.size import FEW, against_few
from node.cli.client.rest import request
from tests.support.cluster.lab import keeping_logs, lab, machine, tell
from tests.support.values.access import user

PARTS = ("gitea", "pages", "size", "proposals", "neighbors")


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--gitea", default="gitea", help="the program")
    parser.add_argument("--broker", default="direct")
    parser.add_argument("--only", choices=PARTS, help="runs one part")
    parser.add_argument("--gitea-rounds", type=int, default=12)
    parser.add_argument("--page-rounds", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=30, help="of size and proposals")
    parser.add_argument("--open", type=int, default=500, help="requests of the large repository")
    parser.add_argument("--closed", type=int, default=20_000)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    branches = WARM_UP + max(options.rounds, options.gitea_rounds) + AT_ONCE + options.open
    if min(options.rounds, options.gitea_rounds, options.page_rounds, options.closed) < 1:
        parser.error("the rounds and --closed must be at least 1")
    if options.open < FEW or branches > COMMITS - 10:
        parser.error(f"--open must be at least {FEW}, and with the rounds at most 950")

    figures = []
    # A time limit must also stop the nodes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with (
        tempfile.TemporaryDirectory() as folder,
        lab(options.broker, access="tokens") as cluster,
        keeping_logs(cluster),
    ):
        accounts = {each: user(each, admin=each == AUTHOR) for each in (AUTHOR, REVIEWER, READER)}
        assert request(cluster.node(1).url, "PATCH", "/access", body=accounts).ok
        source = Source(Path(folder), max(branches, BRANCHES))
        if options.only in (None, "gitea"):
            figures += against_gitea(cluster, source, options.gitea, options.gitea_rounds)
            sys.stderr.write(f"{time.strftime('%T')} the part gitea is done\n")
        if options.only in (None, "pages"):
            figures += pages_against_gitea(cluster, source, options.gitea, options.page_rounds)
            sys.stderr.write(f"{time.strftime('%T')} the part pages is done\n")
        if options.only in (None, "size"):
            figures += against_few(cluster, source, options.rounds, options.open, options.closed)
        if options.only in (None, "proposals"):
            figures += among_proposals(cluster, source, options.rounds)
        if options.only in (None, "neighbors"):
            figures += beside_readers(cluster, source)
    sizes = {"open": options.open, "closed": options.closed, **machine()}
    result = {"figures": [each._asdict() for each in figures], **sizes}
    tell(result, options.json, "\n".join([*map(str, figures), json.dumps(sizes)]))
    return 0 if all(each.is_met for each in figures) else 1


if __name__ == "__main__":
    sys.exit(main())
