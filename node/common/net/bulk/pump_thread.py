"""The side of a ``Pump`` that runs in its transfer thread. It decides when to read and write.

    RUNNING ── finish ──▶ FINISHING ── all output is written ──▶ STOPPED

An error or ``stop`` leads to ``STOPPED`` at once. The callbacks run on the node's loop.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import Enum, auto

from node.common.net.bulk.file_range import FileRange
from node.common.net.bulk.pump_input import PumpInput
from node.common.net.bulk.pump_output import Awaited, PumpOutput
from node.common.net.bulk.threads import Lease
from node.common.net.bulk.tls import UNREAD_BYTES_MAX, TlsState

FILE_CHECK_S = 1.0
"""How often a blocked pump checks for a closed file, whose disk space it must not keep."""


class _State(Enum):
    RUNNING = auto()
    FINISHING = auto()
    """The pump stops as soon as all output is written."""
    STOPPED = auto()
    """The pump no longer uses the descriptor or the TLS state."""


class _Timer(Enum):
    GATHER = auto()
    """Input waits for more input."""
    REST = auto()
    """The descriptor is left alone, so that input collects in it."""
    FILE_CHECK = auto()


class PumpThread:
    def __init__(
        self,
        lease: Lease,
        tls: TlsState | None,
        *,
        on_input: Callable[[bytes], None],
        on_written: Callable[[int], None],
        on_stopped: Callable[[bytes, Exception | None], None],
        input_bytes_max: int,
        gather_s: float,
        rest_s: float,
    ) -> None:
        self.output = PumpOutput(lease.descriptor, tls, self._on_loaded)
        self._input = PumpInput(lease, tls, input_bytes_max)
        self._lease = lease
        self._tls = tls
        self._on_input = on_input
        self._on_written = on_written
        self._on_stopped = on_stopped
        self._gather_s = gather_s
        self._rest_s = rest_s
        self._state = _State.RUNNING
        self._timers: dict[_Timer, asyncio.TimerHandle] = {}
        self._input_requested = False
        self._polls_input = False
        self._polls_output = False

    # ------------------------------------------------------------ the owner's calls

    def write(self, pieces: Sequence[memoryview | FileRange]) -> None:
        self.output.add(pieces)
        self._run(self._write)
        if _Timer.FILE_CHECK not in self._timers:
            self._run(self._check_files)

    def read(self) -> None:
        self._input_requested = True
        self._input.on_request()
        self._run(self._pass_input)

    def finish(self) -> None:
        if self._state is _State.RUNNING:
            self._state = _State.FINISHING
            self._run(self._write)

    def stop(self, error: Exception | None = None) -> None:
        """A second call releases the output that was queued after a failure."""
        self.output.discard()
        if self._state is _State.STOPPED:
            return
        self._state = _State.STOPPED
        self._poll_input(False)
        self._poll_output(False)
        for timer in _Timer:
            self._cancel(timer)
        self._lease.on_loop(self._on_stopped, self._input.take(), error)

    # ------------------------------------------------------------ output

    def _write(self) -> None:
        self.output.write()
        awaited = self.output.awaited
        self._poll_output(awaited is Awaited.DESCRIPTOR)
        if awaited is not Awaited.OWNER:
            return
        if self._state is _State.FINISHING:
            self.stop()
        else:
            self._lease.on_loop(self._on_written, self.output.sent_bytes)

    def _on_loaded(self) -> None:
        """Runs in any thread."""
        with suppress(RuntimeError):  # the transfer thread has ended
            self._lease.loop.call_soon_threadsafe(self._run, self._write_loaded)

    def _write_loaded(self) -> None:
        if self.output.awaited is Awaited.DISK:  # otherwise an earlier turn has found the bytes
            self._write()

    def _check_files(self) -> None:
        files = self.output.files
        for file in files:
            file.require_open()
        if files:
            self._start(_Timer.FILE_CHECK, FILE_CHECK_S, self._check_files)

    # ------------------------------------------------------------ input

    def _read(self) -> None:
        had_input = self._input.size > 0
        emptied = self._input.read()
        if self._input.size and not had_input:
            self._start(_Timer.GATHER, self._gather_s, self._pass_input)
        if emptied and self._rest_s:
            self._start(_Timer.REST, self._rest_s, self._read)
        self._pass_input()

        # TLS itself may reply, as it does to a key update.
        if self._tls and self._tls.outgoing.pending:
            if self._tls.outgoing.pending > UNREAD_BYTES_MAX:
                raise ConnectionAbortedError("the other side does not read the replies of TLS")
            self._poll_output(True)

    def _pass_input(self) -> None:
        """Passes on the input if it is time to, and reads on if there is room."""
        is_due = self._input.size > 0 and _Timer.GATHER not in self._timers
        if self._input_requested and (is_due or not self._input.has_room):
            self._input_requested = False
            self._cancel(_Timer.GATHER)
            self._lease.on_loop(self._on_input, self._input.take())
        self._poll_input(self._input.has_room and _Timer.REST not in self._timers)

    # ------------------------------------------------------------ the thread's loop

    def _run(self, step: Callable[[], None]) -> None:
        if self._state is _State.STOPPED:
            return
        try:
            step()
        except Exception as error:
            self.stop(error)

    def _start(self, timer: _Timer, delay_s: float, step: Callable[[], None]) -> None:
        self._cancel(timer)
        self._timers[timer] = self._lease.loop.call_later(delay_s, self._on_timer, timer, step)

    def _on_timer(self, timer: _Timer, step: Callable[[], None]) -> None:
        del self._timers[timer]
        self._run(step)

    def _cancel(self, timer: _Timer) -> None:
        if timer in self._timers:
            self._timers.pop(timer).cancel()

    def _poll_input(self, on: bool) -> None:
        if on and not self._polls_input:
            self._lease.loop.add_reader(self._lease.descriptor, self._run, self._read)
        elif self._polls_input and not on:
            self._lease.loop.remove_reader(self._lease.descriptor)
        self._polls_input = on

    def _poll_output(self, on: bool) -> None:
        if on and not self._polls_output:
            self._lease.loop.add_writer(self._lease.descriptor, self._run, self._write)
        elif self._polls_output and not on:
            self._lease.loop.remove_writer(self._lease.descriptor)
        self._polls_output = on
