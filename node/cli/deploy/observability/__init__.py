"""Generates the files for a cluster's monitoring programs: Prometheus, Alertmanager, Grafana and
Filebeat."""
