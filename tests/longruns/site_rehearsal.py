"""The step of ``site_loss.py`` in which a spare host restores the backup beside production.

On that host, production's names lead to a listener on the laptop, which records every connection.
So the count covers the restored node, the commands and the clients alike.
"""

import shlex

from tests import ROOT
from tests.containers.deploy_page import LAPTOP
from tests.containers.hosts import DOMAIN
from tests.support.cluster.deployed_hosts import REPOSITORY, SERVERS
from tests.support.waiting import wait

TRIAL = "trial"
PRODUCTION = [f"{name}.{DOMAIN}" for name in SERVERS]
CA_FILE = "/srv/gitquorum/ca.pem"
LOG = "/root/connections"
PATIENCE_S = 60

_LISTENER = f"""
import select, socket
listeners = [socket.create_server(("", port)) for port in (443, 3021)]
with open("{LOG}", "w") as log:
    while True:
        for listener in select.select(listeners, [], [])[0]:
            with listener.accept()[0]:
                print(listener.getsockname()[1], file=log, flush=True)
"""
_CALL = """
import ssl, sys, urllib.request
ca_file, method, url = sys.argv[1:]
request = urllib.request.Request(url, None, {"Authorization": f"Bearer {input()}"}, method=method)
context = ssl.create_default_context(cafile=ca_file)
sys.stdout.buffer.write(urllib.request.urlopen(request, context=context).read())
"""


def rehearse(hosts, source, token):
    """``source`` is the bucket with its options. Returns a summary."""
    trial = hosts[TRIAL]
    laptop = hosts[LAPTOP]
    _divert_production(trial, laptop)

    restored = trial.run(f"gitquorum setup --url {trial.url} --restore {source}")
    said = restored.out + trial.run("gitquorum repo create ada/trial").out
    trial.run("gitquorum doctor", ok=False)  # it probes the public URL that is in use
    assert [name for name in PRODUCTION if name in said] == [], said
    followed = follow_all_links(trial, token)
    write_through_links(trial, token)
    trial.run("systemctl stop gitquorum")

    assert laptop.run(f"cat {LOG}").out == "", "the rehearsal has contacted production"
    trial.run(f": </dev/tcp/{PRODUCTION[0]}/443")
    wait(lambda: laptop.run(f"cat {LOG}").out, PATIENCE_S, "the listener notices a connection")
    return f"a rehearsal: {followed} links, a push and a deletion, and no connection to production"


def _divert_production(trial, laptop):
    laptop.run("cat > listener.py", stdin=_LISTENER.encode())
    laptop.run('systemd-run --unit listener "$(command -v python3)" /root/listener.py')
    wait(lambda: not laptop.run(f"test -e {LOG}", ok=False).code, PATIENCE_S, "the listener runs")

    address = trial.run(f"getent hosts {LAPTOP}.{DOMAIN}").out.split()[0]
    lines = trial.run("cat /etc/hosts").out.splitlines()
    lines = [line for line in lines if set(line.split()).isdisjoint(PRODUCTION)]
    lines.append(f"{address} {' '.join(PRODUCTION)}\n")
    trial.run("cat > /etc/hosts", stdin="\n".join(lines).encode())


def follow_all_links(trial, token):
    trial.run("cat > links.py", stdin=(ROOT / "tests/support/links.py").read_bytes())
    command = shlex.join(("python3", "links.py", CA_FILE, trial.url, REPOSITORY, *PRODUCTION))
    links = trial.run(command, stdin=token.encode()).json()
    assert set(links["hosts"]).isdisjoint(PRODUCTION), links
    assert links["statuses"][f"{trial.url}/{REPOSITORY}/releases"] == 200
    return len(links["statuses"])


def write_through_links(trial, token):
    """Pushes a large file to the clone URL, and deletes the release by its URL."""

    def call(method, url):
        command = shlex.join(("python3", "-c", _CALL, CA_FILE, method, url))
        return trial.run(command, stdin=token.encode())

    api = f"{trial.url}/api/v3/repos/{REPOSITORY}"
    clone_url = call("GET", api).json()["clone_url"].replace("://", f"://ada:{token}@")
    script = f"""
        export GIT_SSL_CAINFO={CA_FILE}
        git config --global user.name ada; git config --global user.email ada@example.org
        git lfs install; git clone --quiet {clone_url} work; cd work
        echo trial > trial.bin; git add .; git commit --message Trial; git push origin main
    """
    trial.run(script)
    assert call("GET", f"{api}/commits/main").json()["commit"]["message"].strip() == "Trial"

    (release,) = call("GET", f"{api}/releases").json()
    call("DELETE", release["url"])
    assert call("GET", f"{api}/releases").json() == []
