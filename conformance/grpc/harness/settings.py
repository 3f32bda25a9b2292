"""The broker settings that the cases run with."""

from servers.cluster import SUPER_USER

# The broker's default for how long it leases a message to a push consumer at a time.
PUSH_LEASE_S = 60
# Shortens `renewal`, and the wait for a message whose delivery was lost with a killed node.
QUICK_PUSH_LEASE_S = 10


def broker_settings(push_lease_s: int = PUSH_LEASE_S) -> list[str]:
    """The properties of every node."""
    return [
        SUPER_USER,
        f"defaultInvisibleTimeMills={push_lease_s * 1000}",
        # Check back early and for as long as a case may take.
        "transactionTimeOut=1000",
        "transactionCheckInterval=1000",
        "transactionCheckMax=1000",
    ]
