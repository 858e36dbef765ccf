"""The rules of repositories and of owners, and the ways in which someone might get past one."""

from tests.stateful.rights import commands, probes
from tests.stateful.rights.decisions import Request
from tests.stateful.rights.edits import perform
from tests.stateful.rights.model import ADAS_TOKEN, OPERATOR, Credential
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
    target, pattern = _owner_of(s, repository) if s.chance(0.35) else repository, s.pick(PATTERNS)
    existing = [each for each, found in s.model[target].rules.items() if found.statuses]
    options = {field: _names(s) for field in ("push", "force") if s.chance(0.5)}
    if s.chance(0.5):
        options |= {"status": True, "strict": s.pick((None, None, True, True, False))}
        options |= {field: _names(s) for field in ("bypass", "reporters") if s.chance(0.4)}
        options |= {"bypass": []} if s.chance(0.1) else {}
    return commands.protect(s.name(target), s.pick(existing) if existing and s.chance(0.6) else pattern, **options)


@edit(3)
def unprotect(s):
    ruled = [each for each in (*s.model.living(), *s.model.having()) if s.model[each].rules]
    target = s.pick(ruled or [s.repository()])
    return commands.unprotect(s.name(target), s.pick(s.model[target].rules or PATTERNS))


@rule(3)
def report_and_push(s):
    """Several credentials report on a commit, among them a limited token, and the commit is then pushed to a protected ref."""
    repository, label = s.writable_repository(), f"token-{next(s.numbers)}"
    name, bot = s.model.name_of(repository), Credential("token", label)
    _configure(s, commands.create_token(name, label, "write", ("refs/heads/bot/*",)))
    reporters = s.pick((["ada"], ["ada"], ["ada", *_names(s)], [f"token:{label}"]))
    _open_releases(s, repository)
    _configure(s, commands.protect(name, RELEASES, status=True, reporters=reporters))
    for commit in s.rng.sample(COMMITS, 2):
        state, other = s.rng.sample(("failure", "success"), 2)
        probe(s, ADAS_TOKEN, Request("report", repository, commit=commit), state)
        for _ in range(s.pick((1, 1, 1, 10))):  # many reports make the cluster drop the older ones
            probe(s, bot if s.chance(0.8) else s.pick(s.credentials()), Request("report", repository, commit=commit), other)
        probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, commit))


@rule(1)
def delete_and_recreate(s):
    """An admin whom ``--strict`` forbids to rewind a branch tries it in two pushes."""
    repository = s.writable_repository()
    _open_releases(s, repository)
    probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, SECOND))
    _configure(s, commands.protect(s.model.name_of(_owner_of(s, repository)), RELEASES, status=True, strict=True))
    probe(s, ADAS_TOKEN, Request("report", repository, commit=FIRST), "success")
    for commit in None, FIRST:
        probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, commit))


@rule(1)
def push_the_marker_of_a_restore(s):
    """The manual does not say whether the marker can be pushed by hand, only that no rule can be passed without changing it."""
    repository = s.writable_repository()
    _open_releases(s, repository)
    probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, None))
    _configure(s, commands.protect(s.model.name_of(_owner_of(s, repository)), RELEASES, push=[s.name(s.account())]))
    _, is_marked, _ = probes.send(s, ADAS_TOKEN, Request("update", repository, MARKER, FIRST))
    probe(s, ADAS_TOKEN, Request("update", repository, RELEASE, SECOND))
    if is_marked:
        _, is_removed, answer = probes.send(s, ADAS_TOKEN, Request("update", repository, MARKER, None))
        require(is_removed, f"a marker that was pushed cannot be deleted: {answer}")


def _open_releases(s, repository):
    """Removes the rules that cover the release branch."""
    for target in repository, s.model[repository].owner:
        for pattern in sorted({RELEASES, "refs/heads/*"} & s.model[target].rules.keys()):
            _configure(s, commands.unprotect(s.model.name_of(target), pattern))


def _configure(s, command):
    perform(s, command._replace(by=OPERATOR))


def _owner_of(s, repository):
    return owner if s.model.exists(owner := s.model[repository].owner) else repository


def _names(s):
    return [s.pick(("write", "admin")) if s.chance(0.25) else s.name(s.owner()) for _ in range(s.pick((1, 1, 2)))]
