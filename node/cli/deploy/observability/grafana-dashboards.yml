apiVersion: 1
providers:
  - name: gitquorum
    type: file
    options:
      path: /etc/gitquorum/dashboards
