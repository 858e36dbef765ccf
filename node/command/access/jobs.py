"""``gitquorum repo job``: CI jobs that access a repository without a token, identified by their issuer's claims."""

from collections.abc import Sequence
from typing import Any

from node.command.access.records import change, record, repository_key
from node.command.output import CommandError, Exit, Output, table


def show(url: str, name: str, output: Output) -> dict[str, Any]:
    found = _jobs(url, name)
    rows = [
        (job, each.get("may", "write"), each["issuer"], each["sub"], ", ".join(map("=".join, each.get("claims", {}).items())))
        for job, each in found.items()
    ]
    output.result(found, table(("job", "may", "issuer", "subject", "claims"), rows))
    return found


def admit(
    url: str,
    name: str,
    job: str,
    output: Output,
    *,
    issuer: str | None,
    subject: str | None,
    claims: Sequence[str],
    may: str,
) -> dict[str, Any]:
    """Replaces the job of that name."""
    if issuer is None or subject is None:
        raise CommandError(f"specify the job: gitquorum repo job {name} {job} ISSUER SUBJECT", Exit.USAGE)
    wanted = dict(claim.partition("=")[::2] for claim in claims)
    if not all(wanted.values()):
        raise CommandError("--claim needs a name and a value: --claim repository_id=456", Exit.USAGE)
    old = dict.fromkeys(_jobs(url, name).get(job, {}).get("claims", {}))  # a merge patch would keep them
    return _set(url, name, job, {"issuer": issuer, "sub": subject, "claims": {**old, **wanted}, "may": may}, output)


def remove(url: str, name: str, job: str, output: Output) -> dict[str, Any]:
    return _set(url, name, job, None, output)


def _set(url: str, name: str, job: str, wanted: dict[str, Any] | None, output: Output) -> dict[str, Any]:
    repository = repository_key(name)
    failed = f"the access of the job {job} to {name} is unchanged"
    changed = change(url, {repository: {"jobs": {job: wanted}}}, failed, check_with=f"gitquorum repo job {name}")
    output.result({"repo_id": repository, "job": job, "changed": changed})
    return {"changed": changed}


def _jobs(url: str, name: str) -> dict[str, Any]:
    found: dict[str, Any] = record(url, repository_key(name)).get("jobs", {})
    return found
