"""Describes the interface of a release as a set of facts. A later release may add facts, but must
keep all earlier ones.

declared.txt lists commands, flags, settings, metrics, log events, chart values, and the signature
of the documented function. observed.txt lists the OpenAPI document, and the exit codes, statuses,
headers and typed fields that ``calls.txt`` produces.
"""

import ast
import base64
import json
import os
import re
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import yaml

from tests.compatibility import other_hosts, receiver
from tests.compatibility.fixtures import FOLDER, TIMEOUT_S
from tests.support.cluster.harness import Work, git, run
from tests.support.fakes.mail import MailSink
from tests.support.waiting import wait

HERE = Path(__file__).parent
CALLS = [
    line
    for line in (HERE / "calls.txt").read_text().splitlines()
    if line and not line.startswith("#")
]

_TYPES = {
    dict: "object",
    list: "array",
    str: "string",
    bool: "boolean",
    int: "number",
    float: "number",
}
_HEADERS = re.compile(r"x-gitquorum-.*|x-request-id|location|link|etag|allow")
_IF_MATCH = re.compile(r" If-Match:(\S+)")
_FOR_OPERATORS = ("/-/nodes", "/-/invitations", "/-/recover")
_VARYING = re.compile(r"phases_ms$")
"""Objects whose keys depend on timing."""


def recorded(release, kind):
    return set((FOLDER / release / f"{kind}.txt").read_text().splitlines())


def declared(python, checkout):
    """Returns the declared facts.
    Metrics come from the manual's table, which is generated from the source."""
    facts = set(
        run([python, "-P", str(HERE / "declared.py")], os.environ, checkout).out.splitlines()
    )
    for name, kind, labels in re.findall(
        r"^\| `(\w+)` \| (counter|gauge|histogram) \|(.*?)\|", _manual(checkout), re.M
    ):
        facts |= {
            f"metric {name} is a {kind}",
            *(f"metric {name} has {label}" for label in re.findall(r"`(\w+)`", labels)),
        }
    return facts | set(_chart_values(checkout / "chart"))


def _chart_values(chart):
    yield from (
        f"chart value {field}"
        for field in fields_of(yaml.safe_load((chart / "values.yaml").read_text()))
    )
    templates = "".join(path.read_text() for path in (chart / "templates").iterdir())
    yield from (
        f"chart value ${path} is used" for path in re.findall(r"\.Values((?:\.\w+)+)", templates)
    )
    pending = [("$", json.loads((chart / "values.schema.json").read_text()))]
    for path, schema in pending:
        yield from (f"chart value {path} may be {value}" for value in schema.get("enum", ()))
        pending += [
            (f"{path}.{name}", inner) for name, inner in schema.get("properties", {}).items()
        ]


def documented_events(checkout):
    table = _manual(checkout).partition("<!-- log events")[2].partition("<!-- end of log events")[0]
    return {
        f"event {name}"
        for cell in re.findall(r"^\|(.*?)\|", table, re.M)
        for name in re.findall(r"`(.*?)`", cell)
    }


def _manual(checkout):
    return "\n".join(path.read_text() for path in (checkout / "docs").rglob("*.md"))


def observed(cluster, release, calls):
    """Starts the release's fixture, runs ``calls``, and returns the observed facts.
    Unsupported calls produce no facts."""
    known = recorded(release, "declared")
    cluster.settings = receiver.SETTINGS | other_hosts.SETTINGS | {"GITQUORUM_DRILLS": "true"}
    with (
        receiver.receiving() as deliveries,
        other_hosts.git_host(cluster.folder),
        other_hosts.bucket(cluster.folder),
        MailSink() as sink,
        closing(cluster),
    ):
        cluster.settings |= sink.environment
        cluster.up()
        cluster.wait_ready()
        facts = set(_openapi(cluster.read(1, "/openapi.json")))
        values = _prepare(cluster)
        for hook in ("events", *cluster.expected["hook_formats"], "chosen"):
            receiver.announcement(deliveries, hook, values["COMMIT"])
        facts.update(_metrics(cluster))
        for call in calls:
            filled = re.sub(r"\$(\w+)", lambda found: values.get(found[1], found[0]), call)
            results = (
                _command(cluster, filled, known)
                if call.startswith("gitquorum")
                else _request(cluster, filled, values)
            )
            facts.update(f"{call} => {result}" for result in results)
            if call.startswith("PUT") and "/auto_merge" in call:
                # The event must be sent before a later call cancels the merge.
                _wait_for_action(deliveries, b"auto_merge_enabled")
    for hook, headers, body in deliveries:
        event = receiver.event_in(headers, body)
        kind = event.get("type") or f"{hook} {headers.get('x-github-event', 'message')}"
        facts.update(
            f"webhook header {name}"
            for name in headers
            if name.startswith(("webhook-", "x-github-", "x-hub-"))
        )
        facts.update(f"webhook {kind} {field}" for field in fields_of(event))
    return facts


def _wait_for_action(deliveries, action):
    wait(lambda: any(action in body for _, _, body in deliveries), TIMEOUT_S, f"the event {action}")


def _prepare(cluster):
    """Pushes a commit. Returns the values of the variables in ``calls.txt``."""
    git("clone", cluster.remote(1, "alice/project"), "work", cwd=cluster.folder)
    for key in ("desktop", "server"):
        run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], os.environ, cluster.folder)
    other_hosts.target_of(cluster.folder, "again")
    work = Work(cluster.folder / "work")
    return {
        "COMMIT": work.commit(),
        "TRANSACTION": work.git("push").transaction,
        "TREE": work.tip("HEAD^{tree}"),
        "BLOB": work.tip("HEAD:file"),
        "TAG": work.tip("v1"),
        "KEY": base64.b64encode(bytes(range(32))).decode(),
        "SSH_KEY": " ".join((cluster.folder / "server.pub").read_text().split()[:2]),
        "URL": cluster.url(1),
        "PORT": str(cluster.base_port),
        "RECEIVER": receiver.ORIGIN,
        "TARGET": f"{other_hosts.GIT_ORIGIN}/again.git",
        "TARGET_TOKEN": other_hosts.GIT_TOKEN,
        "BUCKET": " ".join((other_hosts.BACKUPS, *other_hosts.BUCKET_OPTIONS)),
        "FILE": cluster.expected["large_files"]["alice/art"]["logo.bin"],
    }


def _command(cluster, call, known):
    call, _, stdin = call.partition(" <<< ")
    arguments = call.split()[1:]
    words = re.sub(r" -C \S+", "", call).split()
    is_group = any(
        re.fullmatch(f"command gitquorum {words[1]} [a-z-]+", fact) and " -" not in fact
        for fact in known
    )
    if f"command {' '.join(words[: 3 if is_group else 2])}" not in known:
        return
    # `env` prints PATH only if gitquorum is not in it, so the result would depend on whether the
    # .venv is activated.
    settings = {"login": {"GITQUORUM_TOKEN": cluster.token}, "env": {"PATH": os.defpath}}
    ran = cluster.cli(*arguments, ok=False, env=settings.get(words[1]), stdin=stdin.encode())
    # Some calls are older than the rule that a script must give its consent.
    if "to agree, add --yes" in ran.err:
        ran = cluster.cli(*arguments, "--yes", ok=False)
    (cluster.folder / "last-output").write_text(ran.out)
    if words[1] != "doctor":  # the exit code of `doctor` depends on the machine
        yield f"exit {ran.code}"
    if "--json" in words and ran.out:
        yield from fields_of(ran.json())
    if words[1] == "up" and "--regions" not in words:  # --regions starts a separate cluster
        cluster.wait_ready()


