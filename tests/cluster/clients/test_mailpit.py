"""Takes a change from a request for a review to its merge on three nodes, which send their mail to
Mailpit over TLS and with a login. ``tools/mailpit`` installs it."""

import shutil
import subprocess
from contextlib import ExitStack, closing, suppress

import pytest
import urllib3

from tests import ROOT
from tests.support.cluster.harness import NODES, Cluster, Work
from tests.support.fakes.mail import free_port
from tests.support.values.certificates import certify
from tests.support.waiting import wait

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.loopback_only(install="tools/mailpit"),
    pytest.mark.skipif(not shutil.which("micromamba"), reason="it needs micromamba"),
]

PASSWORD = "s3/cr+et"
PEOPLE = ("ada", "bob", "carol", "dave", "ci", "eve")
"""Eve has an address, but no access."""
NAME = "acme/web#1"


class Team:
    def __init__(self, folder, stack):
        self.http = stack.enter_context(urllib3.PoolManager())
        certificate, smtp_port = self._start_mailpit(folder, stack)
        settings = {
            "GITQUORUM_ACCESS": "tokens",
            "GITQUORUM_SMTP_URL": f"smtp://git:{PASSWORD}@localhost:{smtp_port}",
            "GITQUORUM_MAIL_FROM": "Acme Git <git@example.org>",
            "SSL_CERT_FILE": str(certificate),
        }
        self.cluster = stack.enter_context(closing(Cluster(folder, "direct", settings=settings)))
        self.cluster.up()
        cli = self.cluster.cli
        self.tokens = {
            name: cli("user", "add", name, "--email", f"{name}@example.org", "--json").json()[
                "token"
            ]
            for name in PEOPLE
        }
        cli("group", "add", "acme")
        cli("repo", "create", "acme/web")
        for name in PEOPLE[:-1]:
            cli("repo", "grant", "acme/web", name, "write")
        self.work = Work.init(folder / "web")
        self.work.git("remote", "add", "origin", self.cluster.url(1, "acme/web"))
        self.work.git("config", "http.extraHeader", f"Authorization: Bearer {self.tokens['bob']}")
        self._calls = 0

    def _start_mailpit(self, folder, stack):
        certificate, key = certify(folder)
        (folder / "logins").write_text(f"git:{PASSWORD}\n")
        smtp_port = free_port()
        self.mailpit = f"http://127.0.0.1:{free_port()}"
        command = [
            ROOT / ".venv/mailpit/bin/mailpit",
            *("--smtp", f"127.0.0.1:{smtp_port}", "--listen", self.mailpit.removeprefix("http://")),
            *("--smtp-tls-cert", certificate, "--smtp-tls-key", key, "--smtp-require-starttls"),
            *("--smtp-auth-file", folder / "logins", "--database", folder / "mailpit.db"),
            *("--smtp-strict-rfc-headers", "--smtp-disable-rdns", "--disable-version-check"),
        ]
        process = stack.enter_context(subprocess.Popen(command))
        stack.callback(process.kill)

        def listens():
            with suppress(urllib3.exceptions.MaxRetryError):
                return self.read("messages")
            return None

        wait(listens, 60, "Mailpit listens")
        return certificate, smtp_port

    def read(self, path):
        return self.http.request("GET", f"{self.mailpit}/api/v1/{path}").json()

    def mails(self, count):
        """Waits until Mailpit has so many mails, and returns all, oldest first."""
        wait(lambda: self.read("messages")["total"] >= count, 60, f"{count} mails have arrived")
        listed = reversed(self.read("messages")["messages"])
        return [self.read(f"message/{each['ID']}") for each in listed]

    def push(self, branch, text):
        (self.work.path / "price.py").write_text(text)
        self.work.git("add", ".")
        self.work.git("commit", "-m", "Work")
        self.work.git("push", "origin", f"HEAD:refs/heads/{branch}")
        return self.work.tip()

    def api(self, by, method, path, body):
        """Each call goes to another node."""
        self._calls += 1
        url = f"{self.cluster.url(NODES[self._calls % 3])}/api/v3/repos/acme/web/{path}"
        headers = {"Authorization": f"Bearer {self.tokens[by]}"}
        answer = self.http.request(method, url, json=body, headers=headers)
        assert answer.status < 300, answer.data
        return answer.json()


