"""A cluster in a service mesh, with Envoy configured as Istio would configure it."""
