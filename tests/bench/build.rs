//! Generates the benchmark's etcd client without a system `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    const PROTO_DIRECTORY: &str = "peers";
    println!("cargo:rerun-if-changed={PROTO_DIRECTORY}/etcd.proto");
    let descriptors = protox::compile(["etcd.proto"], [PROTO_DIRECTORY])?;
    // Use the same settings as Cairn's clients, so that both have the same client-side overhead.
    tonic_prost_build::configure()
        .build_server(false)
        .bytes(".")
        .codec_path("crate::kv::etcd_codec::EtcdCodec")
        .compile_fds(descriptors)?;
    Ok(())
}
