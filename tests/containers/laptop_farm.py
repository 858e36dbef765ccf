"""Runs the optional build farm on the laptop, where the hosts' names resolve."""

import io
import subprocess
import tarfile
from contextlib import contextmanager

from tests import ROOT
from tests.containers.deploy_page import LAPTOP
from tests.support.cluster.deployed_hosts import SERVERS
from tests.support.farm.switch import SWITCH, jobs_per_s

FOLDER = "/root/farm"
CA_FILE = "/srv/gitquorum/ca.pem"


@contextmanager
def optional_laptop_farm(hosts):
    if not jobs_per_s():
        yield
        return
    laptop = hosts[LAPTOP]
    laptop.unpack(_sources(), FOLDER)
    authority = hosts["git1"].run(f"cat {CA_FILE}").out
    laptop.run("cat > ca.pem", cwd=FOLDER, stdin=authority.encode())
    token = hosts["git1"].run("gitquorum token create farm --user ada --may all").out.strip()

    options = ("--interactive", "--workdir", FOLDER, "--env", SWITCH)
    urls = (hosts[name].url for name in SERVERS)
    program = ("python3", "-m", "tests.support.farm", f"{FOLDER}/ca.pem", *urls)
    command = ["docker", "exec", *options, laptop.container, *program]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as farm:
        farm.stdin.write(f"{token}\n".encode())
        farm.stdin.flush()
        assert farm.stdout.readline(), "the build farm has not started"
        yield
    assert not farm.returncode, "the build farm has failed"


def _sources():
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for path in (ROOT / "tests/__init__.py", *ROOT.glob("tests/support/farm/*.py")):
            archive.add(path, path.relative_to(ROOT))
    return buffer.getvalue()