def _request(cluster, call, values):
    """Yields the facts of one request.
    Adds the ID in the response to ``values``, as ``calls.txt`` describes."""
    condition = _IF_MATCH.search(call)
    method, path, *body = _IF_MATCH.sub("", call).split(maxsplit=2)
    headers = {}
    if method == "PAGE":
        method = "GET"
        headers = {"Accept": "text/html", "Cookie": _sign_in(cluster)}
    elif "/info/lfs/" in path:
        headers = dict.fromkeys(("Accept", "Content-Type"), "application/vnd.git-lfs+json")
    elif method != "GET" and path.startswith(_FOR_OPERATORS):
        headers = {"Authorization": f"Bearer {cluster.operator_token}"}
    if condition:
        headers["If-Match"] = condition[1]
    response = cluster.http(1, method, path, json.loads(body[0]) if body else None, headers)
    problem = response.body.get("type") if isinstance(response.body, dict) else None
    if problem in (
        "/problems/no-such-path",
        "/problems/method-not-allowed",
        "/problems/dumb-http",
        "/problems/not-acceptable",
    ):
        return
    yield f"status {response.status} {response.headers.get_content_type()} {problem or ''}".strip()
    yield from (
        f"header {name}" for name in map(str.lower, response.headers) if _HEADERS.fullmatch(name)
    )
    if isinstance(response.body, dict) and "id" in response.body:
        values[f"{path.partition('?')[0].rpartition('/')[2].upper()}_ID"] = str(response.body["id"])
    if "dry_run=true" in path and "basis" in response.body:
        values["BASIS"] = response.body["basis"]
    if not isinstance(response.body, bytes):
        yield from fields_of(response.body)


def _sign_in(cluster):
    headers = {
        "Accept": "text/html",
        "Origin": cluster.url(1),
        "Content-Type": "application/x-www-form-urlencoded",
    }
    response = cluster.http(1, "POST", "/-/sign-in", f"token={cluster.token}", headers)
    return response.headers.get("Set-Cookie", "").partition(";")[0]


def fields_of(value, path="$"):
    if value is None:
        yield f"{path}: null"
        return
    yield f"{path}: {_TYPES[type(value)]}"
    if isinstance(value, list):
        for item in value:
            yield from fields_of(item, f"{path}[]")
    elif isinstance(value, dict) and not _VARYING.search(path):
        for key, item in value.items():
            yield from fields_of(item, f"{path}.{key}")


def missing(earlier, present):
    """Returns the earlier facts that are no longer true.
    A null field matches any type, since values vary between runs."""
    fields = {fact.rpartition(": ")[0] for fact in present}

    def holds(fact):
        command, requires, options = fact.partition(" requires ")
        if requires and command.startswith("command "):  # a required option may become optional
            now = [
                each.removeprefix(command + requires)
                for each in present
                if each.startswith(command + requires)
            ]
            return any(
                set(ast.literal_eval(each)) <= set(ast.literal_eval(options)) for each in now
            )
        field, _, kind = fact.rpartition(": ")
        return (
            f"{field}: null" in earlier
            and field in fields
            and (kind == "null" or f"{field}: null" in present)
        )

    return sorted(fact for fact in earlier - present if not holds(fact))


def _metrics(cluster):
    with closing(
        HTTPConnection(cluster.metrics_url(1).removeprefix("http://"), timeout=TIMEOUT_S)
    ) as connection:
        connection.request("GET", "/metrics")
        text = connection.getresponse().read().decode()
    return (
        f"scraped {line}"
        for line in re.findall(r"^# TYPE (gitquorum_.*)", text, re.M)
        if "_repositor" not in line
    )


def _openapi(document):
    def schema(node, path):
        if "$ref" in node:
            node = document["components"]["schemas"][node["$ref"].rpartition("/")[2]]
        if "type" in node:
            yield f"{path} is {node['type']}"
        yield from (f"{path} may be {value}" for value in node.get("enum", ()))
        for inner in (*node.get("anyOf", ()), *node.get("oneOf", ()), *node.get("allOf", ())):
            yield from schema(inner, path)
        if "items" in node:
            yield from schema(node["items"], f"{path}[]")
        for name, inner in node.get("properties", {}).items():
            yield from schema(inner, f"{path}.{name}")

    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            route = f"route {method.upper()} {path}"
            yield f"{route} is called {operation['operationId']}"
            for parameter in operation.get("parameters", ()):
                yield f"{route} takes {parameter['in']} {parameter['name']}"
            for status, message in {
                "body": operation.get("requestBody", {}),
                **operation["responses"],
            }.items():
                for content in message.get("content", {}).values():
                    yield from schema(
                        content.get("schema", {}),
                        "problem $" if status[0] in "45" else f"{route} {status} $",
                    )
