"""Tests cloning from four nodes behind nginx, configured as in docs/run/scaling.md. One node has no
copy of the repository.

Git before 2.40 does not ask for bundles, so the tests supply the bundle's URL.
``tools/clients all`` installs a newer git if possible. To test with a real repository rather than a
generated one, set ``GITQUORUM_TEST_CLONED`` to its path.
"""

import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import patch

import pytest
import urllib3

from node.cli.client.rest import request
from node.cli.deploy.local.sockets import connects, free_ports
from node.storage.git.process import version_of
from tests import ROOT
from tests.support.cluster.backend import _running
from tests.support.cluster.harness import Work, git_environment
from tests.support.cluster.lab import lab
from tests.support.waiting import wait

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.xdist_group("bundles")]

PAGE = ROOT / "docs/run/scaling.md"
GIT = shutil.which("git", path=f"{sys.prefix}/git/bin:{os.environ['PATH']}")
ASKS_FOR_BUNDLES = version_of(subprocess.check_output([GIT, "--version"], text=True)) >= (2, 40)

NGINX = """
{user} daemon off; pid nginx.pid; events {{}}
http {{
  log_format sizes '$uri $upstream_cache_status $bytes_sent $upstream_bytes_received'; \
access_log access.log sizes;
  client_body_temp_path tmp; fastcgi_temp_path tmp; proxy_temp_path tmp; scgi_temp_path tmp; \
uwsgi_temp_path tmp;
  {documented}
}}
"""


class BundledCluster:
    def __init__(self, cluster, folder, port):
        self.cluster = cluster
        self.folder = folder
        self.url = f"http://127.0.0.1:{port}"
        self.call("PATCH", "/access", {"ada": {"kind": "user"}, "bob": {"kind": "user"}})
        self.tokens = {
            name: self.call("POST", "/tokens", {"for": name, "name": "test", "may": "all"})["token"]
            for name in ("ada", "bob")
        }

    def call(self, method, path, body=None):
        answer = request(self.cluster.node(1).url, method, path, body=body)
        assert answer.ok, answer
        return answer.body

    def remote(self, name, who="ada", url=""):
        url = f"{url or self.url}/ada/{name}.git"
        return url.replace("://", f"://x:{self.tokens[who]}@") if who else url

    def create(self, name, *, public, size=20_000):
        self.call("POST", "/repos", {"repo_id": f"ada/{name}"})
        if public:
            self.call("PATCH", "/access", {f"ada/{name}": {"public": True}})
        work = Work.init(self.folder / name)
        (work.path / "random").write_bytes(os.urandom(size))
        work.git("add", "random")
        work.commit()
        work.git("tag", "--annotate", "--message", "first", "v1")
        work.commit()
        work.git("push", "--tags", self.remote(name), "main")
        if public:  # a node refuses anonymous clients from its own access records, which may lag
            wait(
                lambda: all(self.is_public(name, node.url) for node in self.cluster.nodes),
                60,
                "it is public on every node",
            )
        return work

    def is_public(self, name, url):
        return (
            urllib3.request(
                "GET", f"{url}/ada/{name}.git/info/refs?service=git-upload-pack", timeout=60
            ).status
            == 200
        )

    def get(self, name, path, who="", url="", method="GET", **headers):
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        headers |= {"Authorization": f"Bearer {self.tokens[who]}"} if who else {}
        return urllib3.request(
            method, f"{url or self.url}/ada/{name}.git/bundles/{path}", headers=headers, timeout=60
        )

    def listed(self, name, who="", url=""):
        headers = {
            "Content-Type": "application/x-git-upload-pack-request",
            "Git-Protocol": "version=2",
        }
        headers |= {"Authorization": f"Bearer {self.tokens[who]}"} if who else {}
        repository = f"{url or self.url}/ada/{name}.git"
        body = b"0017command=bundle-uri\n00010000"
        answer = urllib3.request(
            "POST", f"{repository}/git-upload-pack", body=body, headers=headers, timeout=60
        )
        assert answer.status == 200, answer.data
        return next(iter(re.findall(rf"uri={repository}/bundles/(.*)", answer.data.decode())), None)

    def bundle(self, name, who=""):
        return wait(lambda: self.listed(name, who), 60, "a bundle is listed")

    def clone(self, name, into, who=""):
        remote = self.remote(name, "")
        options = []
        file = None if ASKS_FOR_BUNDLES else self.listed(name, who)
        if file:
            options = [f"--bundle-uri={remote}/bundles/{file}"]
        helper = f"!echo username=x; echo password={self.tokens[who]}; :" if who else ""
        command = [
            GIT,
            "-c",
            "transfer.bundleURI=true",
            "-c",
            f"credential.helper={helper}",
            "clone",
            "--quiet",
            "--bare",
            *options,
            remote,
            str(into),
        ]
        environment = git_environment(PATH=f"{Path(GIT).parent}:{os.environ['PATH']}")
        done = subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=300, check=False
        )
        assert done.returncode == 0
        assert done.stderr == ""
        return Work(into)

    def log(self, name):
        rows = (line.split() for line in (self.folder / "access.log").read_text().splitlines())
        return [
            row
            for row in rows
            if row[0].startswith(f"/ada/{name}.git/") and "receive-pack" not in row[0]
        ]

    def cached(self, name):
        files = (path for path in (self.folder / "cache").rglob("*") if path.is_file())
        return [path for path in files if f"/ada/{name}.git/".encode() in path.read_bytes()[:2000]]


