"""The pauses that receivers have asked for: ``Retry-After`` pauses a hook for the given time, and
410 until a test succeeds.

Events wait meanwhile. Nodes report pauses to each other, and keep them in memory only. A forgotten
pause costs one request.
"""

from collections.abc import Iterable
from http import HTTPStatus

from cachetools import FIFOCache

from node.common.ports.hooks import RETRY_AFTER_S_MAX
from node.common.ports.reception import Reception
from node.protocol.messages import HookPause
from node.protocol.model.times import AGREE_MS

PAUSES_MAX = 100_000


class Pauses:
    """The latest pause that any node has reported, by hook ID."""

    def __init__(self) -> None:
        self._pauses = FIFOCache[str, HookPause](PAUSES_MAX)

    def reason(self, hook: str, now_ms: int) -> str:
        """Returns why the receiver has paused the hook, or an empty string."""
        if (pause := self._pauses.get(hook)) is None:
            return ""
        longest_ms = 1000 * RETRY_AFTER_S_MAX + AGREE_MS  # only a fast clock sets a later end
        lasts = pause.until_ms is None or 0 < pause.until_ms - now_ms <= longest_ms
        return pause.reason if lasts else ""

    def of(self, hooks: Iterable[str]) -> tuple[HookPause, ...]:
        return tuple(self._pauses[hook] for hook in hooks if hook in self._pauses)

    def refused(self, hook: str, reception: Reception, now_ms: int) -> None:
        """Starts a pause if the refusal asks for one."""
        if reception.status == HTTPStatus.GONE:
            self._set(
                hook,
                now_ms,
                None,
                f"{reception.summary}: paused until gitquorum hook test succeeds",
            )
        elif seconds := reception.retry_after_s:
            self._set(
                hook,
                now_ms,
                now_ms + int(1000 * seconds),
                f"{reception.summary}, and asked to wait {seconds:.0f} s",
            )

    def end(self, hook: str, now_ms: int) -> None:
        self._set(hook, now_ms, 0, "")

    def merge(self, pause: HookPause) -> None:
        if pause.at_ms > self._at_ms(pause.hook):
            self._pauses[pause.hook] = pause

    def _set(self, hook: str, now_ms: int, until_ms: int | None, reason: str) -> None:
        self.merge(HookPause(hook, max(now_ms, self._at_ms(hook) + 1), until_ms, reason))

    def _at_ms(self, hook: str) -> int:
        return self._pauses[hook].at_ms if hook in self._pauses else 0
