//! Events in words. A node describes them in English, so the Chinese is built from their kinds and fields.

use serde_json::Value;
use web::views::{ElectionCause, Event};

use crate::ui::Lang;

pub fn cause(lang: Lang, cause: ElectionCause) -> &'static str {
    match cause {
        ElectionCause::Startup => lang.pick("startup", "启动"),
        ElectionCause::Crash => lang.pick("crash", "进程退出"),
        ElectionCause::Silence => lang.pick("silence", "主节点失联"),
        ElectionCause::QuorumLost => lang.pick("lost quorum", "失去多数派"),
        ElectionCause::Drain => lang.pick("drain", "排空"),
        ElectionCause::Shutdown => lang.pick("shutdown", "正常停机"),
        ElectionCause::Operator => lang.pick("operator", "人工切换"),
        ElectionCause::Disk => lang.pick("disk", "磁盘问题"),
        ElectionCause::Damage => lang.pick("damaged log", "日志损坏"),
        ElectionCause::Stall => lang.pick("stall", "进程卡顿"),
        ElectionCause::Preferred => lang.pick("preferred leader", "首选主节点"),
        ElectionCause::Members => lang.pick("change of members", "成员变更"),
        ElectionCause::Configuration => lang.pick("configuration", "配置问题"),
        ElectionCause::Transfer => lang.pick("transfer", "主动移交"),
        ElectionCause::Unknown => lang.pick("unknown", "未知"),
    }
}

pub fn kind(lang: Lang, kind: &str) -> &str {
    let chinese = match kind {
        "boot" => "启动",
        "exit" => "退出",
        "halted" => "停止工作",
        "fatal" => "致命错误",
        "role" => "角色",
        "term" => "任期",
        "leader" => "主节点",
        "election" => "选举",
        "ready" => "就绪",
        "catch-up" => "追赶",
        "peer" => "节点通信",
        "quorum" => "多数派",
        "fence" => "隔离",
        "members" => "成员",
        "member-change" => "成员变更",
        "standing" => "成员身份",
        "failover" => "故障切换",
        "truncation" => "日志截断",
        "purge" => "日志清除",
        "retention" => "过期清理",
        "unread" => "未消费即删除",
        "quota" => "配额",
        "disk" => "磁盘",
        "repair" => "修复",
        "takeover" => "接管",
        "configuration" => "配置",
        "offsets" => "位点",
        "operator" => "运维操作",
        other => other,
    };
    lang.pick(kind, chinese)
}

pub fn chinese(event: &Event) -> String {
    if let Some(election) = event.election() {
        let cause = cause(Lang::Chinese, election.cause);
        return format!("{} 在任期 {} 当选，原因：{cause}", election.leader, election.term);
    }
    let template =
        consensus_template(event).or_else(|| other_template(event)).unwrap_or("当前版本无法解读此事件");
    // Literal text alternates with the names of fields.
    let parts = template.split(['{', '}']).enumerate();
    parts
        .map(|(index, part)| if index % 2 == 0 { part.to_owned() } else { plain(field(event, part)) })
        .collect()
}

fn field<'a>(event: &'a Event, name: &str) -> &'a Value {
    event.fields.get(name).unwrap_or(&Value::Null)
}

fn plain(value: &Value) -> String {
    match value {
        Value::Null => "（未知）".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join("、"),
        other => other.to_string(),
    }
}

