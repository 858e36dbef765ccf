"""``python -m tests.longruns.site_loss [--weed PATH]``: a cluster loses all its machines, and
returns from a bucket and one secret. ``make test-site-loss`` runs it, with Docker.

Three hosts with systemd follow the manual's text. A fourth runs a real SeaweedFS, with TLS. The
node that makes a scheduled backup is killed in the middle of it, and another must finish. The
restored cluster must have the same refs, large files, releases, tokens and SSH host keys, and must
leave the bucket alone until it has taken over.

Before the loss, a further host rehearses the restore (``site_rehearsal.py``). A build farm runs
until the loss, unless ``GITQUORUM_TEST_FARM`` is 0.
"""

import argparse
import json
import os
import shlex
import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from itertools import count
from pathlib import Path

from tests.containers.deploy_page import LAPTOP, Reader, as_user, blocks
from tests.containers.engine import docker, find
from tests.containers.hosts import after_make_install, booted, checkout, host_image
from tests.containers.laptop_farm import optional_laptop_farm
from tests.longruns.site_rehearsal import TRIAL, rehearse
from tests.support.cluster.deployed_hosts import REPOSITORY, SERVERS, prepare_laptop
from tests.support.farm.jobs import JOBS_PER_S
from tests.support.farm.switch import SWITCH, jobs_per_s
from tests.support.waiting import wait

PATIENCE_S = 600
FILES = 12
FILE_MB = 16
SMALL_BYTES = 1000
KILLED_AFTER_MB = 24
SECRET_FILE = "/root/backup.secret"
PUBLIC_URL = "https://git2.example.org"
"""Every host resolves this name, and the laptop has signed in to it."""
FARM_REPOSITORIES = [f"farm/app-{number}" for number in (1, 2, 3, 4)]
BUCKET = "s3://company/git"
ACCESS = (
    f"--secret-file {SECRET_FILE} --s3-endpoint https://s3.example.org "
    "--s3-credentials /root/s3-credentials"
)
CREDENTIALS = (
    "[default]\naws_access_key_id = gitquorum\naws_secret_access_key = only-for-this-test\n"
)
IDENTITY = {
    "name": "gitquorum",
    "credentials": [{"accessKey": "gitquorum", "secretKey": "only-for-this-test"}],
    "actions": ["Admin"],
}

_SERVE_BUCKET = """
mkdir /srv/s3; cd /srv/s3; cat > s3.json
openssl req -x509 -newkey rsa:2048 -nodes -keyout s3.key -out s3.crt -days 2 \
  -subj /CN=s3.example.org -addext subjectAltName=DNS:s3.example.org
systemd-run --unit weed --working-directory /srv/s3 weed server -dir=/srv/s3 -ip=127.0.0.1 \
  -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=20 -s3 -s3.config=s3.json \
  -s3.ip.bind=0.0.0.0 -s3.port=443 -s3.cert.file=s3.crt -s3.key.file=s3.key -s3.port.iceberg=0
until (: </dev/tcp/127.0.0.1/443) 2>/dev/null; do systemctl is-active --quiet weed; sleep 1; done
echo s3.bucket.create -name company | weed shell -master 127.0.0.1:9333
"""
_RECEIVED = "cat /sys/class/net/eth0/statistics/rx_bytes"
_REQUEST = """
import ssl, sys, urllib.request
url, token, kind = sys.argv[1:]
headers = {"Authorization": f"Bearer {token}", "Content-Type": kind, "Accept": kind}
request = urllib.request.Request(url, sys.stdin.buffer.read() or None, headers)
context = ssl.create_default_context(cafile="/srv/gitquorum/ca.pem")
sys.stdout.buffer.write(urllib.request.urlopen(request, context=context).read())
"""


