"""Runs the real command code against nodes in this process, on simulated time.

The commands stay synchronous. The nodes' event loop runs whenever a command sleeps or waits for an
answer. The clock, the sockets, process control and the link between regions are replaced.
"""

import asyncio
import io
import socket
import subprocess
import time
from contextlib import ExitStack, contextmanager
from functools import cache, partial, reduce
from itertools import count, permutations, takewhile
from types import SimpleNamespace
from unittest.mock import patch
from urllib.parse import urlsplit

import h11
import structlog

from api import request_log
from api.app import create_app
from api.forwarding.upstream import Upstream
from api.git import receive_pack
from api.git.smart_http import SmartHttp
from api.server import middleware
from node.cli.client import rest
from node.cli.client.connection import names, pools, trust
from node.cli.client.connection.patient_response import PatientResponse
from node.cli.command.local import up
from node.cli.deploy.local import account, link, processes, sockets, start
from node.cli.deploy.local.link_files import direction_name
from node.cli.deploy.running import waiting
from node.cli.diagnose.doctor import disks
from node.cli.diagnose.doctor import machine as machine_checks
from node.common.crypto.keys import KeyRefused
from node.common.ports.errors import NodeError, PeerUnreachable
from tests.longruns.accidents.determinism import NumberedTask
from tests.longruns.accidents.machine import Machine, serving
from tests.support.asgi import ask
from tests.support.fakes.fakes import Network
from tests.support.in_process.runtime import SimulatedLoop

NEVER_S = 1e9
POLL_S = 0.7
"""How often commands poll.
The interval is long, because a request costs more CPU than a simulated second of an idle node."""


