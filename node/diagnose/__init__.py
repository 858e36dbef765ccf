"""Examines a cluster: the checks of ``doctor``, the audit and the drill."""
