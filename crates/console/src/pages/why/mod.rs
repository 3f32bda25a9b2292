//! The `why` page: what happened to a message in each consumer group.

mod chinese;
mod extras;

use axum::http::StatusCode;
use client::why;
use maud::{Markup, html};
use protocol::command::why::{
    FIELD_BYTES_MAX, GroupAnswer, MessageAnswer, MessageState, Verdict, WhyRequest, WhyRequestError,
    WhyResponse,
};

use self::extras::Extras;
use crate::context::{Context, NODE};
use crate::page::{Page, PageError};
use crate::ui::Lang;
use crate::ui::format::{self, url};
use crate::ui::widgets::{Tone, badge, empty, facts, notice, or_unknown, table, user_text};

/// Serves `why`, `why?id=` and `why?key=`, each with an optional `topic` and `group`.
pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let (lang, param) = (cx.lang, |name| cx.param(name).map(str::to_owned));
    let request =
        WhyRequest { id: param("id"), key: param("key"), topic: param("topic"), group: param("group") };
    // Even a hit reveals a key.
    if request.key.is_some() && (cx.user().is_none() || request.topic.is_some()) {
        cx.may_read(request.topic.as_deref().unwrap_or_default())?;
    }
    let mut status = StatusCode::OK;
    let result = match request.subject() {
        Ok(_) => {
            let mut response = cx.admin().why_at(NODE, &request).await?;
            response.messages.retain(|message| request.key.is_none() || cx.may_read(&message.topic).is_ok());
            results(cx, &request, &response, &Extras::collect(cx, &response).await)
        }
        Err(_) if request.id.is_none() && request.key.is_none() => introduction(cx),
        Err(error) => {
            status = StatusCode::BAD_REQUEST;
            notice(Tone::Warning, invalid(lang, error))
        }
    };
    let title = lang.pick("Why was my message not consumed?", "消息为什么没有被消费？");
    Ok(Page { status, ..Page::new(title, html! { h1 { (title) } (form(cx)) (result) }) })
}

fn form(cx: &Context) -> Markup {
    let lang = cx.lang;
    let field = |name, label: &str, hint: &str| {
        html! {
            label.wide[name == "id"] {
                (label)
                input name=(name) value=[cx.param(name)] placeholder=(hint) maxlength=(FIELD_BYTES_MAX)
                    autocomplete="off" spellcheck="false";
            }
        }
    };
    let optional = lang.pick("optional", "可选");
    html! {
        section.panel {
            form.fields method="get" action="why" {
                (field("id", lang.pick("Message id", "消息 ID"), lang.pick("msgId or offsetMsgId", "msgId 或 offsetMsgId")))
                (field("key", lang.pick("or key", "或消息 Key"), ""))
                (field("topic", lang.pick("Topic", "主题"), optional))
                (field("group", lang.pick("Consumer group", "消费者组"), optional))
                button.primary { (lang.pick("Explain", "诊断")) }
            }
        }
    }
}

fn introduction(cx: &Context) -> Markup {
    let lang = cx.lang;
    let hint = lang.pick(
        "Enter the id from a send result, or a key. You get the message's state in every consumer group.",
        "输入发送结果中的消息 ID 或消息 Key，即可查看它在每个消费者组中的状态。",
    );
    html! {
        section.panel {
            (empty(lang.pick("Look up a message", "查找消息"), html! { p { (hint) } (cx.command(&["why", "ID"])) }))
        }
    }
}

fn invalid(lang: Lang, error: WhyRequestError) -> String {
    match error {
        WhyRequestError::NoSubject => {
            tr!(lang, "Enter a message id or a key, not both.", "请输入消息 ID 或消息 Key，二者只填一个。")
        }
        WhyRequestError::TooLong(_) => {
            tr!(
                lang,
                "A field is longer than {FIELD_BYTES_MAX} bytes.",
                "字段长度超过 {FIELD_BYTES_MAX} 字节。"
            )
        }
        WhyRequestError::NotOneId => tr!(
            lang,
            "Enter one message id, without other text. The id of a batch lists one id per message.",
            "请只输入一个消息 ID，不要带其他文字。批量发送的 ID 由每条消息的 ID 组成。"
        ),
        WhyRequestError::NotOneKey => {
            tr!(lang, "Enter one key. A key cannot contain a space.", "请只输入一个 Key，Key 不能包含空格。")
        }
    }
}

