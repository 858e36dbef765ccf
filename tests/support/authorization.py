"""The expected answer of each route to each kind of caller, and an application to ask."""

from pathlib import Path
from typing import Any

from fastapi import FastAPI

from api.app import create_app
from api.authorization import Needs
from api.git.smart_http import SmartHttp
from node.cluster.peers.partition import Isolation
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from tests.support.fakes.service import ME, FakeService, make_config
from tests.support.values.access import FakeAccess, access, group, tokens, user

WORLD = access(
    {
        "root": user("root", admin=True),
        "ada": user("ada"),
        "bob": user("bob"),
        "eve": user("eve"),
        "gone": user("gone", disabled=True),
        "late": {
            "kind": "user",
            "tokens": {"old": tokens("late", "all")["all"] | {"ends": "2027-05-31"}},
        },
        "job": {
            "kind": "user",
            "admin": True,
            "tokens": {"t": tokens("job", "write")["write"] | {"refs": ["refs/heads/x"]}},
        },
        "acme": group(ada="admin", bob="write"),
        "rivals": group(eve="admin"),
        "acme/web": {"tokens": tokens("acme/web", "read")},
        "acme/open": {"public": True, "about": "The shop"},
    }
)
COLUMNS = {
    "nobody": "",
    "reader": "acme/web-read",
    "writer": "bob-write",
    "admin": "ada-all",
    "weak": "ada-read",  # an admin's read-only token
    "rival": "eve-all",
    "disabled": "gone-all",
    "expired": "late-all",
    "revoked": "what",
    "root": "root-all",
    "operator": "gqo_",
    "limited": "job-write",  # a cluster admin's token that is limited to some refs
}
"""Maps each kind of caller to its secret."""

PATHS = {
    "{owner}": "acme",
    "{repo}": "web",
    "{slug}": "busy",
    "{transaction_id}": "tx-9",
    "{hook}": "ci",
    "{mirror}": "github",
}
PATHS |= {"{member}": ME, "{pack}": "pack-0", "{region}": "eu"}
OK = 0
NO = 403
HIDDEN = 404
ACCOUNT = 401


def expected(line: str) -> dict[str, int]:
    words = {".": OK, "401": ACCOUNT, "403": NO, "404": HIDDEN}
    row = [words[word] for word in line.split()]
    # The authorizer treats a limited token like a writer.
    return dict(zip(COLUMNS, (*row, row[2]), strict=True))


# The authorizer's answers. "." admits the request; the handler may still refuse it.
#        nobody reader writer admin weak rival disabled expired revoked root operator
EVERYBODY = expected(" .    .      .      .     .    .     .        .       .      .    .")
ANYBODY = expected(" 401  .      .      .     .    .     401      401     401    .    .")
READERS = expected(" 401  .      .      .     .    404   401      401     401    .    .")
WRITERS = expected(" 401  403    .      .     403  404   401      401     401    .    .")
ADMINS = expected("  401  403    403    .     403  404   401      401     401    .    .")
REPORTS = expected(" 401  403    403    .     .    404   401      401     401    .    .")
ROOTS = expected("   401  403    403    403   403  403   401      401     401    .    .")
OPERATORS = expected("401 403   403    403   403  403   401      401     401    403  .")

