"""The cases, one module per subject."""

from . import access, addresses, consuming, crossing, failover, protocol, sending

CASES = [*sending.CASES, *consuming.CASES, *crossing.CASES, *addresses.CASES, *access.CASES, *failover.CASES, *protocol.CASES]
