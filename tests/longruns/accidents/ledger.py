"""Simulates clients that push. Records every acknowledged push, and later checks that the cluster
still serves it.

Each push creates a unique tag, so a repository's tags show which pushes it contains.
"""

import math
import time
from dataclasses import dataclass, field
from itertools import count

from node.records.access.records import ACCESS_REPOSITORY
from tests.longruns.accidents.deployment import Refs, Violation

RECONCILED_S = 30


@dataclass(eq=False)
class Repository:
    id: str
    listed_at: int
    """The first version of ``gitquorum/access`` that lists this repository."""
    outposts: set[str] = field(default_factory=set)
    purged: bool = False


@dataclass(eq=False)
class Push:
    ref: str
    repository: Repository
    at_outpost: bool
    versions: dict[str, float]
    """Maps a repository ID to a version that includes the push.
    There may be several IDs, as recovery assigns a new one."""
    announced: bool = False
    """Whether doctor warned that this push might be lost, before a command accepted the loss."""


class Ledger:
    def __init__(self, deployment):
        self.live = {}
        self.trash = []
        self.pushes = []
        self.lost = 0
        self._deployment = deployment
        self._numbers = count(1)

    def create(self, name, node):
        if self._deployment.run("repo", "create", name, "--yes", "--node", node.id).code == 0:
            self.live[name] = Repository(self._copy(node, name)["id"], self._list_version())
            self.push(name, node)

    def push(self, name, node):
        """Returns whether the push was acknowledged.
        If the node does not know the repository, the client creates it."""
        deployment = self._deployment
        repository = self.live[name]
        earlier = {
            each.ref
            for each in self.pushes
            if each.repository is repository and not (each.at_outpost or each.announced)
        }
        seen = deployment.refs(node, name)
        if (
            seen == 404
            and earlier
            and deployment.run("repo", "create", name, "--yes", "--node", node.id).code == 0
        ):
            seen = deployment.refs(node, name)
        if not isinstance(seen, Refs):
            deployment.record(f"{node.id} does not serve {name}: {seen}")
            return False
        ref = f"refs/tags/push-{next(self._numbers)}"
        taken = deployment.push(node, name, ref)
        if taken is None:
            return False
        version, at_outpost = taken
        where = " of an outpost" if at_outpost else ""
        deployment.record(f"{node.id} acknowledged {ref} to {name} as version {version}" + where)
        if not (at_outpost or seen.at_outpost):
            missing = earlier - seen.names
            if missing:
                raise Violation(
                    f"two histories: {node.id} acknowledged a push to {name}, "
                    f"which lacks {sorted(missing)} there"
                )
        repository.id = self._copy(node, name)["id"]
        self.pushes.append(
            Push(ref, repository, at_outpost, {repository.id: math.inf if at_outpost else version})
        )
        return True

    def accept(self, losses):
        """Marks the pushes that ``doctor`` listed as possibly lost.
        Call this before any command that accepts data loss."""
        for loss in losses:
            kept = loss["kept_version"] or 0
            for push in self.pushes:
                push.announced |= (
                    push.versions.get(loss["id"], 0) > kept
                    or (push.at_outpost and loss["id"] in push.repository.outposts)
                    or (loss["id"] == ACCESS_REPOSITORY.key and push.repository.listed_at > kept)
                )

    def audit(self, rng):
        """Checks that every push exists or was announced as lost, and that every repository accepts
        a new push."""
        deployment = self._deployment
        found = {}
        self._wait_for_outposts()
        self._empty_trash()
        names = [each["repo_id"] for each in deployment.must("repo", "list", "--json").json]
        self.live = {}
        self.trash = []
        pushes = {each.ref: each for each in self.pushes}
        for name in sorted(set(names) - {str(ACCESS_REPOSITORY)}):
            node = rng.choice([each for each in deployment.nodes if each.region in ("", "us")])
            seen = deployment.refs(node, name)
            if not isinstance(seen, Refs):
                raise Violation(
                    f"doctor reports no problem, but {node.id} does not serve {name}: {seen}"
                )
            known = [pushes[ref] for ref in sorted(seen.names) if ref in pushes]
            repository = self.live[name] = known[0].repository if known else Repository("", 0)
            copy_id = self._copy(node, name)["id"]
            repository.listed_at = self._list_version()
            repository.id = copy_id
            for push in known:
                found[push.ref] = Push(push.ref, repository, False, {repository.id: seen.version})
        lost = [
            each for each in self.pushes if each.ref not in found and not each.repository.purged
        ]
        silent = [each.ref for each in lost if not each.announced]
        if silent:
            raise Violation(f"acknowledged pushes were lost without an announcement: {silent}")
        self.pushes = list(found.values())
        self.lost = self.lost + len(lost)
        for name in self.live:
            node = rng.choice(deployment.nodes)
            if not self.push(name, node):
                raise Violation(
                    f"doctor reports no problem, but {node.id} accepts no push to {name}"
                )

    def _wait_for_outposts(self):
        """Gives the outposts time to send their pushes home.
        ``doctor`` does not report a delay of a few seconds."""
        for _ in range(RECONCILED_S):
            pages = filter(
                None,
                (self._deployment.get(node, "/-/outposts") for node in self._deployment.running),
            )
            if not any(each["unsent_refs"] for page in pages for each in page["outposts"]):
                return
            time.sleep(1)

    def _empty_trash(self):
        for each in self._deployment.must("repo", "trash", "--json").json["repositories"]:
            self._deployment.must(
                "repo",
                "undelete",
                "--id",
                each["id"],
                "--as",
                f"acme/undeleted-{next(self._numbers)}",
            )

    def _copy(self, node, name):
        page = self._deployment.get(node, f"/-/copies?name={name}")
        return (
            page["copies"][0]
            if page and page["copies"]
            else {"id": name, "position": {"version": 0}}
        )

    def _list_version(self):
        return max(
            self._copy(node, ACCESS_REPOSITORY.key)["position"]["version"]
            for node in self._deployment.running
        )