class Site(Reader):
    def section(self, page, heading):
        for block in blocks(heading, page):
            self.follow(block)

    def serve_bucket(self, weed):
        docker("cp", "--follow-link", weed, f"{self.hosts['s3'].container}:/usr/local/bin/weed")
        self.hosts["s3"].run(_SERVE_BUCKET, stdin=json.dumps({"identities": [IDENTITY]}).encode())

    def give_access_to_bucket(self, names=tuple(SERVERS)):
        """Every machine trusts the bucket's certificate, but only the first gets credentials."""
        certificate = self.hosts["s3"].run("cat /srv/s3/s3.crt").out.encode()
        trust = "cat > /usr/local/share/ca-certificates/s3.crt; update-ca-certificates"
        for name in names:
            self.hosts[name].run(trust, stdin=certificate)
        self.hosts[names[0]].run("cat > s3-credentials", stdin=CREDENTIALS.encode())

    def found(self):
        self.hosts["git1"].run("mount --make-rshared /")  # outside a container, systemd does this
        first, *others = blocks("Set up without a broker")[1:]
        self.printed.append(self.hosts["git1"].run(f"{first.script.strip()} --ssh").out)
        for block in others:
            self.follow(block)
        self.first_token = self.token

    def set_public_url(self):
        for name in SERVERS:
            self.hosts[name].run(f"gitquorum set-public-url {PUBLIC_URL} --yes")
            self.await_healthy()

    def clone_url(self, host):
        shown = json.loads(self.api(f"{self.hosts[host].url}/api/v3/repos/{REPOSITORY}"))
        return shown["clone_url"].removesuffix(f"/{REPOSITORY}.git")

    def api(self, url, body="", kind="application/json"):
        command = shlex.join(("python3", "-c", _REQUEST, url, self.first_token, kind))
        return self.hosts["git2"].run(command, stdin=body.encode()).out

    def schedule(self, host, destination=BUCKET):
        shown = self.hosts[host].run("gitquorum schedule-backup --show --json").json()
        return next(each for each in shown["schedules"] if each["destination"] == destination)

    def await_state(self, host, state, task="backup", destination=BUCKET):
        def has_state():
            schedule = self.schedule(host, destination)
            return schedule[task]["state"] == state and not schedule["running"]

        wait(has_state, PATIENCE_S, f"{host} reports the {task} as {state}", 3)
        return self.schedule(host, destination)[task]["detail"]

    def await_healthy(self):
        for name in SERVERS:
            host = self.hosts[name]
            is_healthy = lambda host=host: not host.run("gitquorum doctor", ok=False).code  # noqa: E731
            wait(is_healthy, PATIENCE_S, f"doctor finds no problem on {name}", 3)

    def numbers(self):
        listed = self.hosts["git1"].run(f"gitquorum backup list {BUCKET} {ACCESS} --json").json()
        return [each["number"] for each in listed["backups"]]

    def add_content(self):
        script = f"""
            git lfs install; git lfs track '*.bin'
            head -c {SMALL_BYTES} /dev/urandom > small.bin
            git add .; git commit --message 'Add a large file'; git tag --message One v1
            git push {self.hosts["git2"].url}/{REPOSITORY}.git main main:topic v1
        """
        as_user(self.hosts[LAPTOP], script)
        release = json.dumps({"tag_name": "v1", "name": "One", "body": "The first release"})
        upload_url = json.loads(self.api(self._releases, release))["upload_url"].partition("{")[0]
        self.api(f"{upload_url}?name=notes.txt", "An asset", "application/octet-stream")
        self.hosts["git1"].run("gitquorum token create ci --user ada --may read")

    def add_large_files(self):
        script = f"""
            for n in $(seq {FILES}); do head -c {FILE_MB}M /dev/urandom > $n.bin; done
            git add .; git commit --message 'Add large files'
            git push {self.hosts["git2"].url}/{REPOSITORY}.git main
        """
        as_user(self.hosts[LAPTOP], script)

    def builds(self):
        """Returns the IDs of the statuses on each commit of the farm's default branches."""
        found = {}
        for name in FARM_REPOSITORIES if jobs_per_s() else ():
            commits = f"{self.hosts['git2'].url}/api/v3/repos/{name}/commits"
            for commit in self._listed(commits):
                statuses = self._listed(f"{commits}/{commit['sha']}/statuses")
                found[name, commit["sha"]] = {each["id"] for each in statuses}
        return found

    def _listed(self, url):
        for page in count(1):
            items = json.loads(self.api(f"{url}?per_page=100&page={page}"))
            yield from items
            if len(items) < 100:
                return

    def content(self):
        """Returns what clients see. They use the token that they had from the start."""
        url = f"{self.hosts['git3'].url}/{REPOSITORY}.git"
        laptop = self.hosts[LAPTOP]
        clone = f"cd $(mktemp -d); git clone -q {url} .; sha256sum *.bin; cat *.bin | wc -c"
        (release,) = json.loads(self.api(self._releases))
        (asset,) = release["assets"]
        records = self.hosts["git2"].run("gitquorum access export").json()
        scan = "ssh-keyscan -p 3021 git1.example.org git2.example.org git3.example.org | sort"
        return {
            "refs": as_user(laptop, f"git ls-remote {url}").out,
            "large files": as_user(laptop, clone).out,
            "releases": [release[field] for field in ("id", "tag_name", "name", "body")],
            "assets": (asset["name"], self.api(asset["url"], kind="application/octet-stream")),
            "tokens": records["ada"]["tokens"],
            "SSH host keys": laptop.run(scan).out,
        }

    @property
    def _releases(self):
        return f"{self.hosts['git2'].url}/api/v3/repos/{REPOSITORY}/releases"


