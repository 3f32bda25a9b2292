//! Release numbers for the `version` member of a header. Each is an ordinal in Java's `MQVersion`.

/// The release that Trireme reports: 5.3.3.
///
/// Java clients reject SQL filters if a broker reports less than 232, and request the old route JSON from a
/// name server below 401. Above 475 a server may send `GO_AWAY`, which Trireme never does.
pub const VERSION: i32 = 479;

/// 3.0.11: the first release whose broker registration is JSON (or compressed) rather than a bare topic
/// table.
pub const V3_0_11: i32 = 37;
/// 3.1.8-SNAPSHOT: the oldest consumer that can report its running info.
pub const V3_1_8_SNAPSHOT: i32 = 62;
/// 3.4.9: the first release in which a client's `maxReconsumeTimes` overrides its group's.
pub const V3_4_9: i32 = 121;
/// 4.9.3: the last release whose clients add a field to a request after signing it.
pub const V4_9_3: i32 = 399;
/// 4.9.4: the first release whose clients request strictly quoted route JSON.
pub const V4_9_4: i32 = 401;
/// 5.0.0: the first release whose compressed registration ends with a section on static topics.
pub const V5_0_0: i32 = 413;

/// Returns Java's name for `version`, such as `V5_3_3` for [`VERSION`], or `None` if the release is not
/// listed here.
pub fn name(version: i32) -> Option<&'static str> {
    NAMES.iter().find(|(ordinal, _)| *ordinal == version).map(|(_, name)| *name)
}

/// The releases that matter to us, oldest first.
const NAMES: [(i32, &str); 22] = [
    (V3_0_11, "V3_0_11"),
    (V3_1_8_SNAPSHOT, "V3_1_8_SNAPSHOT"),
    (V3_4_9, "V3_4_9"),
    (232, "V4_1_0_SNAPSHOT"),
    (317, "V4_5_2"),
    (333, "V4_6_0"),
    (355, "V4_7_1"),
    (373, "V4_8_0"),
    (393, "V4_9_0"),
    (V4_9_3, "V4_9_3"),
    (V4_9_4, "V4_9_4"),
    (403, "V4_9_5"),
    (405, "V4_9_6"),
    (407, "V4_9_7"),
    (409, "V4_9_8"),
    (V5_0_0, "V5_0_0"),
    (441, "V5_1_4"),
    (453, "V5_2_0"),
    (473, "V5_3_0"),
    (475, "V5_3_1"),
    (477, "V5_3_2"),
    (VERSION, "V5_3_3"),
];
