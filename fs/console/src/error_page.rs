//! Shows an error to a user who has opened a link, where no script could explain the JSON.

use bytes::Bytes;
use cairn_s3::for_console::Body;
use http::Response;

use crate::reply::typed;

/// Returns a page with `message`, for a request of `path`.
pub(crate) fn respond(path: &str, message: &str) -> Response<Body> {
    typed("text/html; charset=utf-8", Bytes::from(page(path, message)).into())
}

fn page(path: &str, message: &str) -> String {
    // The console may be under any subpath, so its URL is relative.
    let root = format!("./{}", "../".repeat(path.matches('/').count().saturating_sub(1)));
    // The message may quote a stored name.
    let mut text = message.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>This link does not work – Cairn</title>
<link rel="icon" href="{root}icon.svg">
<link rel="stylesheet" href="{root}status_page.css">
<link rel="stylesheet" href="{root}console.css">
<main><div class="card empty">
<h2>This link does not work</h2>
<p>{text}.</p>
<div class="tools"><a class="button" href="{root}">Open the console</a></div>
</div></main>
</html>
"#
    )
}

#[cfg(test)]
mod tests {
    use super::page;

    #[test]
    fn message_stays_text_and_links_lead_to_the_console() {
        let html = page("/api/content", "no <script>&lt;");
        assert!(html.contains("<p>No &lt;script&gt;&amp;lt;.</p>") && html.contains(r#"href="./../">"#), "{html}");
        assert!(page("/other", "ж").contains(r#"href="./">"#));
    }
}