def schedule_to_a_folder(site):
    """The unit's sandbox must let the node write there, both at once and after a restart."""
    git1 = site.hosts["git1"]
    process = "systemctl show --property=MainPID gitquorum"
    before = git1.run(process).out
    site.section("backup", "Schedule backups to a folder")
    restart = "without a restart" if git1.run(process).out == before else "with a restart"
    site.await_state("git3", "ok", "verification", "/backup/git")
    git1.run("systemctl restart gitquorum; gitquorum schedule-backup --now")
    detail = site.await_state("git3", "warning", destination="/backup/git")
    git1.run("gitquorum schedule-backup --off")
    return f"a folder, {restart}: {detail}"


def rehearse_beside_production(site, secret):
    site.hosts["git3"].run("gitquorum schedule-backup --now")
    site.await_state("git3", "ok")
    before = site.content()
    site.give_access_to_bucket([TRIAL])
    site.hosts[TRIAL].run(f"umask 077; cat > {SECRET_FILE}", stdin=secret.encode())
    summary = rehearse(site.hosts, f"{BUCKET} {ACCESS}", site.first_token)
    assert site.content() == before
    return summary


def check_builds(site, saved):
    restored = site.builds()
    assert saved.keys() - restored.keys() == set()
    assert [commit for commit in saved if not saved[commit] <= restored[commit]] == []
    statuses = sum(map(len, saved.values()))
    assert statuses, "the farm had reported statuses"
    return f"the build farm has its {len(saved)} commits and {statuses} statuses again"


def kill_during_a_backup(site):
    bucket = site.hosts["s3"]
    wanted = int(bucket.run(_RECEIVED).out) + KILLED_AFTER_MB * 1024**2
    site.hosts["git3"].run("systemd-run --unit now gitquorum schedule-backup --now")
    runners = []

    def has_begun():
        runners.append(site.schedule("git3")["running"])
        return runners[-1]

    wait(has_begun, PATIENCE_S, "a node begins the backup", 0.1)
    runner = runners[-1]
    host, *others = sorted(SERVERS, key=lambda name: SERVERS[name] != runner)
    bucket.run(f"until (( $({_RECEIVED}) > {wanted} )); do sleep 0.05; done")
    site.hosts[host].kill()
    killed_at = time.monotonic()
    sent_mb = (int(bucket.run(_RECEIVED).out) - wanted) // 1024**2 + KILLED_AFTER_MB
    assert sent_mb < FILES * FILE_MB, "the backup was under way"

    detail = site.await_state(others[0], "ok")
    assert runner not in detail, detail
    assert site.await_state(others[1], "ok").split()[:6] == detail.split()[:6]
    return (
        f"{runner} was killed after {sent_mb} of {FILES * FILE_MB} MiB; "
        f"{time.monotonic() - killed_at:.0f} s later: {detail}"
    )


