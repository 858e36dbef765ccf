# Three nodes and RabbitMQ, for Compose v2 and docker-compose 1.29. Described in docs/run/deploy.md.
#
# First, once:  gitquorum init --compose     (writes .env and .gitquorum-compose/, and never overwrites them)
# Published are the nodes and the pages for people, on 127.0.0.1 only; everything else stays on the project's network.
# Profiles: broker-cluster; observability, traces and elk (docs/run/monitoring.md).

x-logging: &logging
  driver: json-file
  options: &log-files
    max-size: 10m
    max-file: "3"

x-environment: &environment
  GITQUORUM_METRICS_HOST: 0.0.0.0
  GITQUORUM_METRICS_PORT: "3101"
  GITQUORUM_SSH_PORT: "3021"
  # A node records its cluster in /state, on the host, so that it founds no second one if its volume is missing.
  XDG_STATE_HOME: /state
  # From .env, if it is there.
  GITQUORUM_OTLP_URL:

x-node: &node
  image: ${GITQUORUM_IMAGE:-gitquorum:latest}
  # The user that may read the keys; group 0 may write to /data, whoever the user is.
  user: "${GITQUORUM_UID:?run: gitquorum init --compose}:0"
  # Nodes do not wait for RabbitMQ: their messages go over HTTP until it serves.
  restart: unless-stopped
  # Longer than a node takes to let requests under way finish (10 s) and to close its journal.
  stop_grace_period: 30s
  read_only: true
  tmpfs:
    - /tmp
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true
  logging:
    driver: json-file
    options:
      <<: *log-files
      # Filebeat knows the nodes' lines by it.
      tag: "gitquorum:{{.Name}}"

x-rabbitmq: &rabbitmq
  image: ${RABBITMQ_IMAGE:-rabbitmq:4-management}
  entrypoint:
    - /bin/sh
    - -euc
    - |
      # The cluster's secret must belong to the image's own user, whichever number that has.
      install -o rabbitmq -g rabbitmq -m 400 /run/gitquorum/erlang.cookie /var/lib/rabbitmq/.erlang.cookie
      # Erlang reserves memory for every file that it may open, and an engine may allow a billion.
      [ "$$(ulimit -n)" -le 65536 ] 2>/dev/null || ulimit -n 65536
      if grep -q ^cluster_formation /etc/rabbitmq/conf.d/90-gitquorum.conf; then
        # Join the quorum queues that were made without this broker. Two brokers that try at once may both fail.
        (
          export HOME=/var/lib/rabbitmq PATH="$$PATH:/usr/lib/rabbitmq/bin"
          for pause in 5 5 5 5 10 10 20 20 40 60; do
            sleep $$pause
            rabbitmqctl --quiet await_startup --timeout 60 >/dev/null 2>&1 || continue
            rabbitmq-queues grow "rabbit@$$(hostname)" all --vhost-pattern '^gitquorum$$' --quiet || true
          done
        ) &
        # Brokers of 3.10 that start together may crash each other. So wait for the first, but only for 20 s,
        # because after a crash of all it may be waiting for this one.
        tries=10
        while [ "$$(hostname)" != rabbitmq ] && [ "$$tries" -gt 0 ] && ! timeout 2 bash -c 'exec 3<>/dev/tcp/rabbitmq/5672'; do
          sleep 2; tries=$$((tries - 1))
        done 2>/dev/null
      fi
      if command -v docker-entrypoint.sh >/dev/null; then exec docker-entrypoint.sh rabbitmq-server; fi
      # Debian's package has no entry point. Run the server as its user, where it receives SIGTERM.
      export HOME=/var/lib/rabbitmq
      exec setpriv --reuid rabbitmq --regid rabbitmq --init-groups /usr/lib/rabbitmq/bin/rabbitmq-server
  init: true
  restart: unless-stopped
  stop_grace_period: 30s
  # From root to the user rabbitmq is a step down, which needs none.
  security_opt:
    - no-new-privileges:true
  # RabbitMQ listens once its definitions are loaded. rabbitmq-diagnostics would start an Erlang machine for every look.
  healthcheck:
    test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/5672"]
    interval: 5s
    timeout: 3s
    start_period: 180s
    retries: 6
  logging: *logging

