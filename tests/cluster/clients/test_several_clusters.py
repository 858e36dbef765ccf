"""Runs docs/run/several-clusters.md with two clusters of one node each, an issuer and HAProxy.

The shared name is 127.0.0.1, and the clusters' own names are ports of localhost.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import urllib3
from anyio.from_thread import start_blocking_portal

from node.cli.deploy import authority
from node.cli.deploy.local.sockets import connects
from tests import ROOT
from tests.support.cluster.harness import Work, free_port_range, git, run, run_gitquorum
from tests.support.cluster.lfs import track
from tests.support.cluster.machines import Machines
from tests.support.fakes.issuer import issuer
from tests.support.values.lfs import FILTER
from tests.support.waiting import wait

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(
        not all(map(shutil.which, ("haproxy", "jq", "curl"))),
        reason="it needs HAProxy, jq and curl; run: make test-tools",
    ),
]

SETTINGS, OWNERS, CONFIG, MOVE = (
    block.partition("\n")[2]
    for block in (ROOT / "docs/run/several-clusters.md").read_text().split("```")[1::2]
)
LOGO = os.urandom(300_000)


class Site:
    """Both clusters, each with the admin ada and the linked account bob, behind HAProxy."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.trusted = folder / "trusted.pem"
        self.port = free_port_range(1)
        self.url = f"https://127.0.0.1:{self.port}"
        self.environment = {
            **os.environ,
            "HOME": str(folder),
            "XDG_CONFIG_HOME": str(folder),
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "SSL_CERT_FILE": str(self.trusted),
            "CURL_CA_BUNDLE": str(self.trusted),
        }
        portal = stack.enter_context(start_blocking_portal())
        self.issuer = stack.enter_context(portal.wrap_async_context_manager(issuer()))
        self.jwt = self.jwt_of("00u1")
        self.clusters = {name: self._start(name, stack) for name in ("one", "two")}
        self.https = urllib3.PoolManager(ca_certs=str(self.trusted), timeout=60, retries=False)
        self.tokens = {name: self._add_accounts(name) for name in self.clusters}
        self._haproxy = self._start_haproxy(stack)

    def jwt_of(self, subject: str) -> str:
        now = int(time.time())
        return self.issuer.signs(sub=subject, iat=now, exp=now + 3600)

    def own_url(self, cluster: str) -> str:
        return self.clusters[cluster].urls[0]

    def _start(self, name: str, stack: ExitStack) -> Machines:
        (self.folder / name).mkdir()
        cluster = Machines(self.folder / name, access="tokens", count=1)
        stack.callback(cluster.kill)
        node = cluster.folders[0]
        shutil.copy(node / authority.CA, self.folder / f"{name}-ca.pem")
        with self.trusted.open("a") as trusted:
            trusted.write((node / authority.CA).read_text())
        settings = SETTINGS.replace("git.example.org", "127.0.0.1")
        settings = settings.replace("10.0.0.0/28", "127.0.0.1")
        settings = settings.replace("https://login.example.org", self.issuer.url)
        first, _, issuers = settings.partition("\n\n")
        config = node / "node.toml"
        config.write_text(f"{first}\n{config.read_text()}\n{issuers}")
        cluster.start(0, GITQUORUM_PUBLIC_URL=cluster.urls[0])
        return cluster

    def _add_accounts(self, name: str) -> str:
        url = self.own_url(name)
        wait(lambda: self._status(f"{url}/readyz?role=write") == 200, 60, f"{name} is ready")
        token = self.operate(name, "user", "add", "ada", "--admin", "--json").json()["token"]
        self.operate(name, "user", "add", "bob")
        self.operate(name, "user", "link", "bob", "corp", "00u1", "--add")
        login = {**self.environment, "GITQUORUM_TOKEN": token}
        run(["gitquorum", "login", url], login, self.folder)
        return token

    def _status(self, url: str) -> int:
        with suppress(urllib3.exceptions.HTTPError):
            return self.https.request("GET", url).status
        return 0

    def _start_haproxy(self, stack: ExitStack) -> subprocess.Popen:
        for name in (authority.CA, authority.CA_KEY):
            shutil.copy(self.clusters["one"].folders[0] / name, self.folder)
        authority.issue(self.folder, ["127.0.0.1"])
        pair = [(self.folder / name).read_text() for name in (authority.CERTIFICATE, authority.KEY)]
        (self.folder / "git.pem").write_text("".join(pair))
        (self.folder / "owners.map").write_text(OWNERS)
        config = CONFIG.replace("/etc/haproxy", str(self.folder))
        config = config.replace(" :443", f" 127.0.0.1:{self.port}")
        for name in self.clusters:
            address = self.own_url(name).replace("https://localhost", "127.0.0.1")
            config = config.replace(f"git1.{name}.example.org:443", address)
        (self.folder / "haproxy.cfg").write_text(config)

        command = ["haproxy", "-W", "-db", "-f", self.folder / "haproxy.cfg"]
        process = stack.enter_context(subprocess.Popen(command, start_new_session=True))
        stack.callback(os.killpg, process.pid, signal.SIGKILL)
        wait(lambda: connects("127.0.0.1", self.port), 30, "HAProxy listens")
        return process

    def reload(self, owners: str) -> None:
        (self.folder / "owners.map").write_text(owners)
        self._haproxy.send_signal(signal.SIGUSR2)

    def operate(self, cluster: str, *words: str):
        node = str(self.clusters[cluster].folders[0])
        return run_gitquorum(["-C", node, *words], self.environment, self.folder, 60, ok=True)

    def call(self, method: str, path: str, body=None, token: str = "", **headers: str):
        """Uses a new connection, which a reload has not left with the previous process."""
        headers |= {"Authorization": f"Bearer {token or self.jwt}", "Connection": "close"}
        return self.https.request(method, self.url + path, json=body, headers=headers)

    def remote(self, name: str) -> str:
        return f"https://bob:{self.jwt}@127.0.0.1:{self.port}/{name}.git"

    def names_in(self, cluster: str) -> list[str]:
        listed = self.operate(cluster, "repo", "list", "--json").json()
        return [each["repo_id"] for each in listed if each["repo_id"] != "gitquorum/access"]

    def git(self, folder: Path, *words: str, ok: bool = True):
        return git(*words, cwd=folder, ok=ok, GIT_SSL_CAINFO=str(self.trusted), **FILTER)


