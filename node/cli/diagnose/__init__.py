"""Examines a cluster and its data: ``doctor``, the audit, the drill and ``verify``."""
