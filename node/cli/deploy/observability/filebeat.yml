# Sends the logs of the nodes' containers to Elasticsearch. Made by gitquorum init --compose --observability; yours to edit.
# A node's own fields are below "gitquorum.", where they cannot collide with those of ECS.
filebeat.inputs:
  - type: filestream
    id: gitquorum
    paths: ["/var/lib/docker/containers/*/*-json.log*"]
    parsers:
      - ndjson: {target: docker}

processors:
  # compose.yaml gives the nodes' lines this tag. So Filebeat does not need Docker's socket.
  - drop_event:
      when.not.regexp: {docker.attrs.tag: "^gitquorum:"}
  - dissect: {field: docker.attrs.tag, tokenizer: "gitquorum:%{name}", target_prefix: container}
  - copy_fields:
      fields: [{from: docker.log, to: message}]
  # A line that is not JSON stays in "message".
  - decode_json_fields: {fields: [message], target: gitquorum}
  - copy_fields:
      fields:
        - {from: gitquorum.event, to: event.action}
        - {from: gitquorum.level, to: log.level}
        - {from: gitquorum.error, to: error.message}
        - {from: gitquorum.exception, to: error.stack_trace}
      ignore_missing: true
      fail_on_error: false
  - timestamp:
      field: gitquorum.timestamp
      layouts: ["2006-01-02T15:04:05.999999Z07:00"]
      ignore_missing: true
      ignore_failure: true
  - drop_fields: {fields: [docker]}

output.elasticsearch:
  hosts: ["http://elasticsearch:9200"]
setup.template.settings:
  index.number_of_replicas: 0
setup.ilm.policy_file: /etc/gitquorum/retention.json
