"""A Kubernetes cluster for the chart's tests: the real control plane, and stand-ins for the parts that run on machines."""