fn consensus_template(event: &Event) -> Option<&'static str> {
    let (has, is) = (|name| !field(event, name).is_null(), |name| field(event, name).as_bool() == Some(true));
    Some(match event.kind.as_str() {
        "term" => "进入任期 {term}",
        "role" => match field(event, "role").as_str() {
            Some("leader") => "在任期 {term} 成为主节点",
            Some("follower") => "在任期 {term} 成为从节点",
            Some("candidate") => "在任期 {term} 成为候选者",
            Some("learner") => "在任期 {term} 成为学习者",
            _ => "在任期 {term} 改变了角色",
        },
        "leader" if has("leader") => "{leader} 是任期 {term} 的主节点",
        "leader" => "任期 {term} 暂无已知的主节点",
        "ready" if is("ready") => "已就绪，开始作为主节点提供服务",
        "ready" => "不再作为主节点提供服务",
        "catch-up" if is("caughtUp") => "已追上进度",
        "catch-up" => "进度落后，暂不为客户端提供服务",
        "peer" if is("up") => "{peer} 在 {downMs} 毫秒后恢复响应",
        "peer" => "{peer} 没有响应",
        "quorum" if is("lost") => "失去多数派：{silent} 没有响应",
        "quorum" => "多数派已恢复",
        "fence" if is("fenced") => "已隔离：可能丢失了日志，追上进度之前不能投票",
        "fence" => "隔离已解除，恢复投票",
        "members" => "当前成员：{voters}",
        "member-change" if has("change") => "成员变更正在进行",
        "member-change" => "成员变更已结束",
        "standing" if is("removed") => "已从该组移除",
        "standing" => "正在等待加入该组",
        "failover" => {
            "在任期 {term} 接管：发现故障 {detectMs} 毫秒，选举 {electMs} 毫秒，就绪 {readyMs} 毫秒"
        }
        _ => return None,
    })
}

fn other_template(event: &Event) -> Option<&'static str> {
    let (has, is) = (|name| !field(event, name).is_null(), |name| field(event, name).as_bool() == Some(true));
    Some(match event.kind.as_str() {
        "boot" => "节点已启动，进程号 {pid}",
        "exit" => "节点已退出",
        "halted" => "已停止应用日志",
        "fatal" => "节点发生致命错误",
        "truncation" => "截断了第 {from} 至 {upto} 条日志",
        "purge" => "清除了第 {purgedIndex} 条及之前的日志",
        "retention" if has("logStart") => "所有节点删除了偏移量 {logStart} 之前的日志段",
        "retention" => "主题 {topic} 中尚未消费的消息即将被清理",
        "unread" if has("topic") => "主题 {topic} 的 {count} 条消息在 {consumerGroup} 消费之前被清理",
        "unread" => "另有 {count} 条消息在消费之前被清理",
        "quota" if has("user") => "用户 {user} 的配额拒绝了 {count} 次发送",
        "quota" => "主题 {topic} 的配额拒绝了 {count} 次发送",
        "disk" if is("full") => "磁盘已满",
        "disk" => "磁盘空间已恢复",
        "repair" => match field(event, "state").as_str() {
            Some("found") => "发现日志的第 {from} 至 {to} 字节已损坏",
            Some("mended") => "日志的第 {from} 至 {to} 字节已修复",
            _ => "日志的第 {from} 至 {to} 字节未能修复",
        },
        "takeover" => "该组已从备份恢复、丢失了日志末尾或取代了另一个组，运行中的消费者将回退到已保存的位点",
        "offsets" => "{by} 重置了 {group} 在主题 {topic} 的位点",
        "configuration" if has("set") => "{by} 修改了整个组的配置项",
        "configuration" if has("topic") => "{by} 删除了主题 {topic}",
        "configuration" if has("consumerGroup") => "{by} 删除了消费者组 {consumerGroup}",
        "configuration" if has("by") => "{by} 修改了主题或消费者组的配置",
        "configuration" => "dLegerPeers 与该组的实际成员不一致",
        "operator" if has("to") => "请求将主节点切换到 {to}",
        "operator" if has("filter") => "日志过滤器已改为 {filter}",
        "operator" if is("held") => "{by} 锁定了特性级别",
        "operator" if has("held") => "{by} 解除了特性级别的锁定",
        "operator" if has("add") && has("remove") => "请求用 {add} 替换 {remove}",
        "operator" if has("add") => "请求添加 {add}",
        "operator" if has("remove") => "请求移除 {remove}",
        // These have no fields.
        "operator" => match event.text.as_str() {
            "drain requested" => "请求排空",
            "drain canceled" => "已取消排空",
            "forced to proceed without the missing members" => "已强制在缺少成员的情况下继续",
            _ => "收到运维请求",
        },
        _ => return None,
    })
}
