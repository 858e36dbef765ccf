"""What the operator does while the farm runs. Each operation checks its result against what the
jobs were told, and returns a sentence for the report."""

import time
from collections import Counter
from dataclasses import replace
from math import inf

from node.cli.deploy.local import processes
from node.protocol.model.metadata_refs import STATUSES_PREFIX
from tests.longruns.farm.site import PATIENCE_S, started
from tests.support.cluster.harness import Work, git
from tests.support.farm import Failed
from tests.support.waiting import wait

SCHEDULE = {
    "join": 0.04,
    "restart": 0.08,
    "rename": 0.2,
    "sweep": 0.3,
    "export": 0.35,
    "backup": 0.37,
    "audit": 0.42,
    "verify": 0.45,
}
"""When each operation is due, as a fraction of the run. The restart is early, because it would hide
a leak. Most others wait until tokens have begun to expire, after a third of the run."""
WRITE_OUT_S = 5
"""How long an acknowledged write may take to reach the files of every node."""


class Operations:
    def __init__(self, site, farm, folder):
        self._site = site
        self._farm = farm
        self._folder = folder
        self._restart_began_at = inf
        self._restart_ended_at = inf

    def excuses(self, job):
        """Whether the job may have had to repeat a request on another node."""
        return self._restart_began_at < job.ended_at and job.began_at < self._restart_ended_at

    def join(self):
        """The new node leaves again, so that the rest of the run has three nodes."""
        site = self._site
        founders = site.nodes
        site.cli("up --nodes 4")
        new = site.home.load().node("node-4")
        site.nodes = [*founders, new]
        try:
            site.cli("node list --watch")
            held = [each for each in self._farm.projects if new.id in self._voters(each)]
            assert held, "the new node votes on no repository"
            self._farm.await_jobs(5)
            self._assert_whole(new.url)
        finally:
            site.nodes = founders
        site.cli(f"node drain {new.id} --watch")
        site.cli(f"node remove {new.id} --yes")
        processes.stop([new], PATIENCE_S)
        for project in self._farm.projects:
            assert self._voters(project) == {node.id for node in founders}
        return f"{new.id} voted on {len(held)} repositories, served jobs, and was drained"

    def restart(self):
        self._restart_began_at = time.monotonic()
        try:
            for node in self._site.nodes:
                ended = processes.stop([node], 60)
                self._site.cli(f"start {node.id}")
                assert ended == {node.id: "stopped"}, ended
                wait(self._is_current, PATIENCE_S, f"{node.id} has caught up", 1)
        finally:
            self._restart_ended_at = time.monotonic()
        self._assert_whole()
        return "each node stopped by itself, started and caught up"

    def rename(self):
        project = self._farm.projects[0]
        old = project.name
        new = f"{old}-renamed"
        self._site.cli(f"repo rename {old} {new}")
        self._farm.await_jobs(2, project)
        project.name = new
        self._farm.await_jobs(2, project)
        for url in self._site.urls():
            shown = self._farm.client.call(url, "GET", f"/api/v3/repos/{new}")
            assert shown["full_name"] == new, shown
        self._assert_whole()
        return "jobs passed under the former name and under the new one"

    def sweep(self):
        project = self._farm.projects[1]
        remote = f"{self._site.urls()[0]}/{project.name}.git"
        work = Work.init(self._folder / "secret")
        secret = work.commit("a leaked secret")
        for refspec in ("HEAD:refs/heads/secret", ":refs/heads/secret"):
            self._farm.client.git(work.path, "push", remote, refspec)

        def copies():
            folders = (node.data / f"{project.name}.git" for node in self._site.nodes)
            return sum(not git("cat-file", "-e", secret, cwd=it, ok=False).code for it in folders)

        wait(lambda: copies() == len(self._site.nodes), 60, "every node has the commit", 1)
        self._site.cli(f"repo sweep {project.name} --now --yes")
        wait(lambda: not copies(), 60, "no node has the commit", 1)
        self._assert_clones(self._site.urls()[0], project, "swept")
        self._assert_whole()
        return "a deleted commit left all disks, and everything else stayed"

    def export(self):
        jobs = self._passed()
        records = self._site.cli("access export").json()
        live = self._with_live_tokens(jobs)
        assert live, "every token has expired"
        for job in live:
            assert job.token_name in records[job.project.name]["tokens"], job
        return f"it has the {len(live):,} tokens that must be live"

    def backup(self):
        saved = self._folder / "backup"
        jobs = self._passed()
        began_at = time.monotonic()
        self._site.cli(f"backup {saved}")
        self._site.cli(f"backup verify {saved}")
        # An admin called ada would keep the new record, which lacks the farm's token.
        with started(self._folder / "restored", 1, "direct", admin="restorer") as restored:
            restored.cli(f"restore {saved}")
            (url,) = restored.urls()
            for job in self._with_live_tokens(jobs)[-1:]:
                job.project.refs(replace(self._farm.client, token=job.token), url)
            self._assert_whole(url, began_at)
            for number, project in enumerate(self._farm.projects):
                self._assert_clones(url, project, f"restored-{number}")
        return f"a new cluster has the pushes and statuses of all {len(jobs):,} earlier jobs"

    def audit(self):
        jobs = self._passed()
        time.sleep(WRITE_OUT_S)
        changes = self._site.cli("audit --json").json()["changes"]
        problems = [each for each in changes if each["problem"]]
        assert not problems, problems[:3]
        # A rename changes the rest of a token's name.
        reports = Counter(
            each["who"].rpartition("/")[2]
            for each in changes
            if each["what"].startswith(STATUSES_PREFIX)
        )
        tokens = {name for each in changes for name in (each.get("after") or {}).get("tokens", ())}
        for job in jobs:
            assert job.token_name in tokens, f"the audit lacks the token of {job}"
            assert reports[job.token_name] >= len(job.reports), f"the audit lacks a status of {job}"
        return f"its {len(changes):,} lines have the token and statuses of all {len(jobs):,} jobs"

    def verify(self):
        _, *rows = map(str.split, self._site.cli("verify").out.splitlines())
        checked = {row[0]: row[1] for row in rows if row}
        for node in self._site.nodes:
            assert int(checked[node.id]) > len(self._farm.projects), rows
        return "every node checked all repositories, and found no damage"

    def _passed(self):
        self._farm.await_jobs(1)
        return [job for job in self._farm.jobs.copy() if job.ok]

    def _with_live_tokens(self, jobs):
        oldest_at = time.monotonic() - 60 * self._farm.token_minutes + 10
        return [job for job in jobs if job.began_at > oldest_at]

    def _get(self, project, what):
        return self._farm.client.call(self._site.urls()[0], "GET", f"/repos/{project.name}/{what}")

    def _voters(self, project):
        return set(self._get(project, "voters")["voters"])

    def _is_current(self):
        try:
            for url in self._site.urls():
                self._farm.client.call(url, "GET", "/readyz?role=write")
            return all(
                replica["state"] == "current"
                for project in self._farm.projects
                for replica in self._get(project, "replicas")["replicas"]
            )
        except Failed:
            return False

    def _assert_whole(self, url=None, before=None):
        losses = self._farm.losses(url, before)
        assert not losses, f"{len(losses)} losses, such as {losses[:3]}"

    def _assert_clones(self, url, project, name):
        self._farm.client.git(self._folder, "clone", "--mirror", f"{url}/{project.name}.git", name)
        git("fsck", "--strict", cwd=self._folder / name)
