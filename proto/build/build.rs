//! Build script that compiles the `.proto` files without a system `protoc`.

mod reports;
mod services;

use services::Services;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=build");
    let descriptors = protox::compile(
        [
            "access",
            "admin",
            "batches",
            "buckets",
            "client_admin",
            "directories",
            "history",
            "invitation",
            "kv",
            "links",
            "lock",
            "metadata",
            "node",
            "node_admin",
            "object_versions",
            "placement",
            "queue",
            "quota",
            "raft",
            "recoding",
            "registry",
            "relay",
            "reservation",
            "settings",
            "types",
        ]
        .map(|file| format!("cairn/v1/{file}.proto")),
        ["proto"],
    )?;
    reports::config()
        .bytes(["."])
        // `security::segment_tokens` implements `Debug` by hand to keep the secrets out of logs.
        .skip_debug(["cairn.v1.TokenKeys"])
        .service_generator(Box::new(Services::default()))
        .compile_fds(descriptors)?;
    Ok(())
}
