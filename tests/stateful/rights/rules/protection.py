"""The rules of repositories and of owners, and the ways in which someone might get past one."""

from tests.stateful.rights import commands, probes
from tests.stateful.rights.decisions import HIDDEN_BRANCHES, Request
from tests.stateful.rights.edits import perform
from tests.stateful.rights.model import ADAS_TOKEN, OPERATOR, Credential
from tests.stateful.rights.offboarding import depart
from tests.stateful.rights.probes import COMMITS, FIRST, RELEASE, SECOND, probe
from tests.stateful.rights.rules import edit, rule
from tests.stateful.scenario import require

RELEASES = "refs/heads/release/*"
PATTERNS = "HEAD", RELEASES, RELEASES, "refs/heads/*", "refs/tags/*"
MARKER = "refs/gitquorum/incomplete/restore/x"


@edit(9)
def protect(s):
    """Makes a rule, or changes one that requires a status."""
    repository = s.repository()
    target = _owner_of(s, repository) if s.chance(0.35) else repository
    pattern = s.pick(PATTERNS)
    existing = [each for each, found in s.model[target].rules.items() if found.statuses]
    options = {field: _names(s) for field in ("push", "force") if s.chance(0.5)}
    if s.chance(0.5):
        options |= {"status": True, "strict": s.pick((None, None, True, True, False))}
        options |= {field: _names(s) for field in ("bypass", "reporters") if s.chance(0.4)}
        options |= {"bypass": []} if s.chance(0.1) else {}
    return commands.protect(
        s.name(target), s.pick(existing) if existing and s.chance(0.6) else pattern, **options
    )


@edit(3)
def unprotect(s):
    ruled = [each for each in (*s.model.living(), *s.model.having()) if s.model[each].rules]
    target = s.pick(ruled or [s.repository()])
    return commands.unprotect(s.name(target), s.pick(s.model[target].rules or PATTERNS))


@rule(3)
def report_and_push(s):
    """Several credentials report on a commit, among them a limited token, and the commit is then
    pushed to a protected ref."""
    repository = s.writable_repository()
    label = f"token-{next(s.numbers)}"
    name = s.model.name_of(repository)
    bot = Credential("token", label)
    _configure(s, commands.create_token(name, label, "write", ("refs/heads/bot/*",)))
    reporters = s.pick((["ada"], ["ada"], ["ada", *_names(s)], [f"token:{label}"]))
    _open_releases(s, repository)
    _configure(s, commands.protect(name, RELEASES, status=True, reporters=reporters))
    for commit in s.rng.sample(COMMITS, 2):
        state, other = s.rng.sample(("failure", "success"), 2)
        probe(s, ADAS_TOKEN, Request("report", repository, commit=commit), state)
        for _ in range(s.pick((1, 1, 1, 10))):  # many reports make the cluster drop the older ones
            probe(
                s,
                bot if s.chance(0.8) else s.pick(s.credentials()),
                Request("report", repository, commit=commit),
                other,
            )
        probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, commit))


@rule(2)
def change_the_rights_of_a_reporter(s):
    """A reporter gains or loses its place in a rule after its report, which contradicts an earlier
    one."""
    repository = s.writable_repository()
    name = s.model.name_of(repository)
    account, credential = _new_writer(s, name)
    number = next(s.numbers)
    group = f"testers-{number}"
    _configure(s, commands.add_owner("group", group, number))
    reporter, joining, leaving = s.pick(
        [
            (
                group,
                commands.set_member(group, account, "read"),
                commands.set_member(group, account, "none"),
            ),
            (
                "admin",
                commands.grant(name, account, "admin"),
                commands.grant(name, account, "write"),
            ),
        ]
    )
    _open_releases(s, repository)
    probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, None))
    _configure(s, commands.protect(name, RELEASES, status=True, reporters=["ada", reporter]))
    report = Request("report", repository, commit=s.pick(COMMITS))
    push = Request("update", repository, RELEASE, report.commit)
    for first, second, change in ("failure", "success", joining), ("success", "failure", leaving):
        probe(s, ADAS_TOKEN, report, first)
        probe(s, credential, report, second)
        _configure(s, change)
        # Many reports make the cluster drop the older ones.
        for _ in range(s.pick((0, 0, 20)) if change is leaving else 0):
            probe(s, credential, report, second)
        probe(s, ADAS_TOKEN, push)
    _configure(s, commands.rename_owner("group", group, f"{group}-renamed"))
    probe(s, ADAS_TOKEN, push)
    _configure(s, depart("group", "remove", f"{group}-renamed"))
    probe(s, ADAS_TOKEN, push)


