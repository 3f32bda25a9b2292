"""The cases, one module per subject."""

from . import access, addresses, consuming, crossing, failover, lite, lite_groups, lite_protocol, protocol, sending

# The cases that wait longest come first.
CASES = [*lite.LONG_CASES, *consuming.CASES, *sending.CASES, *crossing.CASES, *addresses.CASES, *lite_protocol.CASES, *lite.CASES,
         *lite_groups.CASES, *access.CASES, *failover.CASES, *protocol.CASES]
