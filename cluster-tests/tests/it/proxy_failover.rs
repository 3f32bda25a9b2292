//! Failovers behind `trireme proxy`: a client keeps its connection, and its sends are stored once and in order.