def take_a_change_to_its_merge(team):
    """Returns the commits that were pushed after the veto, and after the first approval."""
    team.push("main", "def price(net):\n    return net\n")
    team.cluster.cli("repo", "protect", "acme/web", "main", "--approvals", "1", "--status", "ci")
    team.push("tax", "def price(net):\n    return net * 1.19\n")
    opened = {"title": "Add the tax <b>für</b> prices", "head": "tax", "base": "main"}
    team.api("bob", "POST", "pulls", opened | {"body": "Prices lacked the tax.\n\nOK, @eve?"})
    team.api("bob", "POST", "pulls/1/requested_reviewers", {"reviewers": ["carol"]})

    on_lines = [
        {"path": "price.py", "line": 1, "body": "This needs a docstring."},
        {"path": "price.py", "line": 2, "body": "Floats round badly. @dave knows `Decimal`."},
    ]
    veto = {"event": "REQUEST_CHANGES", "body": "Nearly. <script>1</script>", "comments": on_lines}
    review = team.api("carol", "POST", "pulls/1/reviews", veto)
    team.api("bob", "POST", f"pulls/1/comments/{review['id'] + 1}/replies", {"body": "Will do."})
    fix = team.push("tax", "def price(net):\n    return net * TAX\n")
    failed = {"context": "ci", "state": "failure", "description": "NameError: TAX"}
    team.api("ci", "POST", f"statuses/{fix}", failed | {"target_url": "https://ci.example.org/7"})
    team.mails(6)

    team.api("carol", "POST", "pulls/1/reviews", {"event": "APPROVE"})
    last = team.push("tax", "TAX = 2\ndef price(net):\n    return net * TAX\n")
    team.api("ci", "POST", f"statuses/{last}", {"context": "ci", "state": "success"})
    team.mails(8)
    team.api("carol", "POST", "pulls/1/reviews", {"event": "APPROVE", "body": "Good."})
    team.api("ada", "PUT", "pulls/1/merge", {})
    return fix[:7], last[:7]


def test_each_person_gets_exactly_the_mails_of_the_table(tmp_path):
    with ExitStack() as stack:
        team = Team(tmp_path, stack)
        cluster = team.cluster
        fix, last = take_a_change_to_its_merge(team)
        mails = team.mails(10)

        told = {name: [] for name in PEOPLE}
        for mail in mails:
            (to,) = mail["To"]
            told[to["Address"].partition("@")[0]].append(mail["Text"].splitlines()[0])
        assert told == {
            "bob": [
                f"carol requested changes to {NAME}.",
                f"The required status ci has failed on {NAME}, at {fix}.",
                f"carol approved {NAME}.",
                f"carol approved {NAME}.",
                f"ada merged {NAME} into main.",
            ],
            "carol": [
                f"bob asked you to review {NAME}.",
                f"bob replied on {NAME}.",
                f"bob pushed {fix} to {NAME} after you requested changes.",
                f"bob pushed {last} to {NAME}, so your approval no longer counts.",
            ],
            "dave": [f"carol requested changes to {NAME}."],
            **dict.fromkeys(("ada", "ci", "eve"), []),  # noqa: RUF024
        }
        headers = [team.read(f"message/{each['ID']}/headers") for each in mails]
        assert len({each["References"][0] for each in headers}) == 1
        assert len({each["MessageID"] for each in mails}) == len(mails)
        subject = "[acme/web] Add the tax <b>für</b> prices (#1)"
        assert {each["Subject"] for each in mails} == {subject}
        assert not any("<script" in each["HTML"] or "<b>" in each["HTML"] for each in mails)

        # One click in a mail program turns Bob's mail off. Carol's veto has joined this thread.
        leave = mails[-1]["ListUnsubscribe"]
        assert not leave["Errors"]
        form = {"List-Unsubscribe": "One-Click"}
        clicked = team.http.request("POST", leave["Links"][0], fields=form)
        assert clicked.status == 200, clicked.data
        team.api("ada", "POST", "issues/1/comments", {"body": "Thanks, @bob and @dave"})
        team.api("ada", "POST", "issues/1/comments", {"body": "That is all, @dave"})
        later = sorted(each["To"][0]["Address"] for each in team.mails(14)[10:])
        assert later == ["carol@example.org"] * 2 + ["dave@example.org"] * 2

        tested = cluster.cli("mail", "test", "ada@example.org", "--node", "2")
        assert tested.out.startswith("node-2: the mail server accepted the mail")
        doctor = cluster.cli("doctor", ok=False).said
        assert "no mail is late; the server is smtp://localhost" in doctor
        assert PASSWORD not in doctor + "".join(map(cluster.log, NODES))
