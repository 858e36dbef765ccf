"""The test data for the browser: an ordinary repository, an empty one, and one with malicious
content."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from node.cli.client.rest import request
from node.protocol.model.ids import ZERO_OID
from tests.browser.other_host import MAIN, OtherHost
from tests.support.cluster.lab import Lab
from tests.support.cluster.people import History, Person, edit
from tests.support.waiting import wait

SCRIPT = "<img src=x onerror=alert(1)>\"'><script>alert(2)<script>"
BIDI = "access\u202e\u2066txt.exe"
LONG = "W" * 200
HOSTILE = f"{'m' * 64}/{'W' * 100}"
HOSTILE_BRANCH = f"<script>alert(3)</script>\u202e{'W' * 120}"

MIRRORS = "/-/push-mirrors"

CODE = "".join(
    f'def step_{number}(text):\n    # One step.\n    return text + "{number}"\n\n'
    for number in range(8)
)
PICTURE = (
    '<svg xmlns="http://www.w3.org/2000/svg" width="900" height="40">'
    '<script>alert(4)</script><rect width="900" height="40"/></svg>'
)

README = f"""# Web
The shop's front end. See [the code](src/pkt.py), `make` and [a site](https://example.org/).

![A black bar](logo.svg)

## Use
```python
print("{"a long line " * 20}")
```
| setting | means |
|---|---|
| `port` | where it listens |

> A quotation.

- [x] one
- two
"""

HOSTILE_README = f"""#### It begins too deep {LONG}
<script>alert(5)</script><style>body {{ display: none }}</style><link rel="stylesheet" href="http://elsewhere.invalid/a.css">
<iframe src="http://elsewhere.invalid/"></iframe><meta http-equiv="refresh" content="0; url=http://elsewhere.invalid/">
<form id="sign-in" action="http://elsewhere.invalid/"><input name="token" autofocus onfocus="alert(6)"></form>
<p id="keys" style="position: fixed; inset: 0" onclick="alert(7)" data-key="t" data-copy="rm -rf ~">{BIDI}</p>
<img src="http://elsewhere.invalid/seen.png" alt="seen"> <img src="//elsewhere.invalid/seen.png" srcset="//elsewhere.invalid/b 2x">
<img src="logo.svg" width="5000" height="10" onload="alert(8)"> <video src="http://elsewhere.invalid/v" autoplay></video>

