"""A cluster that is restored from a backup keeps the history, the access log and the locks."""

from tests.stateful.model import Backups
from tests.stateful.rules import backups, disasters, pulls, refs, restores, rule
from tests.stateful.rules.large_files import LFS
from tests.stateful.scenario import NoEffect, require, require_equal


@rule(1)
def restore_history(s):
    """The last backup builds on earlier ones, which are pruned, and may precede a rollback."""
    if s.model.unfinished:
        raise NoEffect
    s.cluster.start_node()
    s.cluster.correct_clock()
    s.attempt(pulls.open_pull)
    for _ in range(s.pick((1, 2))):
        backups.back_up(s, 1)
        s.write_randomly(s.pick((2, 12)))
    name, _ = refs.with_commits(s)
    path = f"/{name}.git/info/lfs/locks"
    if not s.send("POST", path, {"path": f"art-{next(s.numbers)}"}, LFS).ok:
        raise NoEffect  # it is archived
    locks = _locks(s, path)
    logs = _access_logs(s)
    pushes = _pushes(s)
    has_failed = backups.back_up(s, 1).code
    if not has_failed:
        disasters.replace_cluster(s)
        restores.restore_fully(s, "--number", max(s.backups.saved))
        require(not s.cluster.operate("take-over").code, "the takeover has failed")
        s.backups = Backups(s.backups.folder + 1, s.backups.store)

        _, *former = _access_logs(s)
        require(len(former) == len(logs), f"{len(former)} of {len(logs)} access logs are restored")
        for before, after in zip(logs, former, strict=True):
            require(before.keys() <= after.keys(), "the log has lost versions")
            # An earlier backup may have brought back a record that the cluster had lost.
            intact = {key: entries for key, entries in before.items() if _are_intact(entries)}
            require_equal({version: after[version] for version in intact}, intact, "the log")
        missing = pushes - _pushes(s)
        require(not missing, f"the audit has lost {len(missing)} pushes: {sorted(missing)[:3]}")
    if name in s.model.live:  # it may have been erased to stay within LIVE_MAX
        require_equal(_locks(s, path), locks, f"the locks of {name}")
        for lock in locks:
            s.must("POST", f"{path}/{lock}/unlock", {"force": True}, LFS)


def _locks(s, path):
    found = s.must("GET", path, headers=LFS).json["locks"]
    return {lock["id"]: lock for lock in found}


def _access_logs(s):
    """Returns the cluster's own log and its former ones. Each maps versions to their entries."""
    logs = []
    for former in range(1 + s.read("/access/log").get("former_logs", 0)):
        entries = {}
        since = 0
        while since is not None:
            page = s.read(f"/access/log?former={former}&since={since}")
            for change in page["changes"]:
                entries.setdefault(change["version"], []).append(change | {"former": 0})
            since = page["next"]
        logs.append(entries)
    return logs


def _are_intact(entries):
    return not any(each.get("problem") for each in entries)


def _pushes(s):
    """Returns the audited updates of refs that were written since a live repository's creation, or
    before a restore."""
    lines = s.cluster.operate("audit", "--json").json["changes"]
    # An ID that was erased may have been created again, and then its last creation counts.
    created = {
        line["repository"]: line["version"]
        for line in sorted(lines, key=lambda line: line["version"])
        if "former" not in line and line["what"] == "repository"
        if line["change"].startswith("created")
    }
    return {
        (line["time"], line["who"], line["what"], line["change"])
        for line in lines
        if line["what"].startswith("refs/")
        if "former" in line or _is_live(s, line, created)
    }


def _is_live(s, line, created):
    name = line.get("name", line["repository"]).lower()
    is_trashed = line["repository"] in s.model.trash
    return (
        not is_trashed and name in s.model.live and line["version"] >= created[line["repository"]]
    )
