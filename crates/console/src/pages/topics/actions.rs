//! The actions that create, change and delete a topic.

use std::collections::BTreeMap;
use std::time::Duration;

use client::ClientError;
use maud::{Markup, html};
use protocol::command::catalog::{DescribeTopic, TopicDetails};
use protocol::route::TopicConfig;
use protocol::{names, perm};

use super::details;
use super::parts::{self, MESSAGE_TYPE, MESSAGE_TYPES, QUEUES_MAX, done};
use crate::context::{Context, NODE};
use crate::page::{Page, PageError, error_text};
use crate::pages::listing::{self, before_change, refusal};
use crate::ui::format;
use crate::ui::widgets::{Tone, notice, visible};

/// How long an action waits for the name servers after the broker has made its change.
const NAMESRV_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves `do/create-topic`.
pub async fn create(cx: &Context) -> Result<Page, PageError> {
    let (lang, name) = (cx.lang, cx.required("name")?);
    if names::validate_topic(name).is_err() {
        let limit = names::TOPIC_CHARS_MAX;
        return Err(PageError::Invalid(tr!(
            lang,
            "A topic's name has at most {limit} characters, and only letters, digits, _, -, % and |.",
            "主题名称最多 {limit} 个字符，且只能包含字母、数字、_、-、% 和 |。"
        )));
    }
    let message_type = cx.param("type");
    if message_type.is_some_and(|name| !MESSAGE_TYPES.contains(&name)) {
        return Err(PageError::Invalid(tr!(lang, "There is no such message type.", "没有这种消息类型。")));
    }
    let attributes =
        message_type.map(|name| (MESSAGE_TYPE.to_owned(), name.to_owned())).into_iter().collect();
    let config =
        with_form(cx, TopicConfig { topic_name: name.to_owned(), attributes, ..TopicConfig::default() })?;
    cx.admin().create_new_topic_at(NODE, &config).await.map_err(refusal)?;
    let content = html! {
        (notice(Tone::Good, tr!(lang, "The topic {name} is ready for producers.", "主题 {name} 已可供生产者使用。")))
        (parts::update_command(cx, &config, message_type))
    };
    Ok(done(cx, lang.pick("Topic created", "主题已创建"), content, name))
}

/// Serves `do/change-topic`.
pub async fn change(cx: &Context) -> Result<Page, PageError> {
    let (lang, name) = (cx.lang, cx.required("name")?);
    let query = DescribeTopic { topic: name.to_owned(), limit: listing::LIMIT, ..DescribeTopic::default() };
    let before = details::describe(cx, &query).await.map_err(before_change)?;
    let config = edited(cx, &before.config)?;
    if config.read_queue_nums < before.config.read_queue_nums
        && may_have_lag(&before)
        && cx.param("force").is_none()
    {
        return Err(PageError::Refused(tr!(
            lang,
            "Nothing was changed. A consumer group has lag, and would not get the messages in the queues that you \
             remove. Lower only the write queues for now, or check the box to go ahead.",
            "未做任何修改。有消费者组存在堆积，将无法收到被移除队列中的消息。请先只减少写队列数，或勾选确认框后继续。"
        )));
    }
    if cx.param("force").is_some() && config.write_queue_nums <= config.read_queue_nums {
        cx.admin().force_topic_at(NODE, &config).await.map_err(refusal)?;
    } else {
        cx.admin().create_topic_at(NODE, &config).await.map_err(refusal)?;
    }
    let namesrv = if config.order {
        at_name_servers(cx, update_order(cx, &config)).await
    } else {
        html! {}
    };
    let (read, write) = (config.read_queue_nums, config.write_queue_nums);
    let permission = parts::permission(lang, config.perm);
    let content = html! {
        (notice(Tone::Good, tr!(
            lang,
            "The topic {name} now has these settings. Read queues: {read}. Write queues: {write}. Permission: {permission}.",
            "主题 {name} 现有 {read} 个读队列和 {write} 个写队列，权限为{permission}。"
        )))
        (namesrv)
        (parts::unread_queues_warning(lang, &config))
        (parts::update_command(cx, &config, None))
    };
    Ok(done(cx, lang.pick("Topic changed", "主题已修改"), content, name))
}

/// Applies only the fields that the visitor edited, so that an old form does not undo someone else's change.
fn edited(cx: &Context, current: &TopicConfig) -> Result<TopicConfig, PageError> {
    // The broker keeps the attributes that a request does not name.
    let form = with_form(cx, TopicConfig { attributes: BTreeMap::new(), ..current.clone() })?;
    let pick = |name: &str, new, current| {
        if cx.param(name) == cx.param(&format!("old-{name}")) { current } else { new }
    };
    Ok(TopicConfig {
        read_queue_nums: pick("read", form.read_queue_nums, current.read_queue_nums),
        write_queue_nums: pick("write", form.write_queue_nums, current.write_queue_nums),
        perm: pick("perm", form.perm, current.perm),
        ..form
    })
}

