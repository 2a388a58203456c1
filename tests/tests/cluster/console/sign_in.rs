//! Goal: a name and an id sign in alike and share one limit, and only its own browser resumes an expired download.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, wait};
use ring::hmac;
use serde_json::{Value, json};

use super::tab::{Tab, send, text};

#[test]
fn secret_selects_among_equal_names_which_share_the_limit_with_ids() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let administrator = Tab::of_administrator(&cluster);
    let disable = |tab: &Tab, disabled: bool| {
        let fields = json!({"id": tab.id, "disabled": disabled, "confirm": administrator.secret});
        administrator.ok("PUT key/disabled", &fields);
    };
    let old = administrator.new_user("anna", "old/", &["read"]);
    disable(&old, true);
    let new = administrator.new_user("anna", "new/", &["read"]);
    assert_eq!(old.error("POST session", &json!({"id": "anna", "secret": old.secret})), "wrong_secret");
    disable(&old, false);
    for tab in [&old, &new] {
        assert_eq!(tab.sign_in("anna", &tab.secret).ok("GET session", &json!({}))["id"], tab.id);
    }
    assert_eq!(old.error("POST session", &json!({"id": old.id, "secret": new.secret})), "wrong_secret");

    // The secret of an access key that is named like the administrator's id confirms nothing.
    let namesake = administrator.new_user(&administrator.id, "other/", &["read"]);
    assert_eq!(
        administrator.error("POST key/rotate", &json!({"id": old.id, "confirm": namesake.secret})),
        "wrong_secret"
    );

    // Separate limits would allow 30 failures. A window of the limit may end meanwhile.
    let guesses = ["anna", &old.id, &new.id].into_iter().cycle().take(30);
    let codes: Vec<String> =
        guesses.map(|id| old.error("POST session", &json!({"id": id, "secret": "guess"}))).collect();
    assert!(codes.iter().filter(|code| *code == "wrong_secret").count() <= 20, "{codes:?}");
    assert!(codes.iter().any(|code| code == "slow_down"), "{codes:?}");
    administrator.sign_in("dev-s3", &administrator.secret);
}

/// Returns a download link that expires after `lifetime_ms`. The holder of the secret can sign one.
fn link(tab: &Tab, lifetime_ms: u64) -> String {
    let url = text(&tab.ok("POST download", &json!({"key": "film"}))["url"]);
    let claims = url.split(['=', '.']).nth(1).unwrap();
    let mut claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap();
    let now_ms = tab.ok("GET session", &json!({}))["now_ms"].as_u64().unwrap();
    claims["expires_at_ms"] = (now_ms + lifetime_ms).into();
    let claims = URL_SAFE_NO_PAD.encode(claims.to_string());
    let key = hmac::Key::new(hmac::HMAC_SHA256, tab.secret.as_bytes());
    let tag = hmac::sign(&key, format!("cairn console download\n{claims}").as_bytes());
    format!("api/content?ticket={claims}.{}", URL_SAFE_NO_PAD.encode(tag))
}

#[test]
fn expired_link_resumes_only_the_download_that_it_has_started() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let administrator = Tab::of_administrator(&cluster);
    let blob = text(&administrator.upload("film", b"0123456789")["blob"]);
    let tab = administrator.new_user("reader", "", &["read"]);
    let get = |url: &str, headers: &str| send(&tab.address, "GET", url, headers, &[]);
    // On a busy machine, a link can expire before its first use.
    let mut attempts = (1..8).map(|doublings| link(&tab, 1000_u64 << doublings));
    let (started, url) =
        attempts.find_map(|url| Some((get(&url, ""), url)).filter(|(response, _)| response.status == 200)).unwrap();
    let tag = started.head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    wait::until_true("the link expires", COMMAND_DEADLINE, || get(&url, "").status == 401);

    let resume = |header: &str, tag: &str| get(&url, &format!("Range: bytes=4-\r\n{header}: {tag}\r\n"));
    for header in ["If-Range", "If-Match"] {
        let rest = resume(header, tag);
        assert_eq!((rest.status, rest.bytes()), (206, b"456789".to_vec()));
        assert_eq!(resume(header, &format!("\"{blob}\"")).status, 401);
    }
    let page = get(&url, "Accept: text/html\r\n");
    assert!(page.status == 401 && page.head.contains("content-type: text/html"), "{}", page.head);
    administrator.ok("PUT key/disabled", &json!({"id": tab.id, "disabled": true}));
    assert_eq!(resume("If-Range", tag).status, 401);
}
