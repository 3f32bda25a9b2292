"""The failover drill: stock clients under load while nodes and the proxy fail."""
