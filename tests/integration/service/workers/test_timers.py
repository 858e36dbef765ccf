import threading

from node.service.workers.timers import Timers


def test_only_the_call_of_a_late_block_is_made():
    timers = Timers()
    calls = []
    called = threading.Event()
    with timers.after(3600, lambda: calls.append("outer")):
        with timers.after(0.2, lambda: None):
            pass
        for _ in range(2):
            with timers.after(0.01, lambda: (calls.append("late"), called.set())):
                assert called.wait(30)
            called.clear()
    assert calls == ["late", "late"]
