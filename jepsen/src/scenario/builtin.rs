//! The scenarios that ship with the program.

/// One of them.
pub struct BuiltinScenario {
    /// What it attacks, for a list.
    pub category: &'static str,
    /// Its name, as `trireme chaos run` takes it.
    pub name: &'static str,
    /// Its text.
    pub text: &'static str,
}

macro_rules! shipped {
    ($($group:literal: $($name:literal),*;)*) => {
        &[$($(BuiltinScenario {
            category: $group,
            name: $name,
            text: include_str!(concat!("../../scenarios/", $name, ".toml")),
        }),*),*]
    };
}

/// All of them.
pub const BUILTIN_SCENARIOS: &[BuiltinScenario] = shipped![
    "processes": "attach-kill-leader", "kill-leader-every-15s", "kill-follower", "kill-majority", "kill-all-together",
        "rolling-restart-under-load", "pause-leader", "cpu-starved-leader", "transfer-leader-storm", "follower-clients",
        "offsets-kill-leader", "delay-kill-leader", "txn-kill-leader", "pop-kill-leader", "ordered-kill-leader",
        "kill-namesrv";
    "network": "partition-leader", "partition-follower", "one-way-in", "one-way-out", "bridge", "ring", "flapping-link",
        "swizzle", "slow-link";
    "disks": "wipe-one", "wipe-under-enforce", "disk-rollback", "corrupt-log", "enospc", "enospc-leader",
        "full-disks-delayed", "power-cut-all", "slow-read";
    "time and surroundings": "clock-jump", "stuck-log";
    "through the proxy": "proxy-kill-leader", "proxy-pause-leader", "proxy-partition", "proxy-transfer-storm", "kill-proxy",
        "proxy-mixed-faults";
    "everything": "all-loads-kill-leader", "mixed-faults", "mixed-faults-30min";
];

/// The beginning of one's own, with everything in it explained.
pub const TEMPLATE: &str = include_str!("../../scenarios/my-scenario.toml");