@pytest.fixture
def site(tmp_path):
    with ExitStack() as stack:
        site = Site(tmp_path, stack)
        for cluster, owner in (("one", "acme"), ("two", "globex")):
            site.operate(cluster, "group", "add", owner)
            site.operate(cluster, "group", "set", owner, "bob", "admin")
            created = site.call("POST", "/repos", {"repo_id": f"{owner}/web"}, site.tokens[cluster])
            assert created.status == 201, created.data
        yield site


def pushed(site: Site, name: str) -> Work:
    work = Work.init(site.folder / name.replace("/", "-"))
    track(work, logo=LOGO)
    site.git(work.path, "push", site.remote(name), "main")
    return work


def cloned(site: Site, name: str, folder: str) -> Path:
    site.git(site.folder, "clone", site.remote(name), folder)
    return site.folder / folder


def test_one_name_and_one_token_serve_both_clusters_and_an_owner_that_moves(site):
    check_routes(site)
    check_move(site)


def check_routes(site: Site) -> None:
    assert site.names_in("one") == ["acme/web"]
    assert site.names_in("two") == ["globex/web"]

    for owner in ("acme", "globex"):
        name = f"{owner}/web"
        tip = pushed(site, name).tip()
        assert (cloned(site, name.upper(), owner) / "logo.psd").read_bytes() == LOGO

        assert site.call("GET", f"/repos/{name}/refs").json()["refs"][0]["oid"] == tip
        listed = site.call("GET", f"/repos?owner={owner}").json()["repositories"]
        assert [each["repo_id"] for each in listed] == [name]
        (shown,) = site.call("GET", f"/api/v3/orgs/{owner}/repos").json()
        assert shown["clone_url"] == f"{site.url}/{name}.git"

        base = f"/api/v3/repos/{name}"
        release = site.call("POST", f"{base}/releases", {"tag_name": "v1"}).json()
        upload = release["upload_url"].partition("{")[0].removeprefix(site.url)
        assert site.call("POST", f"{upload}?name=notes.json", {"a": 1}).status == 201

        push = site.call("GET", f"/repos/{name}/history").json()["changes"][0]["requests"][0]
        outcome = site.call("GET", f"/transactions/{push['transaction_id']}?repo={name}&base=0")
        assert outcome.status == 200, outcome.data

    assert site.call("GET", "/repos/globex/web", token=site.tokens["one"]).status == 401
    assert site.call("GET", "/repos/globex/web", token=site.jwt_of("unlinked")).status == 401
    for path in ("/repos", "/api/v3/user", "/api/graphql", "/hooks", "/initech/web.git/info/refs"):
        refused = site.call("GET", path)
        assert (refused.status, refused.data) == (404, b"This request names no known owner.\n")
    page = site.call("GET", "/globex/web/pulls?q=1", **{"Sec-Fetch-Mode": "navigate"})
    assert page.headers["Location"] == "https://two.example.org/globex/web/pulls?q=1"


def check_move(site: Site) -> None:
    work = Work(site.folder / "acme-web")
    work.git("switch", "-c", "topic")
    work.commit()
    site.git(work.path, "push", site.remote("acme/web"), "topic")
    pulls = "/api/v3/repos/acme/web/pulls"
    assert site.call("POST", pulls, {"title": "A", "head": "topic", "base": "main"}).status == 201
    site.operate("one", "repo", "create", "acme/api")
    site.operate("one", "repo", "protect", "acme/web", "main")

    script = MOVE.replace("/backup/one", str(site.folder / "backup"))
    for cluster in site.clusters:
        script = script.replace(f"https://{cluster}.example.org", site.own_url(cluster))
    environment = {**site.environment, "TOKEN": site.tokens["two"]}
    run(["bash", "-e", "-o", "pipefail", "-c", script], environment, site.folder, 120)

    tip = work.commit()
    refused = site.git(work.path, "push", site.remote("acme/web"), "topic", ok=False)
    assert "archived" in refused.err

    site.reload(OWNERS.replace("acme one", "acme two"))
    wait(
        lambda: site.call("GET", "/repos/acme/web", token=site.tokens["two"]).status == 200,
        30,
        "HAProxy has read the map",
    )
    for name in site.names_in("one"):
        site.operate("one", "repo", "delete", name, "--yes")
    site.git(work.path, "push", site.remote("acme/web"), "topic")

    assert site.names_in("two") == ["acme/api", "acme/web", "globex/web"]
    assert site.call("GET", f"{pulls}/1").json()["head"]["sha"] == tip
    assert (cloned(site, "acme/web", "moved") / "logo.psd").read_bytes() == LOGO
    rights = json.loads(site.operate("two", "access", "export").out)
    saved = json.loads((site.folder / "rights.json").read_text())
    assert {name: rights[name] for name in saved} == saved