fn results(cx: &Context, request: &WhyRequest, response: &WhyResponse, extras: &Extras) -> Markup {
    let lang = cx.lang;
    let mut arguments = vec!["why"];
    arguments.extend(request.id.as_deref());
    for (option, value) in [("-k", &request.key), ("-t", &request.topic), ("-g", &request.group)] {
        arguments.extend(value.iter().flat_map(|value| [option, value]));
    }
    let gaps = response.gaps.iter().map(|gap| lang.pick(why::describe_gap(*gap), chinese::gap(*gap)));
    let losses = response.losses.iter().map(|loss| lang.pick(why::describe_loss(loss), chinese::loss(loss)));
    html! {
        (extras.partial_notice(lang))
        @for note in gaps.chain(losses) { (notice(Tone::Warning, sentence(lang, &note))) }
        @if response.messages.is_empty() { section.panel { (not_found(cx, response)) } }
        @for message in &response.messages { (message_panel(cx, extras, message)) }
        (cx.command(&arguments))
    }
}

fn not_found(cx: &Context, response: &WhyResponse) -> Markup {
    let (lang, name) = (cx.lang, &response.broker_name);
    let title = if why::is_conclusive(response) {
        tr!(lang, "Not found in {name}", "在 {name} 中未找到")
    } else {
        tr!(lang, "Unknown: the search of {name} was incomplete", "未知：对 {name} 的搜索不完整")
    };
    let hint = html! {
        p { (lang.pick(
            "It may be older than the log, in a topic that you may not read, or in another broker group. \
             The command below asks all broker groups.",
            "消息可能早于日志的起点、位于你无权读取的主题，或存储在其他 Broker 组。下面的命令会查询所有 Broker 组。",
        )) }
        p { (lang.pick("Start of the log: ", "日志起点：")) (or_unknown(lang, response.log_start_ms.map(|ms| cx.time(ms)))) }
    };
    empty(&title, hint)
}

fn message_panel(cx: &Context, extras: &Extras, message: &MessageAnswer) -> Markup {
    let (lang, time) = (cx.lang, |ms| time_text(cx, ms));
    let (label, detail) = match lang {
        Lang::English => why::describe_state(&message.state, &time),
        Lang::Chinese => chinese::state(&message.state, &time),
    };
    let view = url("messages", &[("topic", &message.topic), ("id", &message.offset_msg_id)]);
    let mut rows = vec![
        (
            lang.pick("State", "状态"),
            html! { (badge(state_tone(&message.state), label)) " " (user_text(&detail)) },
        ),
        (
            lang.pick("Topic", "主题"),
            html! { a href=(url("topics", &[("name", &message.topic)])) { (user_text(&message.topic)) } },
        ),
        (lang.pick("Sent", "发送时间"), cx.time(message.born_ms)),
        (lang.pick("Stored", "存储时间"), cx.time(message.stored_ms)),
        (
            lang.pick("Offset message id", "位点消息 ID"),
            html! { a.mono href=(view) { (message.offset_msg_id) } },
        ),
    ];
    if cx.may_read(&message.topic).is_ok() {
        rows.extend(message.tag.as_deref().map(|tag| ("Tag", user_text(tag))));
        rows.extend(message.keys.as_deref().map(|keys| (lang.pick("Keys", "Key"), user_text(keys))));
    }
    html! {
        section.panel {
            h2.mono.why-id { (user_text(&message.msg_id)) }
            (facts(&rows))
            (next_step(cx, why::next_for_state(message)))
            (groups(cx, extras, message))
        }
    }
}