TABLE = {
    ("GET", "/livez"): EVERYBODY,
    ("GET", "/-/ssh"): EVERYBODY,
    ("GET", "/-/ca"): EVERYBODY,
    ("GET", "/readyz"): EVERYBODY,
    ("GET", "/health"): EVERYBODY,
    ("GET", "/problems/{slug}"): EVERYBODY,
    ("GET", "/whoami"): EVERYBODY | {"disabled": ACCOUNT, "expired": ACCOUNT, "revoked": ACCOUNT},
    ("GET", "/repos"): EVERYBODY | {"disabled": ACCOUNT, "expired": ACCOUNT, "revoked": ACCOUNT},
    ("POST", "/repos"): ANYBODY,
    ("GET", "/repos/{owner}/{repo}"): READERS,
    ("GET", "/repos/{owner}/{repo}/refs"): READERS,
    ("GET", "/repos/{owner}/{repo}/missing-files"): READERS,
    ("GET", "/repos/{owner}/{repo}/history"): READERS,
    ("GET", "/repos/{owner}/{repo}/reflog"): READERS,
    ("POST", "/repos/{owner}/{repo}/restore-ref"): WRITERS,
    ("GET", "/repos/{owner}/{repo}/voters"): READERS,
    ("POST", "/repos/{owner}/{repo}/commits"): WRITERS,
    ("GET", "/repos/{owner}/{repo}/replicas"): READERS,
    ("GET", "/repos/{owner}/{repo}/search"): READERS,
    ("GET", "/repos/{owner}/{repo}/quota"): READERS,
    ("GET", "/-/quotas/{owner}"): ANYBODY | {"reader": NO, "rival": NO},
    ("GET", "/repos/{owner}/{repo}/access"): REPORTS,
    ("GET", "/repos/{owner}/{repo}/protection"): REPORTS,
    ("GET", "/repos/{owner}/{repo}/reviews"): REPORTS,
    ("GET", "/repos/{owner}/{repo}/sweep"): READERS,
    ("POST", "/repos/{owner}/{repo}/sweep"): ADMINS,
    ("GET", "/repos/{owner}/{repo}/sweep-preview"): ADMINS,
    ("GET", "/repos/{owner}/{repo}/deletion-preview"): ADMINS,
    ("PATCH", "/repos/{owner}/{repo}"): ADMINS,
    ("DELETE", "/repos/{owner}/{repo}"): ADMINS,
    ("POST", "/repos/{owner}/{repo}/rename"): ADMINS,
    ("GET", "/repos/{owner}/{repo}/conflicts"): READERS,
    ("GET", "/repos/{owner}/{repo}/outposts"): READERS,
    ("PUT", "/repos/{owner}/{repo}/outposts/{region}"): ADMINS,
    ("DELETE", "/repos/{owner}/{repo}/outposts/{region}"): ADMINS,
    ("GET", "/-/outposts"): ROOTS,
    ("POST", "/-/owners/{owner}/rename"): ROOTS,
    ("GET", "/-/renames"): ROOTS,
    ("GET", "/-/search"): ANYBODY,
    ("GET", "/-/trash"): ANYBODY,
    ("PATCH", "/-/trash"): ROOTS,
    ("POST", "/-/trash/{owner}/{repo}/undelete"): ANYBODY,
    ("DELETE", "/-/trash/{owner}/{repo}"): ANYBODY,
    ("GET", "/transactions/{transaction_id}"): ANYBODY,
    ("GET", "/access"): ANYBODY,
    ("GET", "/access/log"): ANYBODY,
    ("PATCH", "/access"): ANYBODY,
    ("POST", "/tokens"): ANYBODY,
    ("POST", "/-/trash/revocations"): ROOTS,
    ("GET", "/-/departures"): ROOTS,
    ("GET", "/-/departures/{owner}"): ROOTS,
    ("POST", "/-/departures/{owner}"): ROOTS,
    ("GET", "/-/last-use"): ANYBODY,
    ("GET", "/hooks"): ANYBODY,
    ("POST", "/hooks"): ANYBODY,
    ("DELETE", "/hooks/{hook}"): ANYBODY,
    ("POST", "/hooks/{hook}/adopt"): ANYBODY,
    ("POST", "/hooks/{hook}/test"): ANYBODY,
    ("POST", "/-/mail/test"): ROOTS,
    ("GET", "/-/push-mirrors"): ANYBODY,
    ("POST", "/-/push-mirrors"): ANYBODY,
    ("GET", "/-/push-mirrors/{mirror}"): ANYBODY,
    ("DELETE", "/-/push-mirrors/{mirror}"): ANYBODY,
    ("PUT", "/-/push-mirrors/{mirror}/token"): ANYBODY,
    ("POST", "/-/push-mirrors/{mirror}/overwrite"): ANYBODY,
    ("POST", "/-/push-mirrors/{mirror}/retry"): ANYBODY,
    ("POST", "/-/push-mirrors/{mirror}/resume"): ANYBODY,
    ("GET", "/-/copies"): ROOTS,
    ("GET", "/-/copies/{owner}/{repo}"): ROOTS,
    ("POST", "/-/feeds"): ROOTS,
    ("POST", "/-/snapshots"): ROOTS,
    ("POST", "/-/snapshots/blobs"): ROOTS,
    ("GET", "/snapshots"): ROOTS,
    ("GET", "/snapshots/{member}"): ROOTS,
    ("GET", "/snapshots/{owner}/{repo}"): ROOTS,
    ("GET", "/snapshots/{owner}/{repo}/changes"): ROOTS,
    ("GET", "/snapshots/{owner}/{repo}/packs/{pack}"): ROOTS,
    ("GET", "/snapshots/{owner}/{repo}/files/{sha256}"): ROOTS,
    ("GET", "/-/backup-schedules"): ROOTS,
    ("PUT", "/-/backup-schedules"): OPERATORS,
    ("DELETE", "/-/backup-schedules"): OPERATORS,
    ("POST", "/-/backup-schedules/runs"): OPERATORS,
    ("GET", "/-/bucket/unneeded/{prefix}"): ROOTS,
    ("DELETE", "/-/bucket/unneeded/{prefix}"): ROOTS,
    ("GET", "/-/expiring"): ROOTS,
    ("GET", "/-/incomplete"): ROOTS,
    ("GET", "/-/lost-archives"): ROOTS,
    ("DELETE", "/-/lost-archives/{sha256}"): OPERATORS,
    ("GET", "/-/restoration"): ROOTS,
    ("PUT", "/-/restoration"): ROOTS,
    ("PUT", "/-/restoration/takeover"): ROOTS,
    ("GET", "/-/restoration/history"): ROOTS,
    ("PUT", "/-/restoration/history"): ROOTS,
    ("PUT", "/-/restoration/history/files"): ROOTS,
    ("POST", "/-/restoration/repositories"): ROOTS,
    ("PUT", "/-/restoration/locks/{owner}/{repo}"): ROOTS,
    ("GET", "/snapshots/{owner}/{repo}/history"): ROOTS,
    ("GET", "/-/links"): ROOTS,
    ("GET", "/-/links/{node}/rates"): ROOTS,
    ("GET", "/-/upgrade"): ROOTS,
    ("POST", "/-/upgrade/finalize"): ROOTS,
    ("GET", "/scrub"): ROOTS,
    ("POST", "/scrub"): ROOTS,
    ("POST", "/scrub/{owner}/{repo}"): ROOTS,
    ("GET", "/repair/{owner}/{repo}"): ROOTS,
    ("POST", "/repair/{owner}/{repo}"): ROOTS,
    ("GET", "/drill/isolation"): ROOTS,
    ("PUT", "/drill/isolation"): ROOTS,
    ("DELETE", "/drill/isolation"): ROOTS,
    ("GET", "/-/stranded"): ROOTS,
    ("GET", "/-/stored/{owner}/{repo}"): ROOTS,
    ("POST", "/-/recover"): OPERATORS,
    ("POST", "/rejoin"): OPERATORS,
    ("GET", "/-/nodes"): ROOTS,
    ("POST", "/-/nodes"): OPERATORS,
    ("PATCH", "/-/nodes"): OPERATORS,
    ("PATCH", "/-/nodes/{node}"): OPERATORS,
    ("DELETE", "/-/nodes/{node}"): OPERATORS,
    ("POST", "/-/nodes/{node}/replacement"): OPERATORS,
    ("POST", "/-/invitations"): OPERATORS,
    ("POST", "/-/keys"): EVERYBODY,
    ("POST", "/-/join"): EVERYBODY,
}


