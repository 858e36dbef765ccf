"""Debian's Postfix and Exim as relays on loopback. ``tools/mail-servers`` unpacks them.

Each checks the sender, relays only after a login, and hands its mail to a ``MailSink``. They need
root, and give it up for accounts that exist only for them.
"""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from tests import ROOT
from tests.support.fakes.mail import SENDER, free_port
from tests.support.waiting import wait

PROGRAMS = ROOT / ".venv/mail-servers"
PASSWORD = "hunter2"
MAILBOXES = tuple(f"{name}@example.org" for name in ("ada", "bob", "carol", "dave"))
"""Both servers know that no other mailbox exists, except the sender's."""

_OWNER = 64990
_ACCOUNTS = {"root": 0, "postfix": _OWNER, "Debian-exim": _OWNER + 1, "nobody": 65534}
_GROUPS = _ACCOUNTS | {"postdrop": _OWNER + 2}


@dataclass(frozen=True)
class Setup:
    """The defaults suit the cluster's settings."""

    sender: str = SENDER
    relays: bool = True
    password: str = PASSWORD


class _Relay:
    def __init__(self, sink_port):
        self.port = free_port()
        self._sink_port = sink_port
        self._process = None
        # The servers' accounts could not enter a folder of pytest.
        self.folder = Path(tempfile.mkdtemp(prefix="gitquorum-mail-"))
        self.folder.chmod(0o755)
        accounts = (f"{name}:x:{each}:{each}::/:/bin/false\n" for name, each in _ACCOUNTS.items())
        groups = (f"{name}:x:{each}:\n" for name, each in _GROUPS.items())
        self._environment = {
            "LD_LIBRARY_PATH": str(PROGRAMS / "usr/lib/postfix"),
            "LD_PRELOAD": "libnss_wrapper.so",
            "NSS_WRAPPER_PASSWD": str(self._write("passwd", "".join(accounts))),
            "NSS_WRAPPER_GROUP": str(self._write("group", "".join(groups))),
        }

    @property
    def settings(self):
        url = f"smtp://git:{PASSWORD}@127.0.0.1:{self.port}?tls=off"
        return {"smtp_url": url, "mail_from": SENDER}

    @property
    def log(self):
        return (self.folder / "log/main").read_text()

    @property
    def refused_logins(self):
        return len(re.findall(r"SASL \w+ authentication failed|authenticator failed", self.log))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._stop()
        with suppress(FileNotFoundError):
            sys.stdout.write(self.log)
        shutil.rmtree(self.folder)

    def restart(self, setup):
        self._stop()
        command = self._configure(setup)
        self._process = subprocess.Popen(command, env=self._environment, start_new_session=True)
        wait(self._listens, 60, "the mail server listens")

    def _stop(self):
        if self._process:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGTERM)
            self._process.wait()

    def _listens(self):
        assert self._process.poll() is None, "the mail server has exited"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def _write(self, name, text):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def _make_folders(self, account, *names):
        for name in names:
            (self.folder / name).mkdir(parents=True, exist_ok=True)
            os.chown(self.folder / name, _ACCOUNTS[account], _ACCOUNTS[account])


