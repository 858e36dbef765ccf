"""Checks of the Helm chart.

``pods.py`` starts four kubelets in network namespaces, and needs cgroup v1. One scenario upgrades
the latest release, and one schedules backups to SeaweedFS. A third restarts, drains, grows and
shrinks the cluster, and loses a volume. Only that loss may fail a push.
"""
