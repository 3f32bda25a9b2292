//! Taking in a message that asks for a time of delivery: what it asks for, and what its record says. Pure.

use protocol::ResponseCode as code;
use protocol::message::properties;

use crate::request::Refusal;

/// More than delivering a record, or moving it on, adds to its properties.
pub const ADDED_BYTES: usize = 96;
const SECOND_MS: i64 = 1_000;
/// A client whose clock is further off is not asked what time it is.
const CLOCKS_APART_MAX_MS: i64 = 15 * 60 * 1_000;

/// The properties by which a message asks, and how many milliseconds one of each is. The first that is there counts.
const ASKED_BY: [(&str, Asked); 3] = [
    (properties::TIMER_DELAY_SEC, Asked::Delay(SECOND_MS)),
    (properties::TIMER_DELAY_MS, Asked::Delay(1)),
    (properties::TIMER_DELIVER_MS, Asked::Time),
];

#[derive(Clone, Copy)]
enum Asked {
    /// Later by so many times this, in milliseconds.
    Delay(i64),
    /// At a time, in milliseconds since the epoch.
    Time,
}

/// What the broker allows.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// `timerWheelEnable`
    pub is_enabled: bool,
    /// `timerMaxDelaySec`, in milliseconds.
    pub delay_ms_max: u64,
}

/// What time it is.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_field_names, reason = "units go last")]
pub struct Clocks {
    /// By the broker.
    pub broker_ms: i64,
    /// How far the broker's clock has recently jumped; 0 if it has not.
    pub jumped_ms: i64,
    /// By the client when it sent the message.
    pub client_ms: i64,
}

impl Clocks {
    /// What time it is for whoever named one. The client read its own clock a moment ago, and that it is the same clock is worth
    /// more than that it is right: a leader whose clock is ahead must not deliver early. One that makes no sense is
    /// overruled. After a jump of the broker's clock the client may agree with either reading: a jump that both made is a correction.
    fn asker_ms(self) -> i64 {
        let before_jump_ms = self.broker_ms.saturating_sub(self.jumped_ms);
        let is_near = |broker_ms| self.client_ms.abs_diff(broker_ms) <= CLOCKS_APART_MAX_MS as u64;
        if is_near(self.broker_ms) || is_near(before_jump_ms) { self.client_ms } else { before_jump_ms }
    }
}

/// How long a message wants to wait, in milliseconds; `None` if it is to be delivered at once.
///
/// # Errors
/// If it asks for what cannot be, in RocketMQ's words.
pub fn delay_ms(properties: &str, clocks: Clocks, limits: Limits) -> Result<Option<u64>, Refusal> {
    if !properties::ask_for_time(properties) {
        return Ok(None);
    }
    if !limits.is_enabled {
        let remark = "accurate timer message is not enabled, timerWheelEnable is false";
        return Err(Refusal::new(code::SYSTEM_ERROR, remark));
    }
    let asked = ASKED_BY.iter().find_map(|(name, asked)| Some((properties::get(properties, name)?, asked)));
    let delay_ms = asked.and_then(|(text, asked)| {
        let number = text.parse::<i64>().ok()?;
        match asked {
            Asked::Delay(unit_ms) => number.checked_mul(*unit_ms),
            Asked::Time => Some(number.saturating_sub(clocks.asker_ms())),
        }
    });
    if properties::get(properties, properties::TIMER_DEL_UNIQKEY).is_some() {
        let remark = "TIMER_DEL_UNIQKEY is not supported: take the message back with its recall handle";
        return Err(Refusal::new(code::MESSAGE_ILLEGAL, remark));
    }
    match delay_ms {
        Some(delay_ms) if delay_ms <= 0 => Ok(None),
        Some(delay_ms) if delay_ms as u64 <= limits.delay_ms_max => Ok(Some(delay_ms as u64)),
        _ => Err(illegal(limits.delay_ms_max)),
    }
}

fn illegal(delay_ms_max: u64) -> Refusal {
    let remark = format!(
        "timer message illegal, the delay time should not be bigger than the max delay {delay_ms_max}ms; \
         or if set del msg, the delay time should be bigger than the current time"
    );
    Refusal::new(code::MESSAGE_ILLEGAL, remark)
}

/// What the record of a message says that waits for `delay_ms` from `now_ms` of the broker's clock on.
pub fn note_times(properties: &mut String, now_ms: u64, delay_ms: u64) {
    let due_ms = now_ms.saturating_add(delay_ms);
    properties::set(properties, properties::TIMER_ENQUEUE_MS, &now_ms.to_string());
    properties::set(properties, properties::TIMER_OUT_MS, &due_ms.to_string());
}