class Postfix(_Relay):
    REFUSALS = ("550 5.1.0", "554 5.7.1", "535 5.7.8")
    """Its replies to a wrong sender, relay and password."""

    @property
    def is_idle(self):
        queues = (self.folder / "queue" / each for each in ("incoming", "active", "deferred"))
        return not any(files for each in queues for _, _, files in each.walk())

    def _configure(self, setup):
        queues = ("incoming", "active", "deferred", "defer", "bounce", "trace", "private", "public")
        self._make_folders("postfix", "data", "log", *(f"queue/{each}" for each in queues))
        self._make_folders("root", "queue/pid")
        logins = self.folder / "logins"
        command = [PROGRAMS / "usr/sbin/saslpasswd2", "-pc", "-f", logins, "-u", "mail.test", "git"]
        subprocess.run(command, input=setup.password, text=True, check=True)
        logins.chmod(0o644)
        self._write("etc/sasl/smtpd.conf", f"mech_list: PLAIN LOGIN\nsasldb_path: {logins}\n")
        self._write("etc/main.cf", self._main(setup))
        self._write("etc/master.cf", self._services())
        return [PROGRAMS / "usr/lib/postfix/sbin/master", "-c", self.folder / "etc", "-d"]

    def _main(self, setup):
        variables = " ".join(self._environment)
        mailboxes = ", ".join(f"{each}=ok" for each in (setup.sender, *MAILBOXES))
        return f"""\
compatibility_level = 3.6
myhostname = mail.test
inet_interfaces = 127.0.0.1
inet_protocols = ipv4
import_environment = MAIL_CONFIG {variables}
daemon_directory = {PROGRAMS}/usr/lib/postfix/sbin
meta_directory = {self.folder}/etc
queue_directory = {self.folder}/queue
data_directory = {self.folder}/data
maillog_file_prefixes = {self.folder}
maillog_file = {self.folder}/log/main
alias_maps =
mydestination =
relay_domains = {"example.org" if setup.relays else "example.net"}
relay_recipient_maps = inline:{{ {mailboxes} }}
relayhost = [127.0.0.1]:{self._sink_port}
smtp_dns_support_level = disabled
smtpd_peername_lookup = no
smtpd_error_sleep_time = 0
smtpd_sasl_auth_enable = yes
smtpd_sasl_local_domain = mail.test
cyrus_sasl_config_path = {self.folder}/etc/sasl
smtpd_sender_restrictions = reject_unlisted_sender
smtpd_relay_restrictions = reject_unauth_destination
smtpd_recipient_restrictions = permit_sasl_authenticated, reject
"""

    def _services(self):
        return f"""\
127.0.0.1:{self.port} inet n - n - - smtpd
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
trace unix - - n - 0 bounce
smtp unix - - n - - smtp
relay unix - - n - - smtp
anvil unix - - n - 1 anvil
scache unix - - n - 1 scache
proxymap unix - - n - - proxymap
postlog unix-dgram n - n - 1 postlogd
"""


class Exim(_Relay):
    REFUSALS = ("with 550", "with 550", "with 535")
    """Its replies to a wrong sender, relay and password."""

    @property
    def is_idle(self):
        return not any((self.folder / "spool").glob("input/*"))

    def _configure(self, setup):
        self._make_folders("Debian-exim", "spool", "log")
        path = self._write("exim.conf", self._main(setup))
        return [PROGRAMS / "usr/sbin/exim4", "-C", path, "-bdf"]

    def _main(self, setup):
        mailboxes = " : ".join(each.partition("@")[0] for each in (setup.sender, *MAILBOXES))
        return f"""\
primary_hostname = mail.test
local_interfaces = 127.0.0.1.{self.port}
spool_directory = {self.folder}/spool
log_file_path = {self.folder}/log/%s
pid_file_path = {self.folder}/spool/pid
keep_environment = {" : ".join(self._environment)}
deliver_drop_privilege = true
tls_advertise_hosts =
acl_smtp_rcpt = recipient

begin acl
recipient:
  require verify = sender
  require authenticated = *
  require message = relay not permitted
          domains = {"example.org" if setup.relays else "example.net"}
  require verify = recipient
  accept

begin routers
sink:
  driver = manualroute
  local_parts = {mailboxes}
  route_list = * 127.0.0.1::{self._sink_port}
  self = send
  transport = smtp

begin transports
smtp:
  driver = smtp
  allow_localhost

begin authenticators
plain:
  driver = plaintext
  public_name = PLAIN
  server_prompts = :
  server_condition = ${{if and {{{{eq{{$auth2}}{{git}}}}{{eq{{$auth3}}{{{setup.password}}}}}}}}}
"""