fn may_have_lag(topic: &TopicDetails) -> bool {
    topic.summary.groups > topic.groups.len() as u64
        || topic.groups.iter().any(|progress| progress.lag.messages.is_some_and(|messages| messages > 0))
}

/// Serves `do/delete-topic`.
pub async fn delete(cx: &Context) -> Result<Page, PageError> {
    let (lang, name) = (cx.lang, cx.required("name")?);
    if cx.param("confirm") != Some(name) {
        return Err(PageError::Invalid(tr!(
            lang,
            "Nothing was deleted. To delete the topic, type its name: {name}",
            "未删除任何内容。如需删除，请输入主题名称：{name}"
        )));
    }
    cx.admin().delete_topic_at(NODE, name).await.map_err(refusal)?;
    let namesrv = at_name_servers(cx, delete_route(cx, name)).await;
    let content = html! {
        (notice(Tone::Good, tr!(lang, "The topic {name} and its messages are deleted.", "主题 {name} 及其消息已删除。")))
        (namesrv)
        (parts::delete_command(cx, name))
    };
    let next = ("topics", lang.pick("Back to the topics", "返回主题列表"));
    Ok(listing::done(lang.pick("Topic deleted", "主题已删除"), content, next))
}

/// Applies the fields of [`parts::fields`] to `config`.
fn with_form(cx: &Context, config: TopicConfig) -> Result<TopicConfig, PageError> {
    let queues = |name| {
        cx.number::<i32>(name)?.filter(|queues| (1..=QUEUES_MAX).contains(queues)).ok_or_else(|| {
            let limit = format::count(QUEUES_MAX);
            PageError::Invalid(tr!(
                cx.lang,
                "A topic has between 1 and {limit} queues.",
                "队列数必须在 1 到 {limit} 之间。"
            ))
        })
    };
    let bits = cx.number::<i32>("perm")?.filter(|bits| bits & !perm::READ_WRITE == 0).ok_or_else(|| {
        PageError::Invalid(tr!(cx.lang, "The permission must be 0, 2, 4 or 6.", "权限必须是 0、2、4 或 6。"))
    })?;
    Ok(TopicConfig {
        read_queue_nums: queues("read")?,
        write_queue_nums: queues("write")?,
        perm: config.perm & !perm::READ_WRITE | bits,
        ..config
    })
}

/// Runs the part of an action that concerns the name servers, and returns what the visitor must know about
/// it. The broker has already made its change, so a failure is only a warning.
async fn at_name_servers(cx: &Context, step: impl Future<Output = Result<Markup, ClientError>>) -> Markup {
    if cx.host().settings().namesrv_addrs.is_empty() {
        return html! {};
    }
    let reason = match tokio::time::timeout(NAMESRV_TIMEOUT, step).await {
        Ok(Ok(remark)) => return remark,
        Ok(Err(error)) => error_text(cx.lang, &error),
        Err(_) => html! { (cx.lang.pick("No response.", "没有响应。")) },
    };
    let text = tr!(
        cx.lang,
        "Not every name server was updated. Run the command below to finish.",
        "部分 NameServer 未能更新。请运行下面的命令完成操作。"
    );
    notice(Tone::Warning, html! { p { (text) } (reason) })
}

/// Removes a topic from the name servers, unless other broker groups still host it.
async fn delete_route(cx: &Context, topic: &str) -> Result<Markup, ClientError> {
    let status = cx.host().status();
    let hosts = match cx.admin().topic_route(topic).await {
        Ok(route) => route.queue_datas.into_iter().map(|queues| queues.broker_name).collect(),
        Err(ClientError::NoRoute { .. }) => Vec::new(),
        Err(error) => return Err(error),
    };
    let is_other = |name: &String| *name != status.group;
    let others = visible(&hosts.into_iter().filter(is_other).collect::<Vec<_>>().join(", "));
    if !others.is_empty() {
        let text = tr!(
            cx.lang,
            "Other broker groups still host the topic: {others}.",
            "其他 Broker 组上仍有此主题：{others}。"
        );
        return Ok(notice(Tone::Warning, text));
    }
    cx.admin().delete_topic_in_namesrv(topic, Some(&status.cluster)).await?;
    cx.admin().delete_kv(names::ORDER_TOPIC_NAMESPACE, topic).await?;
    Ok(html! {})
}

/// Updates this broker group's queue count in the layout that the name servers keep for an ordered topic.
async fn update_order(cx: &Context, config: &TopicConfig) -> Result<Markup, ClientError> {
    let (admin, topic, group) = (cx.admin(), &config.topic_name, cx.host().status().group);
    if let Some(layout) = admin.get_kv(names::ORDER_TOPIC_NAMESPACE, topic).await? {
        let update = |entry: &str| match entry.split_once(':') {
            Some((name, _)) if name == group => format!("{group}:{}", config.write_queue_nums),
            _ => entry.to_owned(),
        };
        let layout = layout.split(';').map(update).collect::<Vec<_>>().join(";");
        admin.put_kv(names::ORDER_TOPIC_NAMESPACE, topic, &layout).await?;
    }
    Ok(html! {})
}