fn groups(cx: &Context, extras: &Extras, message: &MessageAnswer) -> Markup {
    let (lang, omitted) = (cx.lang, format::count(message.groups_omitted));
    let columns =
        [lang.pick("Consumer group", "消费者组"), lang.pick("Answer", "结论"), lang.pick("Details", "详情")];
    html! {
        @if !message.groups.is_empty() {
            (table(lang.pick("Consumer groups", "消费者组"), &columns, html! {
                @for answer in &message.groups { (group_row(cx, extras, message, answer)) }
            }))
        } @else if matches!(message.state, MessageState::Stored { .. }) {
            p.muted { (lang.pick(
                "No consumer group that you may read subscribes to this topic or has offsets in it.",
                "在你有权读取的消费者组中，没有订阅此主题或在其中存有位点的组。",
            )) }
        }
        @if message.groups_omitted > 0 {
            p.muted { (tr!(lang, "{omitted} more groups are not shown. Name one above.", "另有 {omitted} 个消费者组未显示，请在上方指定。")) }
        }
    }
}

fn group_row(cx: &Context, extras: &Extras, message: &MessageAnswer, answer: &GroupAnswer) -> Markup {
    let (lang, time) = (cx.lang, |ms| time_text(cx, ms));
    let (label, detail) = match lang {
        Lang::English => why::describe_answer(answer, &time),
        Lang::Chinese => chinese::answer(answer, &time),
    };
    html! {
        tr.why-row {
            th scope="row" {
                @if answer.verdict == Verdict::NoSuchGroup { (user_text(&answer.group)) }
                @else { a href=(url("groups", &[("name", &answer.group)])) { (user_text(&answer.group)) } }
            }
            td {
                @if extras.is_partial() && matches!(answer.verdict, Verdict::Passed { .. } | Verdict::Acknowledged { .. }) {
                    (badge(Tone::Plain, &tr!(lang, "{label} (partial)", "{label}（不完整）")))
                } @else {
                    (badge(verdict_tone(&answer.verdict), label))
                }
            }
            td.prose {
                (sentence(lang, &detail))
                @if matches!(answer.verdict, Verdict::DeadLetter { .. }) {
                    " " a href=(url("dlq", &[("group", &answer.group)])) { (lang.pick("Show the dead letters", "查看死信")) }
                }
                (extras.owner(lang, message, answer))
                (next_step(cx, why::next_for_answer(message, answer)))
            }
        }
    }
}

fn next_step(cx: &Context, arguments: Option<Vec<String>>) -> Markup {
    html! { @if let Some(arguments) = arguments { (cx.command(&arguments.iter().map(String::as_str).collect::<Vec<_>>())) } }
}

fn time_text(cx: &Context, at_ms: i64) -> String {
    let (time, relative) = (format::short(at_ms, cx.now_ms), format::relative(cx.lang, at_ms, cx.now_ms));
    tr!(cx.lang, "{time} ({relative})", "{time}（{relative}）")
}

/// Turns a clause into a sentence.
fn sentence(lang: Lang, clause: &str) -> Markup {
    let mut characters = clause.chars();
    let first = characters.next().map(|first| first.to_ascii_uppercase());
    user_text(&first.into_iter().chain(characters).chain([lang.pick('.', '。')]).collect::<String>())
}

fn state_tone(state: &MessageState) -> Tone {
    match state {
        MessageState::Stored { .. } => Tone::Good,
        MessageState::Half { .. } | MessageState::TopicDeleted | MessageState::Expired => Tone::Warning,
        MessageState::Discarded { .. } => Tone::Bad,
        _ => Tone::Plain,
    }
}

fn verdict_tone(verdict: &Verdict) -> Tone {
    match verdict {
        Verdict::Passed { is_filter_known: true } | Verdict::Acknowledged { is_certain: true } => Tone::Good,
        Verdict::NotReached { .. }
        | Verdict::Locked { .. }
        | Verdict::RetryScheduled { .. }
        | Verdict::Skipped { .. }
        | Verdict::NotSubscribed
        | Verdict::NoSuchGroup => Tone::Warning,
        Verdict::DeadLetter { .. }
        | Verdict::Blocked { .. }
        | Verdict::SubscriptionsDiffer { .. }
        | Verdict::CopyDeleted
        | Verdict::DeletedUnread => Tone::Bad,
        _ => Tone::Plain,
    }
}
