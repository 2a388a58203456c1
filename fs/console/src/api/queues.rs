//! Shows the queues that the user may work on, and retries their failed files.

use cairn_client::ClientError;
use cairn_health::QueueLine;
use cairn_proto::wire::QueuedFile;
use futures_util::future::try_join;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::call::Call;
use crate::error::{Code, Error};
use crate::input::required;
use crate::reply::{self, Reply};

/// Maximum number of listed failed files, and of listed waiting ones.
const FILES_LIMIT: usize = 200;

fn explain(error: ClientError) -> Error {
    match error {
        ClientError::KeyNotFound { .. } => Code::NotFound.because("the queue does not exist; see the Overview"),
        error => error.into(),
    }
}

pub(crate) async fn list(Call { user, input, .. }: Call) -> Reply {
    input.parameters([])?;
    let names = user.client.queues().await?.into_iter().filter_map(|status| Some(status.queue?.name));
    Ok(reply::json(&json!({"names": names.collect::<Value>()})))
}

pub(crate) async fn describe(Call { user, input, .. }: Call) -> Reply {
    let [name] = input.parameters(["name"])?;
    let (name, client) = (required("name", name)?, &user.client);
    // This comes first, because the list of the queues only omits one that is denied.
    let failed = client.queued_files(&name, true, FILES_LIMIT).await.map_err(explain)?;
    let (status, waiting) =
        try_join(client.queue(&name), client.queued_files(&name, false, FILES_LIMIT)).await.map_err(explain)?;
    let line = |file: &QueuedFile| {
        json!({
            "key": file.key, "changed_ms": file.at_ms, "failures": file.failures, "error": file.error,
            "running": file.is_running,
        })
    };
    Ok(reply::json(&json!({
        "queue": QueueLine::from(status),
        "failed": failed.iter().map(line).collect::<Value>(),
        "waiting": waiting.iter().map(line).collect::<Value>(),
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Retry {
    name: String,
    /// Without it, all failed files are retried.
    key: Option<String>,
}

pub(crate) async fn retry(Call { user, mut input, .. }: Call) -> Reply {
    let Retry { name, key } = input.document().await?;
    let retried = user.client.retry_files(&name, key.as_deref(), false).await.map_err(explain)?;
    Ok(reply::json(&json!({"retried": retried})))
}
