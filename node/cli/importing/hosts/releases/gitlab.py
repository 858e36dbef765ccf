"""Reads GitLab's releases. They have no drafts and no files, only links.

A link counts as a file if it names an upload, a generic package or a job's artifact of the same
project. The file is then requested through the API, because most web routes ignore tokens. No other
link is fetched, even on the same server: anybody who may edit a release could otherwise publish
whatever the token can read. Uploads that the notes refer to are files too.

Tools spell these links differently. GoReleaser puts two slashes after the host. It and glab escape
the dots in a package's URL, also in the project's path. If GitLab runs below a path, an upload's
link may lack that path or have it twice.

References: "Project release API", "Packages API", "Job Artifacts API", "Markdown uploads API"
(GitLab 17.4 and later).
"""

import re
from collections.abc import Iterator
from datetime import datetime
from urllib.parse import quote, unquote, urlencode, urlsplit

from msgspec import Struct, field

from node.cli.client.connection.urls import origin_of
from node.cli.importing.hosts.api import Response, SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import Host
from node.cli.importing.hosts.releases.model import File, Release, Text, fingerprint, ms_of

_UPLOAD_IN_NOTES = re.compile(
    r"""(?<![^\s("'<])([^\s()"'<>]*)(/uploads/[0-9a-f]{32}/[^\s/)"'<>]*[^\s/)"'<>.,:;!?])"""
)
"""A link in Markdown or HTML, or a bare URL. The first group is empty if the link is relative to
the project."""


class _User(Struct):
    username: str | None = None


class _Link(Struct):
    name: str
    url: str
    id: int = 0


class _Assets(Struct):
    links: list[_Link] = []


class _Release(Struct):
    tag_name: str
    name: str | None = None
    description: str | None = None
    upcoming_release: bool = False
    author: _User | None = None
    created_at: datetime | None = None
    released_at: datetime | None = None
    assets: _Assets = field(default_factory=_Assets)


class _Package(Struct):
    id: int
    name: str
    version: str | None = None


class _PackageFile(Struct):
    id: int
    file_name: str
    size: int | None = None
    file_sha256: str | None = None


def releases(
    api: SourceApi, host: Host, hosted: HostedRepository, first: Response
) -> Iterator[Release]:
    """An upcoming release becomes a prerelease."""
    listed = list(api.items(first, _Release, "releases"))
    project = _Project(api, host, hosted)
    released = (each for each in listed if not each.upcoming_release)
    latest = max(released, key=lambda each: ms_of(each.released_at) or 0, default=None)
    for each in listed:
        files = []
        links = []
        for link in sorted(each.assets.links, key=lambda link: link.id):
            file = project.file_at(link.url, link.name)
            if file:
                files.append(file)
            else:
                links.append((link.name, link.url))
        for root, path in _UPLOAD_IN_NOTES.findall(each.description or ""):
            file = project.upload_at(root, path)
            files += [file] if file and all(other.url != file.url for other in files) else []
        yield Release(
            fingerprint(each.tag_name),
            Text(
                each.tag_name,
                each.name or "",
                each.description or "",
                draft=False,
                prerelease=each.upcoming_release,
            ),
            tuple(files),
            tuple(links),
            author=(each.author and each.author.username) or None,
            created_ms=ms_of(each.created_at),
            published_ms=ms_of(each.released_at),
            latest=each is latest,
        )