/// A delay level counts more than a time: RocketMQ forgets the time then.
pub fn forget(properties: &mut String) {
    for (name, _) in ASKED_BY {
        properties::remove(properties, name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { is_enabled: true, delay_ms_max: 259_200_000 };
    const NOW: i64 = 1_795_247_540_000;

    #[expect(clippy::needless_pass_by_value, reason = "numbers and texts stand there as they are")]
    fn asked(name: &str, value: impl ToString) -> Result<Option<u64>, i32> {
        let properties = format!("A\u{1}b\u{2}{name}\u{1}{}\u{2}", value.to_string());
        let clocks = Clocks { broker_ms: NOW, jumped_ms: 0, client_ms: NOW };
        delay_ms(&properties, clocks, LIMITS).map_err(|refusal| refusal.code)
    }

    #[test]
    fn a_delay_or_a_time_is_taken_as_it_is_asked_for() {
        assert_eq!(asked("TIMER_DELAY_SEC", 3), Ok(Some(3_000)));
        assert_eq!(asked("TIMER_DELAY_MS", 250), Ok(Some(250)));
        assert_eq!(asked("TIMER_DELIVER_MS", NOW + 7), Ok(Some(7)));
        assert_eq!(asked("TIMER_DELAY_SEC", 259_200), Ok(Some(259_200_000)));
        for past in
            [asked("TIMER_DELIVER_MS", 1_000), asked("TIMER_DELAY_MS", 0), asked("TIMER_DELAY_SEC", -1)]
        {
            assert_eq!(past, Ok(None), "at once");
        }
        assert_eq!(asked("TIMER", 3), Ok(None));
        // Delivered before, and sent on by a consumer.
        assert_eq!(asked("TIMER_OUT_MS\u{1}5\u{2}TIMER_DELAY_MS", 9), Ok(None));
        // The first one counts.
        assert_eq!(asked("TIMER_DELAY_MS\u{1}5\u{2}TIMER_DELAY_SEC", 9), Ok(Some(9_000)));
    }

    /// RocketMQ takes a sum that overflows for "now".
    #[test]
    fn what_is_too_far_or_no_number_is_illegal_and_never_now() {
        let illegal = Err(code::MESSAGE_ILLEGAL);
        for (name, value) in [
            ("TIMER_DELAY_SEC", i64::MAX),
            ("TIMER_DELAY_SEC", i64::MAX / 1_000),
            ("TIMER_DELAY_SEC", 259_201),
            ("TIMER_DELAY_MS", i64::MAX),
            ("TIMER_DELAY_MS", 259_200_001),
            ("TIMER_DELIVER_MS", i64::MAX),
            ("TIMER_DELIVER_MS", NOW + 259_200_001),
        ] {
            assert_eq!(asked(name, value), illegal, "{name} {value}");
        }
        for text in ["abc", " 5", "5s", "9223372036854775808", "0x10"] {
            assert_eq!(asked("TIMER_DELAY_SEC", text), illegal, "{text:?}");
        }
        assert_eq!(asked("TIMER_DEL_UNIQKEY\u{1}K\u{2}TIMER_DELIVER_MS", NOW + 9), illegal, "see recall");
        let off = Limits { is_enabled: false, ..LIMITS };
        let clocks = Clocks { broker_ms: NOW, jumped_ms: 0, client_ms: NOW };
        let refused = delay_ms("TIMER_DELAY_MS\u{1}1\u{2}", clocks, off).unwrap_err();
        assert_eq!(refused.code, code::SYSTEM_ERROR);
        assert_eq!(delay_ms("", clocks, off), Ok(None));
    }

    /// The leader's clock is a minute ahead: what is wanted in ten seconds comes in ten seconds.
    #[test]
    fn a_time_is_one_of_the_clients_clock_if_that_makes_sense() {
        let wanted = |broker_ms, client_ms| {
            let properties = format!("TIMER_DELIVER_MS\u{1}{}\u{2}", NOW + 10_000);
            delay_ms(&properties, Clocks { broker_ms, jumped_ms: 0, client_ms }, LIMITS).unwrap()
        };
        assert_eq!(wanted(NOW + 60_000, NOW), Some(10_000));
        assert_eq!(wanted(NOW - 600_000, NOW), Some(10_000));
        assert_eq!(wanted(NOW, 0), Some(10_000), "a client that does not say when it sent it");
        assert_eq!(wanted(NOW, NOW + 86_400_000), Some(10_000), "its clock is a day off");
    }

    #[test]
    fn a_clock_jump_is_believed_if_the_client_made_it_too() {
        for jumped_ms in [1_200_000, -1_200_000] {
            let wanted = |at_ms: i64, client_ms| {
                let properties = format!("TIMER_DELIVER_MS\u{1}{}\u{2}", at_ms + 3_000);
                delay_ms(&properties, Clocks { broker_ms: NOW + jumped_ms, jumped_ms, client_ms }, LIMITS)
                    .unwrap()
            };
            assert_eq!(wanted(NOW + jumped_ms, NOW + jumped_ms), Some(3_000), "both were corrected");
            assert_eq!(wanted(NOW, NOW), Some(3_000), "only the broker's clock jumped");
            assert_eq!(wanted(NOW, 0), Some(3_000), "the client does not report its time");
        }
    }

    #[test]
    fn the_record_says_when_it_was_taken_in_and_when_it_is_due() {
        let mut properties = String::from("TIMER_DELAY_MS\u{1}5\u{2}");
        note_times(&mut properties, 100, 5);
        note_times(&mut properties, 200, 3);
        assert_eq!(properties::get(&properties, "TIMER_ENQUEUE_MS"), Some("200"));
        assert_eq!(properties::get(&properties, "TIMER_OUT_MS"), Some("203"));
        forget(&mut properties);
        assert!(!properties.contains("TIMER_DELAY_MS"));
    }
}