def etag_of(file):
    return '"{}"'.format(file.partition("-")[2].removesuffix(".bundle"))


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    if not shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin"):
        pytest.skip("nginx is not installed")
    folder = tmp_path_factory.mktemp("bundles")
    (port,) = free_ports(1)
    with (
        patch.dict(os.environ, GITQUORUM_BUNDLE_BYTES_MIN="10000"),
        lab(nodes=4, access="tokens") as cluster,
    ):
        (config,) = (
            block for block in PAGE.read_text().split("```") if "proxy_cache_path" in block
        )
        config = re.sub(r".*(ssl_| server git).*\n", "", config).replace("https://", "http://")
        servers = "".join(f" server 127.0.0.1:{node.port};" for node in cluster.nodes)
        config = config.replace("upstream gitquorum {", "upstream gitquorum {" + servers)
        config = config.replace("443 ssl", f"127.0.0.1:{port}").replace(
            "/var/cache/nginx-bundles", f"{folder}/cache"
        )
        user = "user root;" if os.geteuid() == 0 else ""
        (folder / "nginx.conf").write_text(NGINX.format(user=user, documented=config))
        with _running(folder, "nginx", "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"):
            wait(lambda: connects("127.0.0.1", port), 30, "nginx listens")
            yield BundledCluster(cluster, folder, port)


@pytest.mark.long
def test_the_cache_serves_over_95_percent_of_clone_traffic(site, tmp_path):
    work = site.create("many", public=True, size=2_000_000)
    if real := os.environ.get("GITQUORUM_TEST_CLONED"):
        work = Work(Path(real))
        work.git("push", "--force", "--follow-tags", site.remote("many"), "HEAD:refs/heads/main")
    with ThreadPoolExecutor(5) as pool:
        clones = list(
            pool.map(lambda number: site.clone("many", tmp_path / str(number)), range(50))
        )
    assert {clone.tip("main") for clone in clones} == {work.tip()}
    clones[-1].git("fsck", "--connectivity-only")
    rows = site.log("many")
    to_clients, from_nodes = (sum(int(row[at]) for row in rows if row[at] != "-") for at in (2, 3))
    print(f"the nodes sent {from_nodes:,} of {to_clients:,} bytes, with {GIT}")  # noqa: T201
    assert [row[1] for row in rows].count("HIT") == 48
    assert from_nodes < 0.05 * to_clients


