# Made by gitquorum init --observability. Yours to edit; see: gitquorum manual run/monitoring
route:
  receiver: people
  group_by: [cluster, alertname]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 4h
  routes:
    - matchers: ['alertname = "Watchdog"']
      receiver: watchdog
      group_interval: 1m
      repeat_interval: 50s  # below group_interval; else only every second minute

# These follow from a lost quorum. NodeDown and DiskRefuses are still sent: they name the cause.
inhibit_rules:
  - source_matchers: ['alertname = "NoWriteQuorum"']
    target_matchers: ['alertname =~ "Failing|NodeCutOff|Behind|InDoubt|Slow"']
    equal: [cluster]

receivers:
  # To use a service that notifies you when this alert stops arriving, add:  webhook_configs: [{url: "https://…"}]
  - name: watchdog
  - name: people
