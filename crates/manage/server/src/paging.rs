//! Pagination of lists.

use api::request::Page;
use axum::http::{HeaderName, header};
use axum::response::AppendHeaders;
use serde::Serialize;

/// A part of a list; a link (RFC 8288) leads to the next one, where there is one.
pub(crate) type Part<T> = (AppendHeaders<Option<(HeaderName, String)>>, Vec<T>);

/// The part that was asked for; `name` is what a thing is asked for by. What was removed meanwhile begins anew.
pub(crate) fn part<T: Serialize>(
    mut all: Vec<T>,
    page: &Page,
    name: impl Fn(&T) -> String,
) -> Part<T> {
    if let Some(after) = &page.after
        && let Some(place) = all.iter().position(|each| name(each) == *after)
    {
        all.drain(..=place);
    }
    let limit = page.limit.unwrap_or(all.len()).max(1);
    let is_last = all.len() <= limit;
    all.truncate(limit);
    let next = all.last().filter(|_| !is_last).map(|last| {
        let last = percent(&name(last));
        (
            header::LINK,
            format!("<?after={last}&limit={limit}>; rel=\"next\""),
        )
    });
    (AppendHeaders(next), all)
}

/// A name as it stands in a query string.
fn percent(name: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:".contains(&byte);
    let each = |byte: u8| match plain(byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    name.bytes().map(each).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(after: Option<&str>, limit: Option<usize>) -> (Vec<String>, Option<String>) {
        let all = ["a", "b c", "d"].map(str::to_owned).to_vec();
        let page = Page {
            after: after.map(str::to_owned),
            limit,
        };
        let (AppendHeaders(link), part) = part(all, &page, String::clone);
        (part, link.map(|(_, link)| link))
    }

    #[test]
    fn parts_follow_each_other_to_the_end() {
        assert_eq!(
            ask(None, None),
            (vec!["a".into(), "b c".into(), "d".into()], None)
        );
        let (first, link) = ask(None, Some(2));
        assert_eq!(first, ["a", "b c"]);
        assert_eq!(link.unwrap(), "<?after=b%20c&limit=2>; rel=\"next\"");
        assert_eq!(ask(Some("b c"), Some(2)), (vec!["d".into()], None));
        assert_eq!(ask(Some("d"), Some(2)), (vec![], None));
    }
}