class Simulation:
    """The nodes of the local cluster in ``home``."""

    def __init__(self, home, machine=Machine, loop=None):
        self.home = home
        self._machine = machine
        self.machines = {}
        self.disks = {}
        self.numbers = count(1)
        self.network = _KeyedNetwork(self.machines)
        self.loop = loop or SerialLoop()
        self.errors = []
        """Internal errors that a node has logged."""
        self.log = lambda line: None
        self._link = None

    @contextmanager
    def running(self):
        replacements = {
            time: {
                "sleep": self._sleep,
                "monotonic": self.loop.time,
                "time": self._now,
                "time_ns": lambda: int(self._now() * 1e9),
            },
            **{
                module: {"monotonic": self.loop.time}
                for module in (middleware, receive_pack, request_log)
            },
            # Waiting for a real program, such as git, must not advance the simulated time by
            # however long that program takes.
            subprocess: {"time": SimpleNamespace(sleep=time.sleep)},
            rest: {"in_threads": _in_turn},
            pools: {"_EncryptedPool": _without_tls},
            names: {"addresses_of": lambda host, _: (host,)},
            socket: {"create_connection": partial(_Socket, self)},
            processes: {
                "running": self._running,
                "start": self._start,
                "kill": self._kill,
                "stop": self._stop,
            },
            link: {"_apply": self._apply_link},
            _Upstream: {"simulation": self},
            # Stub out the checks that apply only to the test machine itself.
            disks: {"FREE_BYTES_MIN": 0},
            sockets: {"is_free": lambda *_: True},
            account: {"renew": lambda _: None},
            up: {"check_environment": lambda: None},
            start: {"POLL_S": POLL_S},
            waiting: {"POLL_S": POLL_S},
            trust: {"tls_context": lambda _: None},
            machine_checks: {"requirements": list, "server_script": lambda: "rabbitmq-server"},
        }
        with ExitStack() as stack:
            stack.callback(self.loop.close)  # even if a replacement fails
            for owner, values in replacements.items():
                stack.enter_context(patch.multiple(owner, **values))
            stack.callback(structlog.configure, **structlog.get_config())
            structlog.configure(
                processors=[self._capture_log],
                wrapper_class=structlog.make_filtering_bound_logger("info"),
            )
            stack.callback(self._close)
            yield self

    def _capture_log(self, logger, level, event):
        if event.get("exc_info") or level == "exception":
            self.errors.append(
                structlog.processors.format_exc_info(logger, level, {"exc_info": True} | event)
            )
        self.log(f"{getattr(serving.get(None), 'node', '')}: {event}")
        raise structlog.DropEvent

    def _close(self):
        self.log = lambda line: None
        self._stop([each.local_node for each in self.machines.values()], 0)
        tasks = asyncio.all_tasks(self.loop)
        for task in tasks:
            task.cancel()
        self.loop.run_until_complete(_ended(tasks))
        self.loop.run_until_complete(self.loop.shutdown_asyncgens())

    def _now(self):
        return 1_700_000_000 + self.loop.time()

    def _sleep(self, seconds):
        self.loop.run_until_complete(asyncio.sleep(seconds))

    # ------------------------------------------------------------ processes

    def _running(self, local_node):
        if local_node.address:  # a command does not know the process of a service
            return None
        return self._link if local_node.id == "link" else self.machines.get(local_node.id)

    def _start(self, local_node, command=None, environ=None):
        if local_node.id in self.machines:
            return self.machines[local_node.id]
        local_node.process.write_text("{}")
        machine = self.machines[local_node.id] = self._machine(self, local_node)

        async def start_machine():
            serving.set(machine)
            await machine.start()

        try:
            self.loop.run_until_complete(start_machine())
        except (NodeError, KeyRefused) as error:
            del self.machines[local_node.id]
            local_node.log.write_text(f"gitquorum: {error}\n")
        return machine

    def _kill(self, local_node):
        machine = self.machines.pop(local_node.id, None)
        if machine is None:
            return None
        self.loop.run_until_complete(machine.crash())
        return machine.pid

    def _stop(self, local_nodes, timeout_s):
        how = {
            local_node.id: "stopped" if self._kill(local_node) else "was not running"
            for local_node in local_nodes
        }
        for local_node in local_nodes:
            local_node.process.unlink(missing_ok=True)
        return how

    def _apply_link(self, local_node, settings, *, launch=False):
        local_node.save_settings(settings)
        self._link = self._link or (SimpleNamespace(pid=next(self.numbers)) if launch else None)
        pairs = permutations(self.home.load().nodes, 2)
        self.network.cut = {
            frozenset((a.id, b.id))
            for a, b in pairs
            if direction_name(a.region, b.region) in settings.cut
        }

    # ------------------------------------------------------------ HTTP

    def listener(self, url):
        port = urlsplit(url).port
        found = next(
            (each for each in self.machines.values() if each.local_node.port == port), None
        )
        if found is None:
            raise ConnectionRefusedError
        return found

    async def answer(self, machine, method, target, body, headers):
        async def serve():
            serving.set(machine)
            return await ask(_application(), method, target, body, headers)

        return await asyncio.create_task(serve())


class SerialLoop(SimulatedLoop):
    """Gives a seed the same schedule in every run.
    Tasks are numbered, and no other task runs between an executor job and its caller."""

    def __init__(self):
        super().__init__()
        numbers = count()
        self.set_task_factory(
            lambda loop, coroutine, **options: NumberedTask(
                next(numbers), coroutine, loop=loop, **options
            )
        )

    def run_in_executor(self, executor, function, *arguments):
        future = self.create_future()
        try:
            future.set_result(function(*arguments))
        except Exception as error:
            future.set_exception(error)
        return future


def _without_tls(*arguments, ssl_context=None, cert_reqs=None, **options):
    return pools._PlainPool(*arguments, **options)


def _in_turn(call, items, threads_max):
    """Stands in for a pool of threads."""
    return list(map(call, items))


class _KeyedNetwork(Network):
    """A network that refuses a message if the receiver does not know the sender's key.
    Vouchers and probes are exempt."""

    def __init__(self, machines):
        super().__init__()
        self.probed = set()
        self._machines = machines

    async def carry(self, sender, to, message, payload=b""):
        receiver = await super().carry(sender, to, message, payload)
        self.log.clear()
        known = (
            self._machines[to].runtime.nodes.public_keys.get(sender, ())
            if to in self._machines
            else ()
        )
        trusted = sender in self._machines and self._machines[sender].public_key in known
        if (
            not trusted
            and not isinstance(message, bytes)
            and frozenset((sender, to)) not in self.probed
        ):
            raise PeerUnreachable(f"{to} refused: unknown sender")
        return receiver


