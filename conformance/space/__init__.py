"""Disk space, as stock clients see it."""
