"""The runner of the gRPC conformance tests."""
