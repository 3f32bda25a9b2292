//! The lite topics in which a group has the most lag, or the one that the visitor has asked for.

use maud::{Markup, html};
use protocol::command::catalog::GroupDetails;
use protocol::command::lite::{BIND_ATTRIBUTE, GetLiteGroupInfo, LiteGroupInfo, LiteLag};
use protocol::{Command, RequestCode};

use crate::context::Context;
use crate::pages::listing;
use crate::ui::format;
use crate::ui::widgets::{self, Tone, notice, or_unknown, user_text};

const ROWS: i32 = 20;

/// The content of the panel, if the group consumes lite topics.
pub async fn section(cx: &Context, group: &GroupDetails) -> Option<Markup> {
    group.config.attributes.get(BIND_ATTRIBUTE)?;
    let (lang, name, wanted) = (cx.lang, &group.summary.name, cx.param("filter").map(str::trim));
    let header =
        GetLiteGroupInfo { group: name.clone(), lite_topic: wanted.map(str::to_owned), limit: Some(ROWS) };
    let response = cx.call(Command::request(RequestCode::GET_LITE_GROUP_INFO).with_header(&header)).await;
    let content = match response.map(|response| LiteGroupInfo::read(&response.body)) {
        Err(error) => notice(Tone::Warning, user_text(&error.to_string())),
        Ok(Err(error)) => notice(Tone::Warning, user_text(&error.to_string())),
        Ok(Ok(info)) if !info.by_lag.is_empty() => table(cx, &info.by_lag),
        Ok(Ok(_)) if wanted.is_some() => widgets::empty(
            lang.pick("No lite topic has this name", "没有此名称的轻量主题"),
            lang.pick("It has had no message yet, or it has expired.", "它还没有收到消息，或已过期。"),
        ),
        Ok(Ok(_)) => widgets::empty(
            lang.pick("No lite topic has lag", "轻量主题均无堆积"),
            lang.pick(
                "Those that the group has never read count only while it subscribes to them.",
                "从未消费过的轻量主题仅在订阅期间计入堆积。",
            ),
        ),
    };
    let group_field = html! { input type="hidden" name="name" value=(name); };
    Some(html! { (listing::search(cx, lang.pick("Exact name", "完整名称"), group_field)) (content) })
}

fn table(cx: &Context, lags: &[LiteLag]) -> Markup {
    let lang = cx.lang;
    let columns = lang.pick(
        ["Lite topic", "Owner", ">Lag", ">Attempts", ">Consumer offset", "Oldest waiting"],
        ["轻量主题", "所属成员", ">堆积", ">投递次数", ">消费位点", "最早未消费"],
    );
    let rows = html! {
        @for row in lags {
            tr {
                th.name scope="row" { (user_text(&row.lite_topic)) }
                td.name { (row.owner.as_deref().map_or_else(listing::dash, user_text)) }
                @for number in [row.lag, row.attempts, row.consumer_offset] { td.num { (format::count(number)) } }
                td {
                    @if row.lag == 0 { (listing::dash()) }
                    @else { (or_unknown(lang, (row.oldest_ms >= 0).then(|| cx.time(row.oldest_ms)))) }
                }
            }
        }
    };
    html! {
        (widgets::table(lang.pick("Lite topics", "轻量主题"), &columns, rows))
        @if lags.len() == ROWS as usize {
            p.muted { (tr!(lang, "These are the {ROWS} with the most lag.", "仅显示堆积最多的 {ROWS} 个。")) }
        }
    }
}
