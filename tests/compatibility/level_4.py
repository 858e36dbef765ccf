"""Adds the data of level 4 to a fixture: parts, an owner's rules, an internal repository, a
repository's hook, imported releases, further logins and the last use of a token. Their owners are
renamed afterwards."""

import os
import random

from node.cli.client.git import settings_environment
from tests.compatibility import receiver
from tests.support.cluster.harness import Work, git
from tests.support.fakes.canned_server import Server, answering
from tests.support.fakes.source_host import Migration

ENTRIES = 105
"""More than 100 members, grants or tokens are stored in a part."""
CREATED = "2020-01-02T03:04:05Z"
PUBLISHED = "2021-06-07T08:09:10Z"
LAST_USE = "/-/last-use?for=erika&limit=1"


def fill(cluster):
    for line in (
        "user add erin",
        "token revoke --all --user erin --yes",
        "group add firm",
        "group set firm erin admin",
    ):
        cluster.cli(*line.split())
    _imported(cluster)
    work = Work.init(cluster.folder / "site")
    work.commit()
    for name in ("firm/site", "erin/handbook"):
        cluster.cli("repo", "create", name)
        work.git("push", cluster.remote(1, name), "main")
    tokens = _parts(cluster)
    git("ls-remote", cluster.remote(2, "firm/site", tokens.pop("used")), cwd=cluster.folder)
    hook = {
        "name": "site",
        "url": f"{receiver.ORIGIN}/site",
        "repos": ["firm/site"],
        "refs": ["refs/heads/main"],
    }
    secret = cluster.write(
        1, "POST", "/hooks", hook, {"Authorization": f"Bearer {tokens['owner']}"}
    )["secret"]
    cluster.cli(
        "repo",
        "edit",
        "erin/handbook",
        "--internal",
        "--about",
        "A long description. " * 15 + "Größe",
    )
    for line in (
        "repo protect firm HEAD --status ci/build --strict --bypass alice",
        "group edit firm --writers-create",
        "group set firm erin none",  # her hook stays with its repository
        f"user link dora {receiver.ISSUER} dora@example.org --add",
        "user rename erin erika",
        "group rename firm works",
    ):
        cluster.cli(*line.split())
    cluster.expected["logins"]["acme/shipped"].append({"sub": "dora@example.org"})
    cluster.expected["metadata"]["works/imported"] = None
    cluster.expected |= {
        "tokens_in_parts": tokens,
        "renamed_with_owner": {"erin/handbook": "erika/handbook", "firm/site": "works/site"},
        "site_secret": secret,
        "last_use": cluster.read(2, LAST_USE)["credentials"][0]["last_used"],
    }
    assert cluster.expected["last_use"]


def _parts(cluster):
    """Returns a token of the last member, one of the last grantee, and the last two of erin."""

    def token(account, name, may):
        return cluster.write(
            1, "POST", "/tokens", {"for": account, "name": name, "may": may, "days": None}
        )["token"]

    *members, grantee = (f"person-{number:03}" for number in range(ENTRIES + 1))
    cluster.write(1, "PATCH", "/access", {name: {"kind": "user"} for name in (*members, grantee)})
    grants = dict.fromkeys((*members[1:], grantee), "read")
    cluster.write(
        1,
        "PATCH",
        "/access",
        {"firm": {"members": dict.fromkeys(members, "write")}, "firm/site": {"grants": grants}},
    )
    for number in range(ENTRIES):
        token("erin", f"idle-{number:03}", "read")
    return {
        "member": token(members[-1], "work", "all"),
        "grantee": token(grantee, "work", "write"),
        "owner": token("erin", "work", "all"),
        "used": token("erin", "fetches", "read"),
    }


def _imported(cluster):
    """Imports a repository with its releases from a mock of GitHub."""
    sources = cluster.folder / "sources"
    sources.mkdir()
    with answering(Server()) as host:
        source = Migration(host, None, None, sources, "github")
        source.add("imported", topics=["moved"]).git("tag", "v1")
        asset = {
            "id": 7,
            "name": "größe.bin",
            "size": 300,
            "created_at": CREATED,
            "uploader": {"login": "ci"},
        }
        both = {"body": "Notes", "author": {"login": "mona"}, "created_at": CREATED}
        published = {
            "id": 1,
            "tag_name": "v1",
            "published_at": PUBLISHED,
            "assets": [asset],
            **both,
        }
        draft = {
            "id": 2,
            "tag_name": "v2",
            "published_at": None,
            "assets": [],
            "draft": True,
            **both,
        }
        source.answer("imported", "/releases", [draft, published])
        source.answer("imported", "/releases/latest", published)
        source.answer("imported", "/releases/assets/7", random.randbytes(300))
        variables = settings_environment(
            [(f"url.{sources}/.insteadOf", f"{host.url}/acme/")], os.environ
        )
        cluster.cli(
            "repo",
            "import",
            "--all",
            f"{host.url}/acme",
            "firm",
            env=variables | {"GITQUORUM_SOURCE_TOKEN": "secret"},
        )
    assert (
        cluster.read(1, "/api/v3/repos/firm/imported/releases/latest")["published_at"] == PUBLISHED
    )
