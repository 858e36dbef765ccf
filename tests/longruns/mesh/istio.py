"""Builds Envoy's listeners and clusters with the defaults of Istio 1.30.3.

The values come from these files of Istio, in ``pilot/pkg/networking/core`` unless a path is given:

    route/retry/retry.go       the retries of outbound requests
    route/route.go             the retries of inbound requests, and no time limit for a request
    listener_builder.go        no idle limit for a request, normalized paths, and ``100 Continue``
    cluster_traffic_policy.go  no circuit breakers, and HTTP/1.1 unless the mesh upgrades it
    pkg/config/mesh/mesh.go    the time limits for connecting and draining
    pkg/envoy                  how a proxy is drained

Istio sets no idle limit for these connections, so Envoy's own hour applies.
"""

OUTBOUND_RETRIES = {
    "retry_on": "connect-failure,refused-stream,unavailable,cancelled,retriable-status-codes",
    "num_retries": 2,
    "host_selection_retry_max_attempts": 5,
    "retry_host_predicate": [
        {
            "name": "previous_hosts",
            "typed_config": {
                "@type": "type.googleapis.com/"
                "envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate"
            },
        }
    ],
}
INBOUND_RETRIES = {"retry_on": "reset-before-request", "num_retries": 2}
CONNECT_TIMEOUT = "10s"
DRAIN_OPTIONS = ("--drain-time-s", "45", "--drain-strategy", "immediate")
DRAIN_PATH = "/drain_listeners?inboundonly&graceful"
_LIMITS = ("max_retries", "max_requests", "max_connections", "max_pending_requests")


def route(cluster, retries, headers=()):
    """``headers`` are the names and values that a request must have to take this route."""
    wanted = [{"name": name, "string_match": {"exact": value}} for name, value in headers]
    return {
        "match": {"prefix": "/", "headers": wanted},
        "route": {"cluster": cluster, "timeout": "0s", "retry_policy": retries},
    }


def http_filter(name, routes, *, gateway=False):
    router = _extension("filters.http.router.v3.Router")
    return _extension(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix=name,
        server_name="istio-envoy",
        proxy_100_continue=True,
        stream_idle_timeout="0s",
        normalize_path=True,
        path_with_escaped_slashes_action="KEEP_UNCHANGED",
        use_remote_address=gateway,
        forward_client_cert_details="SANITIZE_SET" if gateway else "APPEND_FORWARD",
        route_config={"virtual_hosts": [{"name": name, "domains": ["*"], "routes": routes}]},
        http_filters=[router],
    )


def tcp_filter(cluster):
    return _extension("filters.network.tcp_proxy.v3.TcpProxy", stat_prefix=cluster, cluster=cluster)


def listener(at, network_filter, identity=None):
    """With an ``identity``, it is an inbound listener that requires mutual TLS."""
    chain = {"filters": [network_filter]}
    if identity:
        chain["transport_socket"] = _tls("Downstream", identity, require_client_certificate=True)
    return {
        "name": "{}_{}".format(*at),
        "address": address(at),
        "traffic_direction": "INBOUND" if identity else "OUTBOUND",
        "filter_chains": [chain],
    }


def cluster(name, to, identity=None, *, http2=False):
    """``to`` is an address, or the path of a file that lists the endpoints."""
    made = {
        "name": name,
        "connect_timeout": CONNECT_TIMEOUT,
        "circuit_breakers": {"thresholds": [dict.fromkeys(_LIMITS, 2**32 - 1)]},
    }
    if isinstance(to, tuple):
        made["load_assignment"] = endpoints(name, [to])
    else:
        made["type"] = "EDS"
        made["eds_cluster_config"] = {"eds_config": {"path_config_source": {"path": str(to)}}}
        made["lb_policy"] = "LEAST_REQUEST"
    if identity:
        made["transport_socket"] = _tls("Upstream", identity)
    if http2:
        kind = "upstreams.http.v3.HttpProtocolOptions"
        options = _extension(kind, explicit_http_config={"http2_protocol_options": {}})
        made["typed_extension_protocol_options"] = {options["name"]: options["typed_config"]}
    return made


def endpoints(name, addresses):
    hosts = [{"endpoint": {"address": address(each)}} for each in addresses]
    return {"cluster_name": name, "endpoints": [{"lb_endpoints": hosts}]}


def address(at):
    host, port = at
    return {"socket_address": {"address": host, "port_value": port}}


def _tls(side, identity, **more):
    """All proxies have one self-signed certificate, as the pods have one service account."""
    certificate, key = ({"filename": str(path)} for path in identity)
    context = {
        "tls_certificates": [{"certificate_chain": certificate, "private_key": key}],
        "validation_context": {"trusted_ca": certificate},
    }
    kind = f"transport_sockets.tls.v3.{side}TlsContext"
    return _extension(kind, common_tls_context=context, **more)


def _extension(kind, **fields):
    name = f"envoy.extensions.{kind}"
    return {"name": name, "typed_config": {"@type": f"type.googleapis.com/{name}", **fields}}
