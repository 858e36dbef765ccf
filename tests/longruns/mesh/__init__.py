"""A cluster in a service mesh, with Envoy configured as Istio would configure it.

The test does not cover sidecar injection, the chart's annotations and ``PeerAuthentication``,
iptables, new pod addresses, certificate rotation, a sidecar beside the broker, Istio's own filters
and ambient mode, or Linkerd's proxy.
"""
