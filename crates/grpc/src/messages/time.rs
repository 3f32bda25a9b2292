//! Protobuf's well-known types for time. The broker counts in milliseconds.

const NANOS_PER_MS: i32 = 1_000_000;

/// A span of time.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Duration {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

/// A time, counted from the Unix epoch.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Timestamp {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

impl Duration {
    pub fn from_ms(ms: i64) -> Self {
        Self { seconds: ms / 1_000, nanos: (ms % 1_000) as i32 * NANOS_PER_MS }
    }

    /// Saturates at the limits of `i64`.
    pub fn as_ms(self) -> i64 {
        to_ms(self.seconds, self.nanos)
    }
}

impl Timestamp {
    pub fn from_ms(ms: i64) -> Self {
        Self { seconds: ms.div_euclid(1_000), nanos: ms.rem_euclid(1_000) as i32 * NANOS_PER_MS }
    }

    /// Saturates at the limits of `i64`.
    pub fn as_ms(self) -> i64 {
        to_ms(self.seconds, self.nanos)
    }
}

fn to_ms(seconds: i64, nanos: i32) -> i64 {
    seconds.saturating_mul(1_000).saturating_add(i64::from(nanos / NANOS_PER_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn milliseconds_round_trip_and_saturate() {
        for ms in [0, 1, 999, 1_001, -1, -1_500, 1_700_000_000_123] {
            assert_eq!((Duration::from_ms(ms).as_ms(), Timestamp::from_ms(ms).as_ms()), (ms, ms));
        }
        assert_eq!(Timestamp::from_ms(-1), Timestamp { seconds: -1, nanos: 999_000_000 });
        assert_eq!(Duration { seconds: i64::MAX, nanos: i32::MAX }.as_ms(), i64::MAX);
        assert_eq!(Timestamp { seconds: i64::MIN, nanos: i32::MIN }.as_ms(), i64::MIN);
    }
}
