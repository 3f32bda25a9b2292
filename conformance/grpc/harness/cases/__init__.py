"""The cases, one module per subject."""

from . import access, addresses, consuming, crossing, failover, protocol, sending

# The cases that wait longest come first.
CASES = [*consuming.CASES, *sending.CASES, *crossing.CASES, *addresses.CASES, *access.CASES, *failover.CASES, *protocol.CASES]