x-rabbitmq-files:
  - &definitions
    type: bind
    source: "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/broker/definitions.json"
    target: /etc/rabbitmq/gitquorum.json
    read_only: true
  - &configuration
    type: bind
    source: "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/broker/rabbitmq.conf"
    target: /etc/rabbitmq/conf.d/90-gitquorum.conf
    read_only: true
  - &cookie
    type: bind
    source: "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/broker/erlang.cookie"
    target: /run/gitquorum/erlang.cookie
    read_only: true

x-watcher: &watcher
  restart: unless-stopped
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true
  logging: *logging

services:
  # It alone builds the image: three builds of one name at a time can stand in each other's way. The others come after it, because
  # docker-compose 1.29 makes sure of each service's image in that order.
  node-1:
    <<: *node
    build:
      context: .
      args:
        BASE_IMAGE: ${BASE_IMAGE:-python:3.15-slim}
    hostname: node-1
    environment:
      <<: *environment
      GITQUORUM_PUBLIC_URL: http://127.0.0.1:${GITQUORUM_PORT_1:-3001}
      GITQUORUM_PUBLIC_SSH: ssh://git@127.0.0.1:${GITQUORUM_SSH_1:-3021}
    ports:
      - "127.0.0.1:${GITQUORUM_PORT_1:-3001}:3001"
      - "127.0.0.1:${GITQUORUM_SSH_1:-3021}:3021"
    volumes:
      - node-1:/data
      - "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/node-1/state:/state"
      - type: bind
        source: "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/node-1"
        target: /etc/gitquorum
        read_only: true

  node-2:
    <<: *node
    depends_on: &after-the-build
      node-1:
        condition: service_started
    hostname: node-2
    environment:
      <<: *environment
      GITQUORUM_PUBLIC_URL: http://127.0.0.1:${GITQUORUM_PORT_2:-3002}
      GITQUORUM_PUBLIC_SSH: ssh://git@127.0.0.1:${GITQUORUM_SSH_2:-3022}
    ports:
      - "127.0.0.1:${GITQUORUM_PORT_2:-3002}:3001"
      - "127.0.0.1:${GITQUORUM_SSH_2:-3022}:3021"
    volumes:
      - node-2:/data
      - "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/node-2/state:/state"
      - type: bind
        source: "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/node-2"
        target: /etc/gitquorum
        read_only: true

  node-3:
    <<: *node
    depends_on: *after-the-build
    hostname: node-3
    environment:
      <<: *environment
      GITQUORUM_PUBLIC_URL: http://127.0.0.1:${GITQUORUM_PORT_3:-3003}
      GITQUORUM_PUBLIC_SSH: ssh://git@127.0.0.1:${GITQUORUM_SSH_3:-3023}
    ports:
      - "127.0.0.1:${GITQUORUM_PORT_3:-3003}:3001"
      - "127.0.0.1:${GITQUORUM_SSH_3:-3023}:3021"
    volumes:
      - node-3:/data
      - "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/node-3/state:/state"
      - type: bind
        source: "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/node-3"
        target: /etc/gitquorum
        read_only: true

  rabbitmq:
    <<: *rabbitmq
    hostname: rabbitmq
    ports:
      - "127.0.0.1:${GITQUORUM_MANAGEMENT_PORT:-15672}:15672"
    volumes:
      - rabbitmq:/var/lib/rabbitmq
      - *definitions
      - *configuration
      - *cookie

  rabbitmq-2:
    <<: *rabbitmq
    profiles: [broker-cluster]
    hostname: rabbitmq-2
    volumes:
      - rabbitmq-2:/var/lib/rabbitmq
      - *definitions
      - *configuration
      - *cookie

  rabbitmq-3:
    <<: *rabbitmq
    profiles: [broker-cluster]
    hostname: rabbitmq-3
    volumes:
      - rabbitmq-3:/var/lib/rabbitmq
      - *definitions
      - *configuration
      - *cookie

  # ------------------------------------------------------------ first:  gitquorum init --compose --observability

  prometheus:
    <<: *watcher
    profiles: [observability]
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    command:
      - --config.file=/etc/gitquorum/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=30d
      - --storage.tsdb.retention.size=2GB
      - --web.external-url=http://127.0.0.1:${GITQUORUM_PROMETHEUS_PORT:-9090}
    mem_limit: 512m
    ports:
      - "127.0.0.1:${GITQUORUM_PROMETHEUS_PORT:-9090}:9090"
    volumes:
      - prometheus:/prometheus
      - type: bind
        source: "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/observability/prometheus"
        target: /etc/gitquorum
        read_only: true

  alertmanager:
    <<: *watcher
    profiles: [observability]
    image: ${ALERTMANAGER_IMAGE:-prom/alertmanager:v0.28.1}
    command:
      - --config.file=/etc/gitquorum/alertmanager.yml
      - --storage.path=/alertmanager
      - --cluster.listen-address=
      - --web.external-url=http://127.0.0.1:${GITQUORUM_ALERTMANAGER_PORT:-9093}
    mem_limit: 128m
    ports:
      - "127.0.0.1:${GITQUORUM_ALERTMANAGER_PORT:-9093}:9093"
    volumes:
      - alertmanager:/alertmanager
      - type: bind
        source: "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/observability/alertmanager"
        target: /etc/gitquorum
        read_only: true

  grafana:
    <<: *watcher
    profiles: [observability]
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.2.0}
    environment:
      # Looking needs no login, as with Prometheus itself. Changing needs the user admin.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_SECURITY_ADMIN_PASSWORD__FILE: /etc/gitquorum/admin-password
      GF_PATHS_PROVISIONING: /etc/gitquorum/provisioning
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/gitquorum/dashboards/gitquorum.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
    mem_limit: 512m
    ports:
      - "127.0.0.1:${GITQUORUM_GRAFANA_PORT:-3000}:3000"
    volumes:
      - grafana:/var/lib/grafana
      - type: bind
        source: "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/observability/grafana"
        target: /etc/gitquorum
        read_only: true

  # It keeps the latest traces in memory, and loses them when it restarts.
  jaeger:
    <<: *watcher
    profiles: [traces]
    image: ${JAEGER_IMAGE:-jaegertracing/jaeger:2.12.0}
    command: ["--set=extensions.jaeger_storage.backends.some_storage.memory.max_traces=20000"]
    environment:
      JAEGER_LISTEN_HOST: 0.0.0.0
    mem_limit: 512m
    ports:
      - "127.0.0.1:${GITQUORUM_JAEGER_PORT:-16686}:16686"

  elasticsearch:
    <<: *watcher
    profiles: [elk]
    image: docker.elastic.co/elasticsearch/elasticsearch:${ELASTIC_VERSION:-8.19.18}
    environment:
      discovery.type: single-node
      xpack.security.enabled: "false"
    mem_limit: 2g
    volumes:
      - elasticsearch:/usr/share/elasticsearch/data

  kibana:
    <<: *watcher
    profiles: [elk]
    image: docker.elastic.co/kibana/kibana:${ELASTIC_VERSION:-8.19.18}
    environment:
      ELASTICSEARCH_HOSTS: http://elasticsearch:9200
    mem_limit: 2g
    ports:
      - "127.0.0.1:${GITQUORUM_KIBANA_PORT:-5601}:5601"

  # Only root may read the engine's logs. The configuration belongs to who ran init, hence strict.perms.
  filebeat:
    <<: *watcher
    profiles: [elk]
    image: docker.elastic.co/beats/filebeat:${ELASTIC_VERSION:-8.19.18}
    command: ["filebeat", "-e", "--strict.perms=false", "-c", "/etc/gitquorum/filebeat.yml"]
    user: "0:0"
    mem_limit: 256m
    volumes:
      - filebeat:/usr/share/filebeat/data
      - type: bind
        source: ${DOCKER_CONTAINERS:-/var/lib/docker/containers}
        target: /var/lib/docker/containers
        read_only: true
      - type: bind
        source: "${GITQUORUM_SECRETS:?run: gitquorum init --compose}/observability/filebeat"
        target: /etc/gitquorum
        read_only: true

volumes:
  prometheus:
  alertmanager:
  grafana:
  elasticsearch:
  filebeat:
  rabbitmq:
  rabbitmq-2:
  rabbitmq-3:
  node-1:
  node-2:
  node-3:
