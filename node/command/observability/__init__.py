"""Files for the programs that watch a cluster: Prometheus, Alertmanager, Grafana and Filebeat."""
