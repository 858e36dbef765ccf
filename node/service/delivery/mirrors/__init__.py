"""Push mirrors: hooks whose delivery is a ``git push`` to another host.

``node/service/delivery/sender.py`` schedules them like webhooks. ``delivery.py`` makes one update,
of which ``history.py`` and ``plan.py`` decide the refs, and ``writer.py`` sends them.
``failures.py`` decides when a failed ref is tried again, and ``problems.py`` describes it.
"""
