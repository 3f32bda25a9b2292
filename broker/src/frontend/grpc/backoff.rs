//! The delays between a client's attempts, in a form that its SDK understands.

use grpc::messages::{Backoff, CustomizedBackoff, Duration, ExponentialBackoff};
use serde_json::Value;

/// The values of RocketMQ's proxy.
const SEND_DELAYS: Exponential = Exponential { initial_ms: 10, max_ms: 1_000, multiplier: 2.0 };
/// The defaults of RocketMQ's two retry policies.
const RETRY_DELAYS_S: [i64; 18] =
    [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1_200, 1_800, 3_600, 7_200];
const RETRY_DELAYS: Exponential = Exponential { initial_ms: 5_000, max_ms: 7_200_000, multiplier: 2.0 };
/// The length of the list that stands in for an exponential backoff.
const LISTED_DELAYS: i32 = 32;

/// What an SDK does with a backoff. One that gets a kind it does not implement ignores the number of attempts too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    Both,
    ListOnly,
    ExponentialOnly,
    /// Like `ExponentialOnly`, but it takes the seconds of a duration for milliseconds.
    ExponentialInMs,
}

#[derive(Clone, Copy)]
struct Exponential {
    initial_ms: i64,
    max_ms: i64,
    multiplier: f64,
}

impl Exponential {
    fn encode(self, dialect: Dialect) -> Backoff {
        let duration = |ms| match dialect {
            Dialect::ExponentialInMs => Some(Duration { seconds: ms, nanos: 0 }),
            _ => Some(Duration::from_ms(ms)),
        };
        let (initial, max) = (duration(self.initial_ms), duration(self.max_ms));
        Backoff::Exponential(ExponentialBackoff { initial, max, multiplier: self.multiplier as f32 })
    }

    fn delays_ms(self) -> Vec<i64> {
        let delay_ms =
            |retry| ((self.initial_ms as f64 * self.multiplier.powi(retry)) as i64).min(self.max_ms);
        (0..LISTED_DELAYS).map(delay_ms).collect()
    }
}

/// The delays between a producer's attempts. Every SDK requires an exponential backoff here.
pub fn for_sends(dialect: Dialect) -> Backoff {
    SEND_DELAYS.encode(dialect)
}

/// The delays before a push consumer's retries, from its group's `groupRetryPolicy`. Anything that is missing or
/// unusable has RocketMQ's default.
pub fn for_retries(policy: &str, dialect: Dialect) -> Backoff {
    let policy: Value = serde_json::from_str(policy).unwrap_or_default();
    let delay_ms = |value: &Value| value.as_i64().filter(|ms| (0..=i64::from(i32::MAX)).contains(ms));
    if policy["type"] == "EXPONENTIAL" {
        let policy = &policy["exponentialRetryPolicy"];
        let delays = Exponential {
            initial_ms: delay_ms(&policy["initial"]).unwrap_or(RETRY_DELAYS.initial_ms),
            max_ms: delay_ms(&policy["max"]).unwrap_or(RETRY_DELAYS.max_ms),
            multiplier: policy["multiplier"]
                .as_f64()
                .filter(|factor| *factor >= 1.0)
                .unwrap_or(RETRY_DELAYS.multiplier),
        };
        return if dialect == Dialect::ListOnly { list(delays.delays_ms()) } else { delays.encode(dialect) };
    }
    let next = policy["customizedRetryPolicy"]["next"].as_array().filter(|next| !next.is_empty());
    let next: Option<Vec<_>> = next.and_then(|next| next.iter().map(delay_ms).collect());
    let next = next.unwrap_or_else(|| RETRY_DELAYS_S.map(|seconds| seconds * 1_000).to_vec());
    match (dialect, next.first(), next.iter().max()) {
        (Dialect::ExponentialOnly | Dialect::ExponentialInMs, Some(&initial_ms), Some(&max_ms)) => {
            Exponential { initial_ms, max_ms, ..RETRY_DELAYS }.encode(dialect)
        }
        _ => list(next),
    }
}

fn list(delays_ms: Vec<i64>) -> Backoff {
    Backoff::Customized(CustomizedBackoff { next: delays_ms.into_iter().map(Duration::from_ms).collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: &str = r#"{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[100,2500]}}"#;
    const GROWING: &str =
        r#"{"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":10,"max":50,"multiplier":3}}"#;

    fn exponential(initial_ms: i64, max_ms: i64, multiplier: f64) -> Backoff {
        Exponential { initial_ms, max_ms, multiplier }.encode(Dialect::Both)
    }

    #[test]
    fn unusable_policies_fall_back_to_the_defaults() {
        let default = list(RETRY_DELAYS_S.map(|seconds| seconds * 1_000).to_vec());
        for (policy, expected) in [
            (LISTED, list(vec![100, 2_500])),
            (GROWING, exponential(10, 50, 3.0)),
            (r#"{"type":"EXPONENTIAL"}"#, exponential(5_000, 7_200_000, 2.0)),
            (r#"{"customizedRetryPolicy":{"next":[]}}"#, default.clone()),
            (r#"{"customizedRetryPolicy":{"next":[100,-1]}}"#, default.clone()),
            ("[", default),
        ] {
            assert_eq!(for_retries(policy, Dialect::Both), expected, "{policy}");
        }
    }

    #[test]
    fn each_sdk_gets_a_kind_that_it_implements() {
        let mut delays_ms = vec![10, 30];
        delays_ms.resize(32, 50);
        assert_eq!(for_retries(GROWING, Dialect::ListOnly), list(delays_ms));
        assert_eq!(for_retries(LISTED, Dialect::ExponentialOnly), exponential(100, 2_500, 2.0));
        assert_eq!(for_retries(LISTED, Dialect::ExponentialInMs), exponential(100_000, 2_500_000, 2.0));
    }
}
