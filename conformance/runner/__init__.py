"""What connects the `run` commands to pytest: pinned tools, shared fixtures, cleanup and the closing line."""
