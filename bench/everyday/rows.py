"""The requests that are timed. Each function prepares one for a round."""

from collections.abc import Callable, Mapping

from bench.everyday.history import Sample
from bench.everyday.sites import Site
from bench.pulls.seeds import AUTHOR
from bench.rounds import Work
from tests.support.github import file

Row = Callable[[Site, Sample], Work]


def _at_path(ours: str, theirs: str, path_of: Callable[[Sample], str]) -> Row:
    def row(site: Site, sample: Sample) -> Work:
        start = site.either(f"{ours}/{sample.commit}:", f"{theirs}/commit/{sample.commit}/")
        return site.page(start + path_of(sample))

    return row


def _search(site: Site, sample: Sample) -> Work:
    return site.page(f"{site.either('find/main:', 'search')}?q={sample.word}")


def _list_commits(site: Site, sample: Sample) -> Work:
    size = site.either("per_page=30", "limit=30&stat=false&files=false")
    return site.api(f"commits?sha={sample.commit}&{size}")


def _list_tree(site: Site, sample: Sample) -> Work:
    return site.api(f"git/trees/{sample.commit}?recursive=1{site.either('', '&per_page=10000')}")


def _create_branch(site: Site, sample: Sample) -> Work:
    name = f"new-{sample.number}"
    ours = "git/refs", {"ref": f"refs/heads/{name}", "sha": sample.commit}
    theirs = "branches", {"new_branch_name": name, "old_ref_name": sample.commit}
    path, body = site.either(ours, theirs)
    return site.api(path, "POST", body)


def _commit_file(site: Site, sample: Sample) -> Work:
    body = file("x", branch="main")
    return site.api(f"contents/new-{sample.number}", site.either("PUT", "POST"), body)


def _release(site: Site, sample: Sample) -> Work:
    body = {"tag_name": f"release-{sample.number}", "target_commitish": sample.commit}
    return site.api("releases", "POST", body)


def _create(site: Site, name: str) -> Work:
    return site.api("/user/repos", "POST", {"name": name})


def _rename(site: Site, sample: Sample) -> Work:
    name = f"renamed-{sample.number}"
    _create(site, name)()
    return site.api(f"/repos/{AUTHOR}/{name}", "PATCH", {"name": f"{name}-again"})


def _delete(site: Site, sample: Sample) -> Work:
    name = f"deleted-{sample.number}"
    _create(site, name)()
    return site.api(f"/repos/{AUTHOR}/{name}", "DELETE")


def _tab(path: str) -> Row:
    def row(site: Site, sample: Sample) -> Work:
        return site.page(f"{site.repository.page_path}/{site.pulls[sample.number]}{path}")

    return row


COMMIT = "API: commit a file"
ON_REPOSITORIES: Mapping[str, Row] = {
    "API: create a repository": lambda site, at: _create(site, f"created-{at.number}"),
    "API: rename it": _rename,
    "API: delete it": _delete,
}
REVIEW: Mapping[str, Row] = {
    "review: the list": lambda site, at: site.page("pulls"),
    "review: the conversation": _tab(""),
    "review: the commits": _tab("/commits"),
    "review: the files": _tab("/files"),
}
ROWS: Mapping[str, Row] = {
    "page: a folder": _at_path("files", "src", lambda at: at.folder),
    "page: a file": _at_path("files", "src", lambda at: at.file),
    "page: blame": _at_path("blame", "blame", lambda at: at.file),
    "page: commits": _at_path("log", "commits", lambda at: ""),
    "page: a file's commits": _at_path("log", "commits", lambda at: at.file),
    "page: a commit": lambda site, at: site.page(f"commit/{at.commit}"),
    "page: compare 20 commits": lambda site, at: site.page(f"compare/{at.older}...{at.commit}"),
    "page: search": _search,
    "a raw file": _at_path("raw", "raw", lambda at: at.file),
    "an archive": lambda site, at: site.page(f"archive/{at.commit}.tar.gz"),
    "API: a file": lambda site, at: site.api(f"contents/{at.file}?ref={at.commit}"),
    "API: a folder": lambda site, at: site.api(f"contents/{at.folder}?ref={at.commit}"),
    "API: 30 commits": _list_commits,
    "API: the whole tree": _list_tree,
    "API: the repository": lambda site, at: site.api(""),
    "API: create a branch": _create_branch,
    COMMIT: _commit_file,
    "API: a release": _release,
    **ON_REPOSITORIES,
    **REVIEW,
}
