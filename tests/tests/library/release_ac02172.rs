//! A user of the library at release 0.6.0. This file is frozen: if it stops compiling, fix the library.
//!
//! That release added no asynchronous call, so `release_fe0907d` lists all futures that are `Send`.

use std::error::Error;

use cairn_fs::client::{Client, ClientOptions, WritePath};

async fn connect_and_upload(options: ClientOptions, path: &str) -> Result<u64, Box<dyn Error>> {
    let client = Client::connect(options).await?;
    client.set_write_path(path.parse::<WritePath>()?);
    let size_bytes = client.blobs().put("key", "contents").await?.size_bytes;
    client.set_write_path(WritePath::default());
    client.close().await;
    Ok(size_bytes)
}

fn may_relay(path: WritePath) -> Option<bool> {
    match path {
        WritePath::Auto | WritePath::Relay => Some(true),
        WritePath::Direct => Some(false),
        _ => None,
    }
}

/// Users can store the path in their own configuration.
fn write_path_keeps_its_traits(path: WritePath) -> serde_json::Result<WritePath> {
    fn value(_: impl Copy + Eq + std::fmt::Debug + Send + Sync + 'static) {}

    value(path);
    serde_json::from_value(serde_json::to_value(path)?)
}