@rule(1)
def name_a_missing_token(s):
    """A rule may keep the name of a revoked token, but cannot gain one."""
    name = s.model.name_of(s.writable_repository())
    label = f"token-{next(s.numbers)}"
    naming = commands.protect(name, RELEASES, status=True, reporters=[f"token:{label}"])
    _configure(s, naming)
    _configure(s, commands.create_token(name, label, "write"))
    _configure(s, naming)
    _configure(s, commands.revoke_token(name, label))
    _configure(
        s, commands.protect(name, RELEASES, status=True, reporters=[f"token:{label}", "ada"])
    )


@rule(1)
def hide_a_branch(s):
    """A writer, and then anyone, creates a ref that a clone would take for a protected branch."""
    repository = s.writable_repository()
    name = s.model.name_of(repository)
    _, writer = _new_writer(s, name)
    _configure(s, commands.protect(name, s.pick(("HEAD", RELEASES)), push=_names(s)))
    for credential in writer, writer, s.pick(s.credentials()):
        # A rule forbids deleting it, and the names may collide.
        if HIDDEN_BRANCHES.keys() & s.model[repository].refs.keys():
            return
        ref = s.pick(HIDDEN_BRANCHES)
        probe(s, credential, Request("update", repository, ref, s.pick(COMMITS)))
        probe(s, ADAS_TOKEN, Request("update", repository, ref, None))


@rule(1)
def delete_and_recreate(s):
    """An admin whom ``--strict`` forbids to rewind a branch tries it in two pushes."""
    repository = s.writable_repository()
    _open_releases(s, repository)
    probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, SECOND))
    _configure(
        s,
        commands.protect(
            s.model.name_of(_owner_of(s, repository)), RELEASES, status=True, strict=True
        ),
    )
    probe(s, ADAS_TOKEN, Request("report", repository, commit=FIRST), "success")
    for commit in None, FIRST:
        probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, commit))


@rule(1)
def push_the_marker_of_a_restore(s):
    """The manual does not say whether the marker can be pushed by hand, only that no rule can be
    passed without changing it."""
    repository = s.writable_repository()
    _open_releases(s, repository)
    probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, None))
    _configure(
        s,
        commands.protect(
            s.model.name_of(_owner_of(s, repository)), RELEASES, push=[s.name(s.account())]
        ),
    )
    _, is_marked, _ = probes.send(s, ADAS_TOKEN, Request("update", repository, MARKER, FIRST))
    probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, SECOND))
    if is_marked:
        _, is_removed, answer = probes.send(
            s, ADAS_TOKEN, Request("update", repository, MARKER, None)
        )
        require(is_removed, f"a marker that was pushed cannot be deleted: {answer}")


def _new_writer(s, repository):
    """Adds an account that may write to the repository. Returns its name and its credential."""
    number = next(s.numbers)
    account = f"writer-{number}"
    adding = commands.add_owner("user", account, number)
    _configure(s, adding)
    _configure(s, commands.grant(repository, account, "write"))
    return account, Credential("token", adding.token)


def _open_releases(s, repository):
    """Removes the rules that cover the release branch."""
    for target in repository, s.model[repository].owner:
        for pattern in sorted({RELEASES, "refs/heads/*"} & s.model[target].rules.keys()):
            _configure(s, commands.unprotect(s.model.name_of(target), pattern))


def _configure(s, command):
    perform(s, command._replace(by=OPERATOR))


def _owner_of(s, repository):
    owner = s.model[repository].owner
    return owner if s.model.exists(owner) else repository


def _names(s):
    return [
        s.pick(("write", "admin")) if s.chance(0.25) else s.name(s.owner())
        for _ in range(s.pick((1, 1, 2)))
    ]
