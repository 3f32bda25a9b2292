//! Validates the fields of users and rules. The broker checks them too, but explains only in English.

use std::net::IpAddr;

use protocol::command::access::can_match;

use crate::page::PageError;
use crate::ui::Lang;

const NAME_CHARS_MAX: usize = 128;

pub(super) fn user_name(lang: Lang, name: &str) -> Result<&str, PageError> {
    if name.chars().count() > NAME_CHARS_MAX || name.contains(char::is_control) {
        return Err(PageError::Invalid(tr!(
            lang,
            "A user name has at most {NAME_CHARS_MAX} characters, and no control characters.",
            "用户名最多 {NAME_CHARS_MAX} 个字符，且不能包含控制字符。"
        )));
    }
    Ok(name)
}

/// Splits a list of resources, each of which must be able to match something.
pub(super) fn resources(lang: Lang, text: &str) -> Result<Vec<String>, PageError> {
    let all = split(text);
    match all
        .iter()
        .map(String::as_str)
        .find(|resource| !can_match(resource))
        .or(all.is_empty().then_some(text))
    {
        None => Ok(all),
        Some(invalid) => Err(PageError::Invalid(tr!(
            lang,
            "\"{invalid}\" is not a resource. Write Topic:orders, Group:billing*, Cluster:* or *, and separate several with commas.",
            "“{invalid}”不是有效的资源。请写成 Topic:orders、Group:billing*、Cluster:* 或 *，多个资源用逗号分隔。"
        ))),
    }
}

/// Splits a list of addresses and networks.
pub(super) fn sources(lang: Lang, text: Option<&str>) -> Result<Vec<String>, PageError> {
    let all = split(text.unwrap_or_default());
    match all.iter().find(|source| !is_source(source)) {
        None => Ok(all),
        Some(invalid) => Err(PageError::Invalid(tr!(
            lang,
            "\"{invalid}\" is not a source address. Write 10.0.0.7 or 10.0.0.0/8.",
            "“{invalid}”不是有效的来源地址。请写成 10.0.0.7 或 10.0.0.0/8。"
        ))),
    }
}

fn split(text: &str) -> Vec<String> {
    text.split([',', '，', ' ']).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

fn is_source(text: &str) -> bool {
    let (ip, bits) = text.split_once('/').unwrap_or((text, "0"));
    let network = ip.parse::<IpAddr>().ok().zip(bits.parse::<u8>().ok());
    network.is_some_and(|(ip, bits)| bits <= if ip.is_ipv4() { 32 } else { 128 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_split_and_whatever_could_match_nothing_is_refused() {
        let lang = Lang::English;
        assert_eq!(resources(lang, "Topic:a, group:b*，*").unwrap(), ["Topic:a", "group:b*", "*"]);
        for text in
            ["orders", ",", "Topic:", "Topic:*x", "Topic:<i>", "Topic:a,b", "Topic:a;Topic:b", "Foo:*"]
        {
            assert!(resources(lang, text).is_err(), "{text}");
        }
        assert_eq!(sources(lang, Some("10.0.0.0/8, ::1")).unwrap(), ["10.0.0.0/8", "::1"]);
        assert!(["10.0.0", "10.0.0.0/33"].iter().all(|text| sources(lang, Some(text)).is_err()));
        assert!(user_name(lang, "a\nb").is_err() && user_name(lang, &"a".repeat(129)).is_err());
    }
}