class _Project:
    def __init__(self, api: SourceApi, host: Host, hosted: HostedRepository) -> None:
        self._api = api
        self._hosted = hosted
        self._url = host.api_url(hosted.path)
        self._web = urlsplit(host.web)
        path = re.escape(hosted.path)
        prefix = re.escape(unquote(self._web.path))
        roots = f"{path}|-/project/{hosted.id}|api/v4/projects/(?:{hosted.id}|{path})"
        self._own = re.compile(f"(?:{prefix}){{0,2}}/(?:{roots})/(.+)", re.IGNORECASE)
        self._packages: dict[tuple[str, str], dict[str, _PackageFile]] = {}
        self._closed_jobs: dict[str, bool] = {}

    def upload_at(self, root: str, path: str) -> File | None:
        root = root or f"{self._web.path}/{self._hosted.path}"
        return self.file_at(
            f"//{self._web.netloc}{root}{path}" if root.startswith("/") else root + path, ""
        )

    def file_at(self, url: str, title: str) -> File | None:
        """Returns the file that a link names, or ``None`` if it is no file of this project."""
        try:
            link = urlsplit(url)
        except ValueError:
            return None
        is_same_host = (
            origin_of(url)[1] == origin_of(self._web.geturl())[1]
            or link.netloc.lower() == self._web.netloc.lower()
        )
        if not is_same_host:
            return None
        found = self._own.fullmatch(re.sub("/+", "/", unquote(link.path)))
        if not found:
            return None
        parts = re.split(r"[/\\]", found[1])
        if {"", ".", ".."}.intersection(parts):
            return None

        is_archive = link.query in ("", "file_type=archive")
        match parts:
            case ["uploads", _, _]:
                return self._file(parts, title)
            case ["packages", "generic", package, version, *path] if path:
                stored = self._package_files(package, version).get("/".join(path))
                closed = self._hosted.package_registry_access_level == "private"
                return self._file(parts, title, restricted=closed, stored=stored, changes=True)
            case ["-", "jobs", job, "artifacts", "raw" | "file", *path] if job.isdecimal():
                return self._artifact(job, path, title)
            case ["jobs", job, "artifacts", *path] if job.isdecimal():
                return self._artifact(job, path, title)
            case ["-", "jobs", job, "artifacts", "download"] if job.isdecimal() and is_archive:
                return self._artifact(job, [], title)
        return None

    def _artifact(self, job: str, path: list[str], title: str) -> File:
        return self._file(["jobs", job, "artifacts", *path], title, restricted=self._is_closed(job))

    def _is_closed(self, job: str) -> bool:
        """A job of a public project can restrict its own artifacts (``artifacts:access``), and no
        field shows that."""
        if self._hosted.builds_access_level == "private" or self._hosted.public_jobs is False:
            return True
        if job not in self._closed_jobs:
            url = f"{self._url}/jobs/{quote(job)}/artifacts"
            self._closed_jobs[job] = self._hosted.may_be_public and self._api.refuses_guests(url)
        return self._closed_jobs[job]

    def _file(
        self,
        parts: list[str],
        title: str,
        *,
        restricted: bool = False,
        stored: _PackageFile | None = None,
        changes: bool = False,
    ) -> File:
        """``changes`` tells that the same URL may later serve other content."""
        name = "artifacts.zip" if parts[-1] == "artifacts" else parts[-1]
        url = f"{self._url}/{quote('/'.join(parts))}"
        version = fingerprint(parts, stored) if stored or not changes else ""
        return File(
            name=name,
            url=url,
            version=version,
            size_bytes=stored.size if stored else None,
            sha256=stored.file_sha256 if stored else None,
            label="" if title == name else title,
            restricted=restricted,
        )

    def _package_files(self, name: str, version: str) -> dict[str, _PackageFile]:
        """Returns the newest file of each name, which is the one that a download gets."""
        if (name, version) not in self._packages:
            query = urlencode(
                {
                    "package_type": "generic",
                    "package_name": name,
                    "package_version": version,
                    "per_page": 100,
                }
            )
            first = self._api.get(f"{self._url}/packages?{query}")
            files = list[_PackageFile]()
            for each in self._api.items(first, _Package, "packages") if first.status == 200 else ():
                # The filter also accepts similar names.
                if (each.name, each.version) == (name, version):
                    page = self._api.get(
                        f"{self._url}/packages/{each.id}/package_files?per_page=100"
                    )
                    files += self._api.items(page, _PackageFile, "files")
            self._packages[name, version] = {
                unquote(it.file_name): it for it in sorted(files, key=lambda it: it.id)
            }
        return self._packages[name, version]