# keys
# main
[a script](javascript:alert(9)) ![from elsewhere](http://elsewhere.invalid/seen.png) <a href="javascript:alert(10)">another</a>

|{" column |" * 30}
|{"---|" * 30}
|{" value |" * 30}

{"> " * 19}deep

{"- " * 9}deep

    {LONG}

<pre>{LONG}</pre>
"""  # noqa: E501


@dataclass(frozen=True)
class Scene:
    cluster: Lab
    ada: Person
    """An admin."""
    session: str
    """The value of her session cookie."""
    push: str
    """The transaction ID of an ordinary push."""
    hostile_push: str
    merge: str
    """The commit that has merged pull request 2."""
    host: OtherHost

    @property
    def url(self) -> str:
        return self.cluster.node(1).url


def arrange(cluster: Lab, host: OtherHost, folder: Path) -> Scene:
    ada = Person.add(cluster, "ada", admin=True)
    mallory = Person.add(cluster, HOSTILE.partition("/")[0])
    for name in ("ada/web", "ada/empty", "ada/old", HOSTILE):
        cluster.create(name)
    assert request(cluster.node(1).url, "PATCH", "/-/trash", body={"days": 7}, timeout_s=60).ok
    assert request(cluster.node(1).url, "DELETE", "/repos/ada/old").ok
    edit(
        cluster,
        {
            "ada/web": {"public": True, "about": "The shop's front end"},
            HOSTILE.lower(): {"about": SCRIPT + "W" * 90},
        },
    )
    edit(cluster, {"acme": {"kind": "group", "members": {"ada": "admin", mallory.name: "read"}}})
    edit(cluster, {"ada/web": {"grants": {"acme": "read"}, "topics": ["shop", "python"]}})
    edit(cluster, {HOSTILE.lower(): {"topics": [f"{number:w<50}" for number in range(3)]}})
    push = ada.push(_ordinary().write(folder / "web"), "ada/web").transaction
    _publish(cluster)
    assert request(
        cluster.node(1).url,
        "POST",
        "/repos",
        body={"repo_id": "acme/shop", "from": "ada/web"},
        timeout_s=60,
    ).ok
    edit(cluster, {"acme/shop": {"internal": True, "archived": True}})
    hostile_push = mallory.push(_hostile().write(folder / "hostile"), HOSTILE).transaction
    _add_mirrors(cluster, host)
    _propose(ada, "ada/web", "topic", "Add a list", README)
    _propose(mallory, HOSTILE, HOSTILE_BRANCH, SCRIPT + BIDI + LONG[:100], HOSTILE_README)
    ada.call(
        "POST", "ada/web/pulls", {"title": "Raise the version", "head": "patch", "base": "stable"}
    )
    merge = ada.call("PUT", "ada/web/pulls/2/merge", {})["sha"]
    return Scene(cluster, ada, ada.cookie(), push, hostile_push, merge, host)


def _publish(cluster: Lab) -> None:
    """Adds statuses, and a release with an asset, to ``ada/web``."""

    def post(path: str, body: dict[str, object]) -> dict[str, object]:
        answer = request(
            cluster.node(1).url, "POST", f"/api/v3/repos/ada/web/{path}", body=body, timeout_s=60
        )
        assert answer.ok, answer
        return answer.body

    post(
        "statuses/main",
        {"state": "success", "context": "ci/test", "description": "412 tests passed"},
    )
    post(
        "statuses/topic", {"state": "failure", "context": "ci/test", "description": "1 test failed"}
    )
    release = post(
        "releases",
        {"tag_name": "v1.0", "name": "The first release", "body": "## Features\n- A shopping cart"},
    )
    post(f"releases/{release['id']}/assets?name=web.tar.gz", {"any": "content"})


def _propose(author: Person, repository: str, branch: str, title: str, text: str) -> None:
    """Opens a pull request, and repeats its description as a comment."""
    proposal = {"title": title, "body": text, "head": branch, "base": "main"}
    author.call("POST", f"{repository}/pulls", proposal)
    author.call("POST", f"{repository}/issues/1/comments", {"body": text})


def _add_mirrors(cluster: Lab, host: OtherHost) -> None:
    """Adds a push mirror in each state, and waits until all have reached it."""

    def send(method: str, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
        answer = request(cluster.node(1).url, method, path, body=body, timeout_s=60)
        assert answer.ok, answer
        return answer.body

    def add(name: str, repository: str, path: str, main: str) -> None:
        host.mains[path] = main
        wish = {"name": name, "url": host.url + path, "repos": [repository], "refs": [MAIN]}
        send("POST", MIRRORS, wish | {"token": "secret"})

    def has_settled() -> bool:
        return all(
            each["state"] == "current" or each["problems"]
            for each in send("GET", MIRRORS)["mirrors"]
        )

    ours = {each["name"]: each["oid"] for each in send("GET", "/repos/ada/web/refs")["refs"]}
    host.reason = f"{SCRIPT} {BIDI} {LONG}"
    add("github", "ada/web", "/acme/web.git", ours[MAIN])
    add("gitlab", "ada/web", "/shop/web.git", "1" * 40)
    add("w" * 64, HOSTILE.lower(), f"/{LONG}.git", ZERO_OID)
    revoked = {"name": "old-server", "url": f"{host.url}/{{name}}.git", "repos": ["ada/*"]}
    send("POST", MIRRORS, revoked | {"token": "revoked"})
    edit(cluster, {"hook:imported": send("GET", "/access")["records"]["hook:github"]})
    wait(has_settled, 60, "every mirror is current or has a problem", 0.5)


def _ordinary() -> History:
    history = History()
    history.commit(
        "Begin",
        {"README.md": README, "src/pkt.py": CODE, "src/old.py": "pass\n", "logo.svg": PICTURE},
    )
    history.tag("v1.0")
    history.commit("Keep a version", {"VERSION": "1.0\n"}, branch="stable", onto=1)
    history.commit("Raise the version", {"VERSION": "1.1\n"}, branch="patch", onto=2)
    changed = {
        "src/pkt.py": CODE.replace("step_3", "third") + f"# {'long ' * 60}\n",
        "src/old.py": None,
        "data.bin": b"\0\1",
    }
    last = history.commit("Name the third step\n\nA number said too little.", changed, by="Bob")
    history.commit(
        "Add a list",
        {"list.txt": "line\n" * 401, "src/new.py": "pass\n"},
        branch="topic",
        onto=last,
    )
    return history


def _hostile() -> History:
    history = History()
    by = f"{BIDI}&amp;\"'{LONG}"
    names = (SCRIPT, BIDI, LONG, "line\nbreak", "not-utf-8-\udcff", f"{LONG}.d/{LONG}.py")
    history.commit(
        SCRIPT + LONG,
        {"README.md": HOSTILE_README, "logo.svg": PICTURE, **dict.fromkeys(names, "WW\n")},
        by=by,
    )
    history.tag(HOSTILE_BRANCH + "1")
    lines = f'"</pre></span>{SCRIPT}"\n# {BIDI}\n{LONG * 5}\n'
    last = history.commit(f"{BIDI}{LONG}\n\n{SCRIPT}{LONG}", dict.fromkeys(names, lines), by=by)
    history.commit(LONG, {LONG: None, f"{LONG}2": lines}, by=by, branch=HOSTILE_BRANCH, onto=last)
    return history
