"""Tests the link targets of submodules."""

import pytest

from node.service.workers.submodules import Submodule, page_elsewhere, repository_here

OWN = ("https://git.example.org/git", "", "ssh://git@git.example.org", "http://127.0.0.1:3002")


@pytest.mark.parametrize(
    ("url", "link"),
    [
        ("../lib.git", "acme/lib"),
        ("../../other/lib/", "other/lib"),
        ("./", "acme/web"),
        ("https://ci:secret@GIT.example.org:443/git/acme/lib.git", "acme/lib"),
        ("git@git.example.org:acme/lib.git", "acme/lib"),
        ("http://127.0.0.1:3002/acme/lib", "acme/lib"),
        ("http://127.0.0.1:3000/acme/lib", "http://127.0.0.1:3000/acme/lib"),
        ("https://git.example.org/acme/lib", "https://git.example.org/acme/lib"),
        ("https://ci:secret@example.com/a/b/c.git", "https://example.com/a/b/c.git"),
        ("git@example.com:a/b.git", "https://example.com/a/b"),
        ("ssh://git@example.com:2222/a/b.git", ""),
        ("../../../a/b", ""),
        ("../../-/sign-out", ""),
        ("javascript:alert", ""),
        ("javascript://example.com/%0aalert(1)", ""),
        ("file:///srv/a/b", ""),
        ("//example.com/a/b", ""),
        ('https://example.com/"onclick=', ""),
        ("", ""),
    ],
)
def test_a_submodule_links_only_to_a_local_repository_or_a_web_page(url: str, link: str) -> None:
    assert (repository_here(url, "acme/web", OWN) or page_elsewhere(url)) == link


def test_a_displayed_url_contains_no_credentials() -> None:
    assert (
        Submodule("lib", "https://ci:secret@example.com/lib").shown_url == "https://example.com/lib"
    )
