"""The baseline server for comparisons: ``git http-backend`` behind nginx and fcgiwrap, with git's
default settings."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from node.cli.deploy.local.sockets import connects, free_ports
from node.cli.diagnose.selfcheck import git_environment
from tests.support.cluster.stock_git import git
from tests.support.values.ssh import new_key
from tests.support.waiting import wait

PASSWORD = "bench"

NGINX = """
{user}
daemon off;
pid nginx.pid;
events {{ worker_connections 1024; }}
http {{
  access_log off;
  client_body_temp_path tmp; fastcgi_temp_path tmp; proxy_temp_path tmp; scgi_temp_path tmp; \
uwsgi_temp_path tmp;
  map $server_port $realm {{ default off; {password_port} git; }}
  server {{
    listen 127.0.0.1:{port} {ssl};
    listen 127.0.0.1:{password_port} {ssl};
    {certificate}
    auth_basic $realm;
    auth_basic_user_file {root}/passwords;
    client_max_body_size 0;
    location /static/ {{ root {root}; }}
    location / {{
      fastcgi_pass unix:{root}/socket;
      fastcgi_read_timeout 900;
      send_timeout 900;
      fastcgi_param SCRIPT_FILENAME {programs}/git-http-backend;
      fastcgi_param GIT_PROJECT_ROOT {root};
      fastcgi_param GIT_HTTP_EXPORT_ALL 1;
      fastcgi_param GIT_PROTOCOL $http_git_protocol;
      fastcgi_param REMOTE_USER bench;
      fastcgi_param PATH_INFO $uri;
      fastcgi_param QUERY_STRING $query_string;
      fastcgi_param REQUEST_METHOD $request_method;
      fastcgi_param CONTENT_TYPE $content_type;
      fastcgi_param CONTENT_LENGTH $content_length;
    }}
  }}
}}
"""
CERTIFICATE = (
    "ssl_protocols TLSv1.3; ssl_certificate {0}/cert.pem; ssl_certificate_key {0}/tls.pem;"
)

SSHD = """
ListenAddress 127.0.0.1:{port}
HostKey {root}/host_key
AuthorizedKeysFile {root}/authorized_keys
AuthenticationMethods publickey
# The clients would otherwise choose a post-quantum exchange, \
which takes much longer than the one that the nodes offer.
KexAlgorithms curve25519-sha256
AcceptEnv GIT_PROTOCOL
SetEnv HOME={root}
StrictModes no
PidFile none
LogLevel FATAL
"""
PACKAGES = {"nginx": "nginx-light", "fcgiwrap": "fcgiwrap", "sshd": "openssh-server"}


@dataclass(frozen=True, slots=True)
class Backend:
    root: Path
    """Holds the repositories. The files in its folder ``static`` are served as they are."""
    url: str
    """The server's URL for anonymous access."""
    password_url: str
    """The URL that requires the user ``bench`` and ``PASSWORD``."""

    def create(self, name: str) -> str:
        """Creates a repository, and returns its URL."""
        git(
            self.root,
            self.root,
            "init",
            "--quiet",
            "--bare",
            "--initial-branch=main",
            f"{name}.git",
        )
        return f"{self.url}/{name}.git"


@contextmanager
def http_backend(root: Path, workers: int, tls: Path | None = None) -> Iterator[Backend]:
    """Creates ``root`` and runs the server, which handles ``workers`` requests at once. With
    ``tls``, it serves HTTPS with that folder's ``cert.pem`` and ``tls.pem``."""
    root.mkdir()
    port, password_port = free_ports(2)
    programs = subprocess.run(
        ["git", "--exec-path"], check=True, capture_output=True, text=True
    ).stdout.strip()
    user = "user root;" if os.geteuid() == 0 else ""
    scheme, ssl, certificate = (
        ("https", "ssl", CERTIFICATE.format(tls)) if tls else ("http", "", "")
    )
    (root / "nginx.conf").write_text(
        NGINX.format(
            user=user,
            port=port,
            password_port=password_port,
            root=root,
            programs=programs,
            ssl=ssl,
            certificate=certificate,
        )
    )
    (root / "passwords").write_text(f"bench:{{PLAIN}}{PASSWORD}\n")
    (root / ".gitconfig").write_text("[uploadpack]\n\tallowFilter = true\n")
    with (
        _running(root, "fcgiwrap", "-c", str(workers), "-s", f"unix:{root}/socket"),
        _running(root, "nginx", "-p", str(root), "-c", "nginx.conf", "-e", "stderr"),
    ):
        wait(
            lambda: (root / "socket").exists() and connects("127.0.0.1", port),
            10,
            "nginx and fcgiwrap listen",
        )
        yield Backend(root, f"{scheme}://127.0.0.1:{port}", f"{scheme}://127.0.0.1:{password_port}")


@contextmanager
def sshd(backend: Backend, public_key: str) -> Iterator[str]:
    """Runs OpenSSH's server on loopback, for the current user and this key.
    Yields the URL of the backend's root."""
    root = backend.root
    (port,) = free_ports(1)
    new_key(root / "host_key")
    (root / "authorized_keys").write_text(f"{public_key}\n")
    (root / "sshd.conf").write_text(SSHD.format(port=port, root=root))
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(exist_ok=True)  # sshd needs it to drop its privileges
    with _running(root, "sshd", "-D", "-e", "-f", f"{root}/sshd.conf"):
        wait(lambda: connects("127.0.0.1", port), 10, "sshd listens")
        yield f"ssh://127.0.0.1:{port}{root}"


@contextmanager
def _running(home: Path, name: str, *arguments: str) -> Iterator[None]:
    """Runs a program in a new process session, because nodes also run that way."""
    binary = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin:/usr/local/sbin")
    if binary is None:
        raise SystemExit(
            f"{name} is missing; on Debian or Ubuntu run: sudo apt-get install {PACKAGES[name]}"
        )
    with subprocess.Popen(
        [binary, *arguments], env=git_environment(home), start_new_session=True
    ) as process:
        try:
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)
