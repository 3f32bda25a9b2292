//! The colors and names of a node's conditions.

use maud::Markup;
use web::health::Condition;

use super::Lang;
use super::widgets::{Tone, badge};

/// The color of a condition.
pub fn tone(state: Condition) -> Tone {
    match state {
        Condition::Leader => Tone::Good,
        Condition::Follower | Condition::Learner => Tone::Plain,
        Condition::Draining
        | Condition::Leaving
        | Condition::PartialCopy
        | Condition::Unlinked
        | Condition::NotAdded
        | Condition::Removed
        | Condition::CatchingUp
        | Condition::Fenced
        | Condition::Leaderless
        | Condition::Unknown => Tone::Warning,
        Condition::DiskFull
        | Condition::CutOff
        | Condition::Halted
        | Condition::Down
        | Condition::Unresponsive => Tone::Bad,
    }
}

/// A condition as a label.
pub fn state_badge(lang: Lang, state: Condition) -> Markup {
    let label = match state {
        Condition::Leader => lang.pick("leader", "主节点"),
        Condition::Follower => lang.pick("follower", "从节点"),
        Condition::Draining => lang.pick("draining", "排空中"),
        Condition::Leaving => lang.pick("leaving", "退出中"),
        Condition::Learner => lang.pick("learner", "学习者"),
        Condition::NotAdded => lang.pick("not a member", "非成员"),
        Condition::Removed => lang.pick("removed", "已移除"),
        Condition::Unlinked => lang.pick("link down", "链路中断"),
        Condition::PartialCopy => lang.pick("partial copy", "副本不完整"),
        Condition::DiskFull => lang.pick("disk full", "磁盘已满"),
        Condition::Leaderless => lang.pick("no leader", "无主节点"),
        Condition::CutOff => lang.pick("cut off", "已失联"),
        Condition::CatchingUp => lang.pick("catching up", "追赶中"),
        Condition::Fenced => lang.pick("fenced", "已隔离"),
        Condition::Halted => lang.pick("halted", "已停止"),
        Condition::Down => lang.pick("down", "已宕机"),
        Condition::Unresponsive => lang.pick("not responding", "无响应"),
        Condition::Unknown => lang.pick("unknown", "状态未知"),
    };
    badge(tone(state), label)
}
