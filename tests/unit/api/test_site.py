"""With ``public_url``, links use another address only if the client has certainly used it (L7)."""

import pytest

from api.site import base_url
from tests.support.fakes.service import make_config

PUBLIC = "https://git.example.org"
LFS = "User-Agent: git-lfs|Content-Length: 9"
OLD_NGINX = "Connection: close|Content-Length: 9|User-Agent: git-lfs"
NEW_NGINX = "Content-Length: 9|User-Agent: git-lfs"
PROXY = "X-Forwarded-Proto: https"


@pytest.mark.parametrize(
    ("host", "others", "expected"),
    [
        ("git.example.org", LFS, PUBLIC),
        ("127.0.0.1:3001", LFS, "http://127.0.0.1:3001"),
        ("localhost:8080", LFS, "http://localhost:8080"),
        ("git.example.org:3001", LFS, "http://git.example.org:3001"),
        ("Inner.example.org:3001", "", "http://inner.example.org:3001"),
        ("[fd00:0::1]:3001", "", "http://[fd00::1]:3001"),
        ("inner.example.org", PROXY, "https://inner.example.org"),
        (
            "127.0.0.1:3001",
            f"{PROXY}|X-Forwarded-Host: inner.example.org",
            "https://inner.example.org",
        ),
        # A proxy may have replaced the host.
        ("127.0.0.1:3001", "", PUBLIC),
        ("127.0.0.1:3001", OLD_NGINX, PUBLIC),
        ("127.0.0.1:3001", NEW_NGINX, PUBLIC),
        ("127.0.0.1:3001", f"{LFS}|Via: 1.1 cache", PUBLIC),
        ("inner.example.org:3001", NEW_NGINX, PUBLIC),
        ("upstream", PROXY, PUBLIC),
        # A load balancer may have terminated TLS.
        ("inner.example.org", LFS, PUBLIC),
        # The name is not listed.
        ("other.example.org:3001", LFS, PUBLIC),
        ("127.0.0.1:3001", f"{PROXY}|X-Forwarded-Host: other.example.org", PUBLIC),
        ("inner.example.org:port", LFS, PUBLIC),
    ],
)
def test_links_use_the_clients_address_unless_there_is_doubt(tmp_path, host, others, expected):
    config = make_config(
        tmp_path,
        public_url=PUBLIC,
        port=3001,
        host_names=["inner.example.org", "upstream", "[fd00::1]"],
    )
    pairs = [line.split(": ") for line in f"Host: {host}|{others}".split("|") if line]
    headers = [(name.lower().encode(), value.encode()) for name, value in pairs]
    assert base_url(config, {"scheme": "http", "headers": headers}) == expected


def test_with_trusted_proxies_every_request_without_a_proxys_header_is_direct(tmp_path):
    config = make_config(tmp_path, public_url=f"{PUBLIC}/git", trusted_proxies=["10.0.0.1"])
    assert (
        base_url(config, {"scheme": "https", "headers": [(b"host", b"10.0.0.2")]})
        == "https://10.0.0.2/git"
    )
