"""Stand-ins for a container engine and its network, shared by the deployment tests."""