# Unlike that of a real socket, our ``makefile`` can raise. The response must still be closable.
PatientResponse.fp = None


class _Socket:
    """The part of a socket that urllib3 uses.
    It carries one request to a simulated node."""

    def __init__(self, simulation, address, timeout=None, *_, **__):
        self._simulation = simulation
        self._url = "http://{}:{}".format(*address)
        self._timeout_s = timeout
        self._sent = bytearray()
        simulation.listener(self._url)

    def sendall(self, data):
        self._sent += data

    def makefile(self, _mode):
        parser = h11.Connection(h11.SERVER, len(self._sent))
        parser.receive_data(self._sent)
        request, *pieces = takewhile(
            lambda event: type(event) is not h11.EndOfMessage,
            iter(parser.next_event, h11.NEED_DATA),
        )
        simulation = self._simulation
        body = b"".join(piece.data for piece in pieces)
        method = request.method.decode()
        target = request.target.decode()
        headers = [(name.decode(), value.decode("latin-1")) for name, value in request.headers]
        answering = simulation.answer(simulation.listener(self._url), method, target, body, headers)
        answer = simulation.loop.run_until_complete(asyncio.wait_for(answering, self._timeout_s))
        fields = {"content-length": len(answer.body)} | answer.headers | {"connection": "close"}
        head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        file = io.BytesIO(f"HTTP/1.1 {answer.status}\r\n{head}\r\n".encode("latin-1") + answer.body)
        self.recv_into = file.readinto
        return file

    def setsockopt(self, *_):
        pass

    def settimeout(self, timeout_s):
        self._timeout_s = timeout_s

    def shutdown(self, _):
        pass

    def close(self):
        pass


class _Upstream(Upstream):
    """Forwards requests without a socket. It also stands in for aiohttp's session."""

    simulation = None

    def _connections(self, **_):
        return self

    async def request(self, method, url, *, headers, data, **_):
        simulation = self.simulation
        machine = simulation.listener(str(url))
        network = simulation.network
        ends = serving.get().node, machine.node
        if frozenset(ends) in network.cut or network.rule(*ends, None) is None:
            await asyncio.sleep(NEVER_S)
        body = b"".join([piece async for piece in data]) if data else b""
        answer = await simulation.answer(
            machine, method, url.raw_path_qs, body, [("Host", url.authority), *headers]
        )
        return _Forwarded(answer)


class _Forwarded:
    """The part of ``aiohttp.ClientResponse`` that forwarding uses."""

    def __init__(self, answer):
        self.status = answer.status
        self.headers = answer.headers
        self.content = self
        self._body = answer.body
        self.raw_headers = [
            (name.encode(), value.encode("latin-1")) for name, value in answer.headers.items()
        ]

    async def iter_chunks(self):
        if self._body:
            yield self._body, True

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass


class _Serving:
    """A proxy that looks up an attribute on whichever simulated machine serves the current
    request."""

    def __init__(self, path):
        self._path = path.split(".")

    def __getattr__(self, name):
        return getattr(reduce(getattr, self._path, serving.get()), name)


@cache
def _application():
    """Builds one web application for all nodes, because building it takes longer than most
    simulated runs."""
    service = _Serving("service")
    config = _Serving("config")
    return create_app(
        service,
        config,
        smart_http=SmartHttp(service, config),
        rest_workers=_Serving("workers"),
        request_log=_Serving("request_log"),
        upstream=_Upstream(_Serving("service.routing"), lambda _: None),
        integrity=_Serving("runtime.integrity"),
        rejoins=_Serving("runtime.membership"),
    )


async def _ended(tasks):
    await asyncio.gather(*tasks, return_exceptions=True)