class NotReached(Exception):
    """Raised when an authorized request reaches an unimplemented part of the fake node."""


class Anything:
    """Stands in for a part of the node, and raises ``NotReached`` when it is used."""

    def __getattr__(self, name: str) -> Any:
        raise NotReached(name)


async def three_repositories() -> FakeService:
    made = FakeService()
    for name in ("acme/web", "acme/open", "eve/secret"):
        await made.create(RepositoryName.parse(name), by=Credential(), head=None, key=None)
    made.access = FakeAccess(WORLD)
    vars(made).update(snapshots=Anything(), feeds=Anything(), files=Anything(), links=Anything())
    return made


def app_of(service: FakeService, folder: Path) -> FastAPI:
    config = make_config(folder)
    anything = Anything()
    return create_app(
        service,
        config,
        smart_http=SmartHttp(service, config),  # type: ignore[arg-type]
        integrity=anything,  # type: ignore[arg-type]
        rejoins=anything,  # type: ignore[arg-type]
        exchange_keys=anything,  # type: ignore[arg-type]
        isolation=Isolation(),
    )


def declared_needs() -> dict[tuple[str, str], Needs]:
    """Returns the right that each native route declares, including the optional routes."""
    part: Any = object()
    app = create_app(None, None, integrity=part, rejoins=part, exchange_keys=part, isolation=part)
    declarations = [route.declaration for router in app.state.routers for route in router.routes]
    return {(each.method, each.path): each.needs for each in declarations}