@pytest.mark.long
def test_a_clone_from_an_outdated_bundle_includes_later_pushes(site, tmp_path):
    work = site.create("moving", public=True, size=200_000)
    file = site.bundle("moving")
    work.commit()
    work.git("push", site.remote("moving"), "main", "main:topic")
    clone = site.clone("moving", tmp_path / "clone")
    assert clone.tip("main") == clone.tip("topic") == work.tip()
    assert "refs/bundles/" in clone.git("for-each-ref").out
    assert site.listed("moving") == file


def test_private_bundle_requires_access_and_is_not_cached(site, tmp_path):
    work = site.create("closed", public=False)
    file = site.bundle("closed", "ada")
    assert site.get("closed", file, "ada").headers["cache-control"] == "private, no-store"
    clone = site.clone("closed", tmp_path / "clone", "ada")
    assert clone.tip("main") == work.tip()
    assert "refs/bundles/" in clone.git("for-each-ref").out
    for url in ("", *(node.url for node in site.cluster.nodes)):
        assert [site.get("closed", file, who, url).status for who in ("", "bob")] == [401, 404]
    site.create("other", public=True)
    assert site.get("other", file).status == 404
    assert site.get("other", site.bundle("other")).status == 200
    assert wait(lambda: site.cached("other"), 10, "a public bundle is cached")
    assert not site.cached("closed")


@pytest.mark.long
def test_every_node_serves_an_identical_bundle(site):
    site.create("same", public=True, size=700_000)
    file = site.bundle("same")
    whole = site.get("same", file).data
    etag = etag_of(file)
    checksum = subprocess.check_output(["sha256sum"], input=whole).split()[0].decode()
    assert checksum == etag.strip('"')
    for url in (node.url for node in site.cluster.nodes):
        assert site.listed("same", url=url) == file
        answer = site.get("same", file, url=url)
        assert answer.data == whole
        assert answer.headers["etag"] == etag
        assert answer.headers["cache-control"] == "public, max-age=300, must-revalidate"
        head = site.get("same", file, url=url, method="HEAD")
        assert head.status == 200
        assert head.headers["content-length"] == str(len(whole))
        part = site.get("same", file, url=url, range="bytes=300000-600000", if_range=etag)
        assert part.status == 206
        assert part.data == whole[300_000:600_001]
        assert site.get("same", file, url=url, range="bytes=5-", if_range='"other"').data == whole
        assert site.get("same", file, url=url, range=f"bytes={len(whole)}-").status == 416
        assert site.get("same", file, url=url, if_none_match=etag).status == 304


@pytest.mark.parametrize("how", ["sweep", "rewind", "tag", "delete", "private"])
def test_a_bundle_is_withdrawn_when_its_content_is_removed_or_made_private(site, how):
    work = site.create(how, public=True)
    url = site.cluster.node(2).url
    file = site.bundle(how)
    match how:
        case "sweep":
            site.call("POST", f"/repos/ada/{how}/sweep", {"now": True})
        case "rewind":
            work.git("push", "--force", site.remote(how), "main~1:refs/heads/main")
        case "tag":
            work.git("push", "--delete", site.remote(how), "v1")
        case "delete":
            site.call("DELETE", f"/repos/ada/{how}")
        case "private":
            site.call("PATCH", "/access", {f"ada/{how}": {"public": False}})
            wait(
                lambda: site.get(how, file, url=url).status == 401,
                15,
                "the node has the new rights",
            )
    revalidation = site.get(
        how, file, "" if how == "private" else "ada", url, if_none_match=etag_of(file)
    )
    assert revalidation.status == (401 if how == "private" else 404)


@pytest.mark.long
def test_a_small_repository_offers_no_bundle(site, tmp_path):
    site.create("small", public=True, size=10)
    assert [site.listed("small") for _ in range(3)] == [None] * 3
    assert "refs/bundles/" not in site.clone("small", tmp_path / "clone").git("for-each-ref").out