def check(site, weed):
    site.serve_bucket(weed)
    site.give_access_to_bucket()
    site.found()
    site.await_healthy()
    site.set_public_url()
    assert site.clone_url("git3") == PUBLIC_URL
    with optional_laptop_farm(site.hosts):
        yield schedule_to_a_folder(site)

        site.section("backup", "Schedule backups")
        secret = site.hosts["git1"].run(f"cat {SECRET_FILE}; rm {SECRET_FILE} s3-credentials").out
        yield f"the bucket: {site.await_state('git2', 'ok', 'verification')}"
        site.add_content()
        yield rehearse_beside_production(site, secret)

        builds = site.builds()
        site.add_large_files()
        before = site.content()
        assert before["large files"].split()[-1] == str(FILES * FILE_MB * 1024**2 + SMALL_BYTES)
        assert before["SSH host keys"]
        yield kill_during_a_backup(site)

    for name in SERVERS:
        site.hosts[name].reinstall()
    site.give_access_to_bucket()
    site.hosts["git1"].run(f"umask 077; cat > {SECRET_FILE}", stdin=secret.encode())
    *restore, _from_folder, _join, take_over = blocks("All data is lost", "recovery")
    for block in restore:
        site.follow(block)
    site.await_healthy()
    after = site.content()
    same = [what for what in before if after[what] == before[what]]
    yield f"restored on empty machines, with the same {', '.join(same)}"
    if jobs_per_s():
        yield check_builds(site, builds)
    assert site.clone_url("git3") == site.hosts["git3"].url

    numbers = site.numbers()
    yield f"before the takeover: {site.await_state('git3', 'held')}"
    for command in ("backup", "schedule-backup"):
        refused = site.hosts["git1"].run(
            f"gitquorum {command} {BUCKET} {ACCESS} --keep 1", ok=False
        )
        assert "gitquorum take-over" in refused.err, refused.said
    assert site.numbers() == numbers
    site.follow(take_over)
    yield f"after the takeover: {site.await_state('git3', 'ok')}"
    yield site.await_state("git2", "ok", "verification")
    site.await_healthy()
    assert after == before, (before, after)
    assert [site.clone_url(name) for name in SERVERS] == [PUBLIC_URL] * len(SERVERS)
    as_user(site.hosts[LAPTOP], f"git push {PUBLIC_URL}/{REPOSITORY}.git main:afterwards")
    yield "all nodes hand out the public URL again, and it takes a push"


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--weed", default="weed", metavar="PATH")
    weed = shutil.which(parser.parse_args().weed)
    assert weed, "SeaweedFS is missing"
    os.environ.setdefault(SWITCH, str(JOBS_PER_S))
    engine = find()
    assert not isinstance(engine, str), engine
    began_at = time.monotonic()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        base = stack.enter_context(host_image(engine, folder))
        image = stack.enter_context(after_make_install(engine, base, checkout()))
        names = [*SERVERS, LAPTOP, "s3", TRIAL]
        # As on a real machine, systemd can then add a mount to a running service.
        hosts = stack.enter_context(booted(engine.token, image, names, "--cap-add", "SYS_PTRACE"))
        prepare_laptop(hosts[LAPTOP])
        try:
            for line in check(Site(hosts), weed):
                print(f"{time.monotonic() - began_at:4.0f} s: {line}", flush=True)  # noqa: T201
        except BaseException:
            sys.stderr.writelines(hosts[name].logs() for name in (*SERVERS, "s3", TRIAL))
            raise
    sys.stdout.write("passed\n")


if __name__ == "__main__":
    main()
