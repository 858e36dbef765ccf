"""The clients: they push, remember what was acknowledged, and compare it with what the cluster shows later.

Every push creates a tag of its own, so the tags of a repository are its history.
"""

import math
from dataclasses import dataclass, field
from itertools import count

from node.access.records import REGISTER
from tests.longruns.accidents.site import Refs, Violation


@dataclass(eq=False)
class Repository:
    id: str
    listed_at: int
    """The version of ``gitquorum/access`` by which it was listed."""
    outposts: set[str] = field(default_factory=set)
    purged: bool = False


@dataclass(eq=False)
class Push:
    ref: str
    repository: Repository
    at_outpost: bool
    versions: dict[str, float]
    """By repository ID, a version that includes it. A recovery gives the repository another ID."""
    announced: bool = False
    """Whether doctor said that it may be lost, before a command accepted that."""


class Ledger:
    def __init__(self, site):
        self.live = {}
        self.trash = []
        self.pushes = []
        self.lost = 0
        self._site = site
        self._numbers = count(1)

    def create(self, name, node):
        if self._site.run("repo", "create", name, "--node", node.id).code == 0:
            self.live[name] = Repository(self._copy(node, name)["id"], self._list_version())
            self.push(name, node)

    def push(self, name, node):
        """Returns whether it was acknowledged. Like a script, the client creates a repository that the node does not know."""
        site, repository = self._site, self.live[name]
        earlier = {
            each.ref for each in self.pushes if each.repository is repository and not (each.at_outpost or each.announced)
        }
        seen = site.refs(node, name)
        if seen == 404 and earlier and site.run("repo", "create", name, "--node", node.id).code == 0:
            seen = site.refs(node, name)
        if not isinstance(seen, Refs):
            site.tell(f"{node.id} does not serve {name}: {seen}")
            return False
        ref = f"refs/tags/push-{next(self._numbers)}"
        if (taken := site.push(node, name, ref)) is None:
            return False
        version, at_outpost = taken
        site.tell(f"{node.id} acknowledged {ref} to {name} as version {version}" + " of an outpost" * at_outpost)
        if not (at_outpost or seen.at_outpost) and (missing := earlier - seen.names):
            raise Violation(f"two histories: {node.id} acknowledged a push to {name}, which lacks {sorted(missing)} there")
        repository.id = self._copy(node, name)["id"]
        self.pushes.append(Push(ref, repository, at_outpost, {repository.id: math.inf if at_outpost else version}))
        return True

    def accept(self, losses):
        """A command is about to give up what doctor has listed."""
        for loss in losses:
            kept = loss["kept_version"] or 0
            for push in self.pushes:
                push.announced |= (
                    push.versions.get(loss["id"], 0) > kept
                    or (push.at_outpost and loss["id"] in push.repository.outposts)
                    or (loss["id"] == REGISTER.key and push.repository.listed_at > kept)
                )

    def audit(self, chance):
        """For a healthy cluster: finds every push or its announcement, and pushes to every repository."""
        site, found = self._site, {}
        self._empty_trash()
        names = [each["repo_id"] for each in site.must("repo", "list", "--json").json]
        self.live, self.trash, pushes = {}, [], {each.ref: each for each in self.pushes}
        for name in sorted(set(names) - {str(REGISTER)}):
            node = chance.choice([each for each in site.nodes if each.region in ("", "us")])
            if not isinstance(seen := site.refs(node, name), Refs):
                raise Violation(f"doctor is content, but {node.id} does not serve {name}: {seen}")
            known = [pushes[ref] for ref in sorted(seen.names) if ref in pushes]
            repository = self.live[name] = known[0].repository if known else Repository("", 0)
            repository.id, repository.listed_at = self._copy(node, name)["id"], self._list_version()
            for push in known:
                found[push.ref] = Push(push.ref, repository, False, {repository.id: seen.version})
        lost = [each for each in self.pushes if each.ref not in found and not each.repository.purged]
        if silent := [each.ref for each in lost if not each.announced]:
            raise Violation(f"acknowledged pushes were lost without an announcement: {silent}")
        self.pushes, self.lost = list(found.values()), self.lost + len(lost)
        for name in self.live:
            if not self.push(name, node := chance.choice(site.nodes)):
                raise Violation(f"doctor is content, but {node.id} takes no push to {name}")

    def _empty_trash(self):
        for each in self._site.must("repo", "trash", "--json").json["repositories"]:
            self._site.must("repo", "undelete", "--id", each["id"], "--as", f"acme/undeleted-{next(self._numbers)}")

    def _copy(self, node, name):
        page = self._site.get(node, f"/-/copies?name={name}")
        return page["copies"][0] if page and page["copies"] else {"id": name, "position": {"version": 0}}

    def _list_version(self):
        return max(self._copy(node, REGISTER.key)["position"]["version"] for node in self._site.running)
